//! The key of a node that has no certificate yet.

use std::path::Path;

use prost_types::Timestamp;
use protocol::wire::NodeRole;
use rcgen::{KeyPair, PublicKeyData};
use rustls::pki_types::PrivatePkcs8KeyDer;

use super::{
    CertificateChain, DataKey, Error, Identity, InvalidCertificate, KeyFile, authority,
    csr::signing_request, files::Files, load,
};

/// A new key, and the request for its certificate.
pub struct PendingIdentity {
    key: KeyPair,
    request: String,
}

impl PendingIdentity {
    /// Generates a key.
    pub fn generate() -> Result<Self, Error> {
        let key = authority::generate_key()?;
        let request = signing_request(&key)?;
        Ok(Self { key, request })
    }

    /// Returns the signing request in PEM.
    pub fn signing_request(&self) -> String {
        self.request.clone()
    }

    /// Verifies an issued certificate and returns it with its private key. Writes nothing to disk.
    pub fn verify_issued(
        self,
        root_pem: &[u8],
        issued: &[u8],
        now: &Timestamp,
    ) -> Result<(CertificateChain, PrivatePkcs8KeyDer<'static>), InvalidCertificate> {
        let chain = CertificateChain::parse(issued)?;
        if chain.public_key != self.key.subject_public_key_info() {
            return Err(InvalidCertificate::Malformed);
        }
        chain.verify_issued(root_pem, now)?;
        Ok((chain, self.key.into()))
    }

    /// Verifies an issued certificate and writes the new identity to disk. This replaces the files of an
    /// interrupted bootstrap, whose identity was never used.
    pub fn join(
        self,
        folder: &Path,
        root_pem: &[u8],
        issued: &[u8],
        now: &Timestamp,
    ) -> Result<Identity, Error> {
        let files = Files::new(folder);
        let invalid = |source| Error::Certificate { path: files.certificate_path(), source };
        let chain = CertificateChain::parse(issued).map_err(invalid)?;
        if chain.public_key != self.key.subject_public_key_info() {
            return Err(Error::NoCertificate { path: files.certificate_path() });
        }
        chain.verify_issued(root_pem, now).map_err(invalid)?;
        let is_manager = chain.subject.role == NodeRole::Manager;
        let key_file = KeyFile::new(self.key.into(), is_manager.then(DataKey::generate));
        let failed = |source| Error::File { path: files.key_path(), source };
        files.remove_root_key().map_err(failed)?;
        files.write_root(root_pem).map_err(failed)?;
        files.write_pair(issued, key_file.encode().as_bytes()).map_err(failed)?;
        load(files, now)
    }
}
