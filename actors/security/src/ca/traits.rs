//! The trait through which certificates are signed.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use prost_types::Timestamp;
use protocol::wire::RootCa;

use super::logic::Subject;

/// A certificate to sign.
#[derive(Clone, Debug)]
pub struct SigningRequest<'a> {
    /// The root certificate that issues, with its private key.
    pub root: &'a RootCa,
    /// The signing request of the node, in PEM.
    pub csr: &'a [u8],
    /// The subject of the certificate.
    pub subject: &'a Subject,
    /// How long the certificate is valid.
    pub expiry: Duration,
    /// The time of signing.
    pub now: Timestamp,
}

/// Why a certificate was not signed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Nothing can be signed at the moment.
    #[error("{0}")]
    Unavailable(String),
    /// This request cannot be signed, now or later.
    #[error("{0}")]
    Rejected(String),
}

/// Signs with the root's key. It runs on the thread of the control loops and may block it only for as long as
/// a signature takes.
pub trait Signer: Send + Sync + 'static {
    /// Returns the certificate for a request, in PEM.
    ///
    /// # Errors
    ///
    /// The request is invalid, or nothing can be signed at the moment.
    fn sign(&self, request: &SigningRequest<'_>) -> Result<Bytes, Error>;
}

/// A shared signer.
pub type SharedSigner = Arc<dyn Signer>;

/// A signer for tests.
#[cfg(any(test, feature = "testing"))]
pub mod testing {
    use std::sync::Arc;

    use super::{Bytes, Error, SharedSigner, Signer, SigningRequest};

    struct FakeSigner;

    impl Signer for FakeSigner {
        fn sign(
            &self,
            SigningRequest { csr, subject, .. }: &SigningRequest<'_>,
        ) -> Result<Bytes, Error> {
            if *csr == b"bad" {
                return Err(Error::Rejected("no good".to_owned()));
            }
            let csr = String::from_utf8_lossy(csr);
            Ok(format!("{} {:?} {csr}", subject.node_id, subject.role).into())
        }
    }

    /// Returns a signer whose certificates contain the node ID, the role and the request. It rejects the
    /// request `bad`.
    pub fn signer() -> SharedSigner {
        Arc::new(FakeSigner)
    }
}
