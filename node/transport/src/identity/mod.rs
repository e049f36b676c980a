//! The identity of this node: read from its files, or created when the node becomes the first manager of a new
//! cluster. A locked identity is replaced if the node leaves without its unlock key.

mod authority;
pub mod bootstrap;
mod certificate;
mod csr;
mod error;
mod external_ca;
mod files;
mod key_access;
mod key_changes;
mod key_encryption;
mod key_file;
mod pending_identity;
mod renewal;
mod restored;
mod signer;
#[cfg(test)]
mod tests;
mod tls;

use std::{io, path::Path, sync::Arc};

use actors_security::{
    bootstrap::BootstrapConfig,
    ca::logic::{NODE_EXPIRY_DEFAULT, Subject, has_expired, is_early},
};
use prost_types::Timestamp;
use protocol::random::os_random;
use protocol::{
    id::{ClusterId, NetworkId, NodeId},
    token::JoinToken,
    wire::NodeRole,
};
use rcgen::{KeyPair, PublicKeyData};

use self::files::Files;

pub use self::{
    authority::{Authority, Error as AuthorityError},
    certificate::{
        CertificateChain, InvalidCertificate, certificate_expiry, certificates, operator_key,
        root_digest,
    },
    error::Error,
    key_access::KeyFileAccess,
    key_file::{DataKey, KeyFile, KeyFileError},
    pending_identity::PendingIdentity,
    renewal::{Issuer, NodeUpdated, Renew, Renewer, RenewerDependencies, UpdateRoots},
    restored::RestoredIdentity,
    signer::RootSigner,
    tls::{CommittedView, Credentials, anonymous_config},
};

/// The verified identity of a node: its key matches its certificate, which a trusted root has signed.
pub struct Identity {
    /// The certificate and its contents.
    pub chain: CertificateChain,
    /// The private key and the headers of its file.
    pub key_file: KeyFile,
    /// The trusted roots in PEM. Digests are computed over these bytes.
    pub root_pem: String,
    /// The root's private key in PEM, until the cluster object contains it.
    pub root_key_pem: Option<String>,
    files: Files,
}

impl Identity {
    /// Whether a folder has the key of a node, or cannot be read.
    pub fn may_exist(folder: &Path) -> bool {
        folder.join(files::KEY).try_exists().unwrap_or(true)
    }

    /// Reads the identity in a folder. If the folder is empty, the node becomes the first manager of a new
    /// cluster: this creates a root, a node certificate and a data key, and writes them.
    ///
    /// An interrupted bootstrap continues with the files that exist. It keeps the root, and can replace a
    /// lost node key, because that key was never used.
    pub fn open(folder: &Path, now: &Timestamp) -> Result<Self, Error> {
        let files = Files::new(folder);
        if read(&files.key_path())?.is_none() {
            bootstrap(&files, now)?;
        }
        load(files, now)
    }

    /// Reads an identity that is not locked; `None` if the folder has none yet.
    pub fn existing(folder: &Path, now: &Timestamp) -> Result<Option<Self>, Error> {
        KeyFileAccess::default().identity(folder, now)
    }

    /// Replaces a locked identity with an unlocked identity that has the same IDs, but a new root
    /// that no cluster accepts. A node that leaves without its unlock key needs a readable
    /// identity, so that its agent can start and remove the tasks. The key is written last, so an
    /// interrupted call leaves the node locked.
    pub fn discard_locked(folder: &Path, now: &Timestamp) -> Result<(), Error> {
        let files = Files::new(folder);
        let path = files.certificate_path();
        let chain = CertificateChain::parse(&require(read(&path)?, &path)?);
        let subject = chain.map_err(|source| Error::Certificate { path, source })?.subject;

        let root = Authority::establish(authority::generate_key()?, now)?;
        let key = authority::generate_key()?;
        let certificate = root.issue(&key, &subject, NODE_EXPIRY_DEFAULT, now)?;
        let key_file = KeyFile::new(key.into(), None).encode();

        files
            .write_root(root.certificate_pem.as_bytes())
            .and_then(|()| files.write_pair(certificate.as_bytes(), key_file.as_bytes()))
            .map_err(|source| Error::File { path: files.key_path(), source })
    }

