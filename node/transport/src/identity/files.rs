//! The files of an identity. Each file is replaced atomically. After a crash between writing a certificate
//! and its key, the key on disk still has a certificate.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
};

use node_os::atomic_file::{MODE_PRIVATE, MODE_PUBLIC, sync_folder, write_durable};
use protocol::unlock_key::UnlockKey;

const ROOT_CERTIFICATE: &str = "swarm-root-ca.crt";
const ROOT_KEY: &str = "swarm-root-ca.key";
const CERTIFICATE: &str = "swarm-node.crt";
/// A certificate whose key may not have been written yet.
const PENDING_CERTIFICATE: &str = ".swarm-node.crt";
pub(super) const KEY: &str = "swarm-node.key";

/// The largest file that is read. Identity files are far smaller, including headers and bundles.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The folder with the files of one identity.
#[derive(Clone, Debug)]
pub(super) struct Files {
    folder: PathBuf,
    /// The keys with which the key file may be locked.
    pub(super) unlock_keys: Vec<UnlockKey>,
}

impl Files {
    /// Names the folder without reading it.
    pub(super) fn new(folder: &Path) -> Self {
        Self::with_keys(folder, Vec::new())
    }

    pub(super) fn with_keys(folder: &Path, unlock_keys: Vec<UnlockKey>) -> Self {
        Self { folder: folder.to_owned(), unlock_keys }
    }

    pub(super) fn key_path(&self) -> PathBuf {
        self.folder.join(KEY)
    }

    pub(super) fn certificate_path(&self) -> PathBuf {
        self.folder.join(CERTIFICATE)
    }

    pub(super) fn root_path(&self) -> PathBuf {
        self.folder.join(ROOT_CERTIFICATE)
    }

    /// The file exists only until a new cluster has stored the key.
    pub(super) fn root_key_path(&self) -> PathBuf {
        self.folder.join(ROOT_KEY)
    }

    pub(super) fn current_certificate(&self) -> io::Result<Option<Vec<u8>>> {
        read(&self.certificate_path())
    }

    /// Reads the certificate that was written before its key.
    pub(super) fn pending_certificate(&self) -> io::Result<Option<Vec<u8>>> {
        read(&self.folder.join(PENDING_CERTIFICATE))
    }

    pub(super) fn write_root(&self, pem: &[u8]) -> io::Result<()> {
        self.replace(ROOT_CERTIFICATE, pem, MODE_PUBLIC)
    }

    /// Writes the root's private key, until the cluster object contains it.
    pub(super) fn write_root_key(&self, pem: &[u8]) -> io::Result<()> {
        self.replace(ROOT_KEY, pem, MODE_PRIVATE)
    }

    /// Removes the root's private key if it exists.
    pub(super) fn remove_root_key(&self) -> io::Result<()> {
        match fs::remove_file(self.root_key_path()) {
            Ok(()) => sync_folder(&self.folder),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Writes a certificate and its key. After a crash at any point, the key on disk matches either the
    /// installed or the pending certificate.
    pub(super) fn write_pair(&self, certificate_pem: &[u8], key_file: &[u8]) -> io::Result<()> {
        self.replace(PENDING_CERTIFICATE, certificate_pem, MODE_PUBLIC)?;
        self.write_key(key_file)?;
        self.install_certificate()
    }

    pub(super) fn write_key(&self, key_file: &[u8]) -> io::Result<()> {
        self.replace(KEY, key_file, MODE_PRIVATE)
    }

    /// Renames the pending certificate to its final name.
    pub(super) fn install_certificate(&self) -> io::Result<()> {
        fs::rename(self.folder.join(PENDING_CERTIFICATE), self.certificate_path())?;
        sync_folder(&self.folder)
    }

    fn replace(&self, name: &str, bytes: &[u8], mode: u32) -> io::Result<()> {
        write_durable(&self.folder, name, bytes, mode)
    }
}

/// Reads a file; `None` if it does not exist.
pub(super) fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let text = format!("it is larger than {FILE_BYTES_MAX} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
    }
    Ok(Some(bytes))
}
