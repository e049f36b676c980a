//! The identity of a manager that is made from a backup.

use std::path::Path;

use prost_types::Timestamp;
use rcgen::{KeyPair, PublicKeyData};

use super::{CertificateChain, DataKey, Error, KeyFile, files::Files};

/// A verified identity that is not on disk yet.
pub struct RestoredIdentity {
    /// The certificate and its contents.
    pub chain: CertificateChain,
    /// A new key for its log.
    pub data_key: DataKey,
    key: KeyPair,
    root_pem: Vec<u8>,
    files: Files,
}

impl RestoredIdentity {
    /// Verifies a certificate in PEM and its key in PKCS#8, for the files in `folder`.
    pub fn new(
        folder: &Path,
        root_pem: &[u8],
        (certificate, key): (&[u8], &[u8]),
        now: &Timestamp,
    ) -> Result<Self, Error> {
        let files = Files::new(folder);
        let invalid = |source| Error::Certificate { path: files.certificate_path(), source };
        let chain = CertificateChain::parse(certificate).map_err(invalid)?;
        chain.verify(root_pem, now).map_err(invalid)?;
        let key = KeyPair::try_from(key).map_err(Error::PrivateKey)?;
        if chain.public_key != key.subject_public_key_info() {
            return Err(Error::NoCertificate { path: files.certificate_path() });
        }
        Ok(Self { chain, data_key: DataKey::generate(), key, root_pem: root_pem.to_vec(), files })
    }

    /// Writes the files into their folder, which exists.
    pub fn write(self) -> Result<(), Error> {
        let Self { chain, data_key, key, root_pem, files } = self;
        files
            .write_root(&root_pem)
            .map_err(|source| Error::File { path: files.root_path(), source })?;
        let key_file = KeyFile::new(key.into(), Some(data_key));
        let written = files.write_pair(chain.pem().as_bytes(), key_file.encode().as_bytes());
        written.map_err(|source| Error::File { path: files.key_path(), source })
    }
}
