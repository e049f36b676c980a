//! The backup file, which `swarmctl` writes and `swarmd` restores.
//!
//! It is an [age](https://age-encryption.org/v1) file with a passphrase. Its content is the line `swarm backup 1`,
//! then each `swarm.v1.BackupPart` of the stream after its length, as four bytes with the highest first.
//!
//! A backup with volumes begins with `swarm backup 2`, so that a release which would ignore their data refuses it.
//! Its last part is the catalog, because only then is it known which volumes the nodes have delivered.
//!
//! The interface of this crate is public: programs that use it compile with later releases.

mod error;
mod inventory;
mod passphrase;
#[cfg(test)]
mod tests;

use std::{
    io::{self, Read, Write},
    iter,
};

use age::{DecryptError, Decryptor, Encryptor, scrypt, stream::StreamWriter};
use prost::Message;
use protocol::{
    swarm::{BackupHeader, BackupPart, BlobPart},
    wire::StoreSnapshot,
};

use self::error::damaged;
pub use self::{
    error::Error,
    inventory::{Contents, Inventory},
    passphrase::{Passphrase, PassphraseError},
};

const MAGIC: &[u8] = b"swarm backup 1\n";
const MAGIC_WITH_VOLUMES: &[u8] = b"swarm backup 2\n";

/// The largest part. Managers send far smaller ones.
pub const PART_BYTES_MAX: usize = 16 << 20;

/// The cost of the key derivation, as a power of two: 256 MiB and about a second. It is fixed, so that a slow
/// machine can read what a fast one has written. A file may ask for four times as much.
const WORK_FACTOR: u8 = if cfg!(test) { 2 } else { 18 };
const WORK_FACTOR_MAX: u8 = WORK_FACTOR + 2;

/// Encrypts the parts of a backup.
pub struct BackupWriter<W: Write>(StreamWriter<W>);

impl<W: Write> BackupWriter<W> {
    /// Begins a file. It takes about a second.
    pub fn new(file: W, passphrase: &Passphrase) -> io::Result<Self> {
        Self::begin(file, passphrase, MAGIC)
    }

    /// Begins a file that also gets volumes, and must end with their catalog.
    pub fn with_volumes(file: W, passphrase: &Passphrase) -> io::Result<Self> {
        Self::begin(file, passphrase, MAGIC_WITH_VOLUMES)
    }

    fn begin(file: W, passphrase: &Passphrase, magic: &[u8]) -> io::Result<Self> {
        let mut recipient = scrypt::Recipient::new(passphrase.0.clone());
        recipient.set_work_factor(WORK_FACTOR);
        let encryptor =
            Encryptor::with_recipients(iter::once(&recipient as _)).map_err(io::Error::other)?;
        let mut stream = encryptor.wrap_output(file)?;
        stream.write_all(magic)?;
        Ok(Self(stream))
    }

    /// Adds the next part.
    pub fn write(&mut self, part: &BackupPart) -> io::Result<()> {
        if part.encoded_len() > PART_BYTES_MAX {
            return Err(io::Error::other("a part is too large to be read again"));
        }

        let length = u32::try_from(part.encoded_len()).map_err(io::Error::other)?;
        self.0.write_all(&length.to_be_bytes())?;
        self.0.write_all(&part.encode_to_vec())
    }

    /// Ends the file, which is incomplete before.
    pub fn finish(self) -> io::Result<W> {
        self.0.finish()
    }
}

/// Reads a whole backup and passes its objects to `add`, a few at a time. They are complete and unchanged only
/// if this succeeds.
pub fn read(
    file: impl Read,
    passphrase: &Passphrase,
    add: impl FnMut(StoreSnapshot),
) -> Result<BackupHeader, Error> {
    read_with_blobs(file, passphrase, add, drop)
}

/// Reads a whole backup. Passes its objects to `add`, and the blobs of its images to `add_blob`.
/// Both are complete and unchanged only if this succeeds.
pub fn read_with_blobs(
    file: impl Read,
    passphrase: &Passphrase,
    add: impl FnMut(StoreSnapshot),
    mut add_blob: impl FnMut(BlobPart),
) -> Result<BackupHeader, Error> {
    let contents = read_parts(file, passphrase, add, |part| {
        if let Some(blob) = part.blob {
            add_blob(blob);
        }
    })?;
    Ok(contents.header)
}

/// Reads a whole backup. Passes its decoded objects to `add`, and every part to `add_part`.
/// Both are complete and unchanged only if this succeeds.
pub fn read_parts(
    file: impl Read,
    passphrase: &Passphrase,
    add: impl FnMut(StoreSnapshot),
    add_part: impl FnMut(BackupPart),
) -> Result<Contents, Error> {
    let mut identity = scrypt::Identity::new(passphrase.0.clone());
    identity.set_max_work_factor(WORK_FACTOR_MAX);
    let decryptor = Decryptor::new_buffered(io::BufReader::new(file));
    let decrypted = decryptor.and_then(|decryptor| decryptor.decrypt(iter::once(&identity as _)));

    let content = decrypted.map_err(|error| match error {
        DecryptError::DecryptionFailed | DecryptError::KeyDecryptionFailed => Error::Passphrase,
        DecryptError::InvalidMac => damaged("its header has changed"),
        DecryptError::Io(error) => damaged(error),
        DecryptError::ExcessiveWork { .. }
        | DecryptError::InvalidHeader
        | DecryptError::NoMatchingKeys
        | DecryptError::UnknownFormat => Error::NoBackup,
    })?;
    read_content(content, add, add_part)
}

/// Reads the decrypted parts of a backup, and checks that none is missing.
fn read_content(
    mut content: impl Read,
    mut add: impl FnMut(StoreSnapshot),
    mut add_part: impl FnMut(BackupPart),
) -> Result<Contents, Error> {
    let magic = read_up_to(&mut content, MAGIC.len())?;
    if magic != MAGIC && magic != MAGIC_WITH_VOLUMES {
        return Err(Error::NoBackup);
    }

    let mut inventory = Inventory::default();
    while let Some(part) = next_part(&mut content)? {
        add(inventory.add(&part)?);
        add_part(part);
    }

    let contents = inventory.finish()?;
    if magic == MAGIC_WITH_VOLUMES && contents.catalog.is_none() {
        return Err(damaged("the list of its volumes is missing"));
    }
    Ok(contents)
}

fn read_up_to(content: &mut impl Read, length: usize) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    content.take(length as u64).read_to_end(&mut bytes).map_err(damaged)?;
    Ok(bytes)
}

fn next_part(content: &mut impl Read) -> Result<Option<BackupPart>, Error> {
    let (prefix, cut) = (read_up_to(content, 4)?, || damaged("a part is incomplete"));
    if prefix.is_empty() {
        return Ok(None);
    }
    let length = u32::from_be_bytes(prefix.try_into().map_err(|_| cut())?) as usize;
    let bytes = read_up_to(content, length.min(PART_BYTES_MAX))?;
    if bytes.len() != length {
        return Err(cut());
    }
    BackupPart::decode(&*bytes).map(Some).map_err(damaged)
}