    /// Returns the subject of the node's certificate.
    pub fn subject(&self) -> &Subject {
        &self.chain.subject
    }

    /// Returns the ID of this node.
    pub fn node_id(&self) -> &NodeId {
        &self.chain.subject.node_id
    }

    /// Returns the ID of the cluster.
    pub fn cluster_id(&self) -> &ClusterId {
        &self.chain.subject.cluster_id
    }

    /// Returns the TLS credentials of this identity.
    pub fn credentials(&self) -> Result<Arc<Credentials>, Error> {
        let path = || self.files.root_path();
        let roots = certificates(self.root_pem.as_bytes())
            .map_err(|source| Error::Certificate { path: path(), source })?;
        let credentials = Credentials::new(&self.chain.certificates, &self.key_file.key, &roots);
        credentials.map_err(Error::Unusable)
    }

    /// Returns the data key of this node's raft log. Every manager has one.
    pub fn data_key(&self) -> Result<&DataKey, Error> {
        let missing = || Error::NoDataKey { path: self.files.key_path() };
        self.key_file.data_key.as_ref().ok_or_else(missing)
    }

    /// Returns the values for the first transaction of the cluster, with new join tokens; `None` after the
    /// root's private key was removed.
    pub fn bootstrap_config(&self) -> Option<BootstrapConfig> {
        let root_key_pem = self.root_key_pem.clone()?.into();
        let root_digest = root_digest(self.root_pem.as_bytes());
        Some(BootstrapConfig {
            cluster_id: self.cluster_id().clone(),
            root_pem: self.root_pem.clone().into(),
            root_key_pem,
            node_certificate: self.chain.pem().into(),
            root_digest,
            worker_token: JoinToken::generate(root_digest, &mut os_random()),
            manager_token: JoinToken::generate(root_digest, &mut os_random()),
            ingress_id: NetworkId::random(&mut os_random()),
            settings: Default::default(),
        })
    }

    /// Removes the root's private key from memory and disk. Call it only after the cluster object
    /// with the key is durable.
    pub fn remove_root_key_file(&mut self) -> Result<(), Error> {
        let path = self.files.root_key_path();
        self.files.remove_root_key().map_err(|source| Error::File { path, source })?;
        self.root_key_pem = None;
        Ok(())
    }
}

fn bootstrap(files: &Files, now: &Timestamp) -> Result<(), Error> {
    let root = load_or_create_root(files, now)?;
    let key = authority::generate_key()?;
    let subject = Subject {
        node_id: NodeId::random(&mut os_random()),
        role: NodeRole::Manager,
        cluster_id: ClusterId::random(&mut os_random()),
    };
    let certificate = root.issue(&key, &subject, NODE_EXPIRY_DEFAULT, now)?;
    let key_file = KeyFile::new(key.into(), Some(DataKey::generate()));
    let path = files.key_path();
    files
        .write_pair(certificate.as_bytes(), key_file.encode().as_bytes())
        .map_err(|source| Error::File { path, source })
}

/// Returns the root of the new cluster: the one in the files, or a new one.
///
/// The key is written first, so that a crash never leaves a root certificate without its key.
fn load_or_create_root(files: &Files, now: &Timestamp) -> Result<Authority, Error> {
    let (root_path, key_path) = (files.root_path(), files.root_key_path());
    let certificate = text(read(&root_path)?, &root_path)?;
    let key = text(read(&key_path)?, &key_path)?;
    let authority = match (certificate, key) {
        (Some(certificate), Some(key)) => return Ok(Authority::read(certificate, &key)?),
        (Some(_), None) => return Err(Error::RootAlone { path: root_path }),
        (None, Some(key)) => {
            let key = KeyPair::from_pem(&key).map_err(AuthorityError::Key)?;
            Authority::establish(key, now)?
        }
        (None, None) => Authority::establish(authority::generate_key()?, now)?,
    };
    files
        .write_root_key(authority.key_pem().as_bytes())
        .map_err(|source| Error::File { path: key_path, source })?;
    files
        .write_root(authority.certificate_pem.as_bytes())
        .map_err(|source| Error::File { path: root_path, source })?;
    Ok(authority)
}

