//! The traits through which certificates are read and signed.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt,
    future::{BoxFuture, ready},
};
use prost_types::Timestamp;
use protocol::{token::RootDigest, wire::RootCa};

use super::logic::{Subject, Validity};

/// What the cluster needs to know of a root certificate, or of a cross-signed one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The certificate alone, in PEM. Equal certificates have equal bytes here.
    pub pem: Bytes,
    /// Its subject, in DER.
    pub subject: Bytes,
    /// Its `SubjectPublicKeyInfo`, in DER.
    pub public_key: Bytes,
    /// When it is valid.
    pub window: Validity,
    /// The digest of the bytes that it was read from.
    pub digest: RootDigest,
}

/// A root certificate and its private key, in PEM. The key is empty if only an external authority has it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RootPair {
    /// The certificate.
    pub certificate: Bytes,
    /// The key.
    pub key: Bytes,
}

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

    /// Has the first external authority that can sign the request do so. The root needs no key.
    fn sign_externally(
        &self,
        _request: &SigningRequest<'_>,
        _urls: &[String],
    ) -> BoxFuture<'static, Result<Bytes, Error>> {
        ready(Err(Error::Unavailable("this signer reaches no external CA".to_owned()))).boxed()
    }

    /// Reads the first certificate in PEM bytes.
    fn describe(&self, _pem: &[u8]) -> Option<CertificateInfo> {
        None
    }
}

/// Prepares the move to another root. Errors are texts for the operator.
pub trait RootMaker: Signer {
    /// Creates a root.
    fn generate(&self, now: &Timestamp) -> Result<RootPair, String>;

    /// Checks that a pair is one valid, self-signed root with its own key or none. Returns it in the form in
    /// which it is stored.
    fn check(&self, given: &RootPair, now: &Timestamp) -> Result<RootPair, String>;

    /// Has `old` certify the subject and the key of `new`: with its own key, or else through one of `urls`.
    fn cross_sign(
        &self,
        new: &RootPair,
        old: &RootPair,
        urls: &[String],
    ) -> BoxFuture<'static, Result<Bytes, String>>;

    /// Succeeds if one of the external authorities has a TLS certificate of `root`.
    fn probe(&self, root: &[u8], urls: &[String]) -> BoxFuture<'static, Result<(), String>>;
}

/// A shared signer.
pub type SharedSigner = Arc<dyn Signer>;

/// A signer for tests. Its roots are words, and the key of a root is `key of` and that word.
#[cfg(any(test, feature = "testing"))]
pub mod testing {
    use super::*;

    /// Its certificates contain the node ID, the role and the request. It rejects the request `bad`. Only
    /// external authorities whose URL contains `up` answer.
    pub struct FakeSigner;

    fn text(bytes: &[u8]) -> String {
        String::from_utf8_lossy(bytes).into_owned()
    }

    fn first_up(urls: &[String]) -> Result<&String, String> {
        urls.iter().find(|url| url.contains("up")).ok_or_else(|| "all are down".to_owned())
    }

    /// Returns a root with its key.
    pub fn root(name: &str) -> RootPair {
        RootPair { certificate: name.to_owned().into(), key: format!("key of {name}").into() }
    }

    impl Signer for FakeSigner {
        fn sign(
            &self,
            SigningRequest { csr, subject, .. }: &SigningRequest<'_>,
        ) -> Result<Bytes, Error> {
            if *csr == b"bad" {
                return Err(Error::Rejected("no good".to_owned()));
            }
            Ok(format!("{} {:?} {}", subject.node_id, subject.role, text(csr)).into())
        }

        fn sign_externally(
            &self,
            request: &SigningRequest<'_>,
            urls: &[String],
        ) -> BoxFuture<'static, Result<Bytes, Error>> {
            let signed = first_up(urls)
                .map_err(Error::Unavailable)
                .and_then(|url| Ok(format!("{} by {url}", text(&self.sign(request)?)).into()));
            tokio::time::sleep(Duration::from_secs(1)).map(|()| signed).boxed()
        }

        /// Words that differ after a `+` have the same key, and those with `short` expire in 2000.
        fn describe(&self, pem: &[u8]) -> Option<CertificateInfo> {
            let name = text(pem);
            let not_after_seconds = if name.contains("short") { 946_684_800 } else { i64::MAX };
            Some(CertificateInfo {
                pem: name.clone().into(),
                subject: "root".into(),
                public_key: name.split('+').next()?.to_owned().into(),
                window: Validity { not_before_seconds: 0, not_after_seconds },
                digest: RootDigest([u8::try_from(pem.len()).unwrap_or(0); 32]),
            })
        }
    }

    impl RootMaker for FakeSigner {
        fn generate(&self, now: &Timestamp) -> Result<RootPair, String> {
            Ok(root(&format!("root-{}.{}", now.seconds, now.nanos)))
        }

        fn check(&self, given: &RootPair, _: &Timestamp) -> Result<RootPair, String> {
            let is_valid = given.key.is_empty() || *given == root(&text(&given.certificate));
            is_valid.then(|| given.clone()).ok_or_else(|| "another key".to_owned())
        }

        fn cross_sign(
            &self,
            new: &RootPair,
            old: &RootPair,
            urls: &[String],
        ) -> BoxFuture<'static, Result<Bytes, String>> {
            let signed = format!("\n{} by {}", text(&new.certificate), text(&old.certificate));
            let can_sign = if old.key.is_empty() { first_up(urls).map(drop) } else { Ok(()) };
            ready(can_sign.map(|()| signed.into())).boxed()
        }

        fn probe(&self, _: &[u8], urls: &[String]) -> BoxFuture<'static, Result<(), String>> {
            ready(first_up(urls).map(drop)).boxed()
        }
    }

    /// Returns a [`FakeSigner`].
    pub fn signer() -> SharedSigner {
        Arc::new(FakeSigner)
    }
}