fn read_key_file(files: &Files) -> Result<KeyFile, Error> {
    let path = files.key_path();
    let bytes = require(read(&path)?, &path)?;
    KeyFile::open(&bytes, &files.unlock_keys).map_err(|source| Error::Key { path, source })
}

fn load(files: Files, now: &Timestamp) -> Result<Identity, Error> {
    let (root_path, key_file) = (files.root_path(), read_key_file(&files)?);
    let key = KeyPair::try_from(&key_file.key).map_err(Error::PrivateKey)?;
    let chain = certificate_of(&files, &key)?;
    let root_pem = text(read(&root_path)?, &root_path)?;
    let root_pem = require(root_pem, &root_path)?;
    chain
        .verify(root_pem.as_bytes(), now)
        .map_err(|source| Error::Certificate { path: files.certificate_path(), source })?;
    let path = files.certificate_path();
    if has_expired(chain.window, now) {
        tracing::warn!(path = %path.display(), "node certificate expired");
    } else if is_early(chain.window, now) {
        tracing::warn!(
            path = %path.display(),
            "the node's certificate is not valid yet: the clock was wrong when it was issued, or \
             is now"
        );
    }
    let root_key_path = files.root_key_path();
    let root_key_pem = text(read(&root_key_path)?, &root_key_path)?;
    if let Some(root_key_pem) = &root_key_pem {
        Authority::read(root_pem.clone(), root_key_pem)?;
    }
    Ok(Identity { chain, key_file, root_pem, root_key_pem, files })
}

/// Returns the certificate that matches the key. If that is the pending one, it is installed.
fn certificate_of(files: &Files, key: &KeyPair) -> Result<CertificateChain, Error> {
    let path = files.certificate_path();
    let failed = |source| Error::File { path: path.clone(), source };
    let invalid = |source| Error::Certificate { path: path.clone(), source };
    let wanted = key.subject_public_key_info();
    let present = files.current_certificate().map_err(failed)?;
    let present = present.map(|bytes| CertificateChain::parse(&bytes)).transpose();
    match present {
        Ok(Some(chain)) if chain.public_key == wanted => return Ok(chain),
        Ok(_) | Err(_) => {}
    }
    let pending = files.pending_certificate().map_err(failed)?;
    let pending = pending.and_then(|bytes| CertificateChain::parse(&bytes).ok());
    match pending.filter(|chain| chain.public_key == wanted) {
        Some(chain) => {
            files.install_certificate().map_err(failed)?;
            Ok(chain)
        }
        None => {
            present.map_err(invalid)?;
            Err(Error::NoCertificate { path })
        }
    }
}

fn read(path: &Path) -> Result<Option<Vec<u8>>, Error> {
    files::read(path).map_err(|source| Error::File { path: path.to_owned(), source })
}

fn require<T>(found: Option<T>, path: &Path) -> Result<T, Error> {
    let missing = || io::Error::from(io::ErrorKind::NotFound);
    found.ok_or_else(|| Error::File { path: path.to_owned(), source: missing() })
}

fn text(bytes: Option<Vec<u8>>, path: &Path) -> Result<Option<String>, Error> {
    bytes.map(String::from_utf8).transpose().map_err(|_| Error::File {
        path: path.to_owned(),
        source: io::Error::new(io::ErrorKind::InvalidData, "it is not text"),
    })
}
