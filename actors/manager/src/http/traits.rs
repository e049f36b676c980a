//! What the certificate loop needs from outside: keys, signatures, and an ACME client.

use std::{ops::RangeInclusive, sync::Arc};

use futures_util::future::LocalBoxFuture;
use protocol::swarm::{AcmeOrder, HttpIssuer};

/// The certificate chain and the private key of a host, and the time for which the certificate is valid.
#[derive(Clone)]
pub struct IssuedCertificate {
    pub pem: String,
    pub validity: RangeInclusive<i64>,
}

/// An account with an ACME authority.
#[derive(Clone)]
pub struct AcmeAccount {
    pub directory: String,
    pub email: String,
    /// Further roots for the connection, in PEM.
    pub roots: String,
    /// The private key of the account. It is empty until the account is registered.
    pub credentials: String,
}

/// Why a call of an authority has failed.
#[derive(Clone, Debug, Default)]
pub struct AcmeError {
    pub text: String,
    /// Whether the order can no longer succeed. Otherwise the next attempt resumes it, because the
    /// authority may have issued its certificate already.
    pub ends_order: bool,
    /// Whether the authority no longer knows the account.
    pub ends_account: bool,
    /// The least number of seconds until the next call.
    pub retry_after: i64,
}

impl AcmeError {
    /// Creates an error after which the same order can be resumed.
    pub fn new(text: impl ToString) -> Self {
        Self { text: text.to_string(), ..Self::default() }
    }
}

/// When an authority wants a certificate to be renewed (RFC 9773).
pub struct RenewalWindow {
    pub window: RangeInclusive<i64>,
    /// The seconds until the authority wants to be asked again.
    pub retry_after: i64,
}

pub type AcmeFuture<'a, T> = LocalBoxFuture<'a, Result<T, AcmeError>>;
pub type SharedAuthorities = Arc<dyn HostAuthorities>;

/// The authorities that sign for hosts.
pub trait HostAuthorities: Send + Sync {
    /// Creates the local authority.
    fn create_root(&self, now: i64) -> Result<HttpIssuer, AcmeError>;

    /// Creates a key for `host`, and a certificate for that key which the local authority `root` signs.
    fn sign(&self, root: &HttpIssuer, host: &str, now: i64)
    -> Result<IssuedCertificate, AcmeError>;

    /// Returns when a chain with its key, from a secret, is valid; `None` if it cannot serve the host.
    fn validity(&self, _host: &str, _pem: &str) -> Option<RangeInclusive<i64>> {
        None
    }

    /// Returns the TXT records of a name as this machine's resolver finds them; `None` if it gets no answer.
    fn text_records<'a>(&'a self, name: &'a str) -> LocalBoxFuture<'a, Option<Vec<String>>>;

    /// Creates an account, and returns its credentials.
    fn register<'a>(&'a self, account: &'a AcmeAccount) -> AcmeFuture<'a, String>;

    /// Creates an order for a new key, with the challenge DNS-01 for a wildcard, and otherwise TLS-ALPN-01 or HTTP-01. `replaces`
    /// is the PEM of the certificate to renew, which the order names if the authority allows that.
    fn order<'a>(
        &'a self,
        account: &'a AcmeAccount,
        host: &'a str,
        is_alpn: bool,
        replaces: Option<&'a str>,
    ) -> AcmeFuture<'a, AcmeOrder>;

    /// Continues an order from the state that it has reached, and returns the issued certificate.
    fn complete<'a>(
        &'a self,
        account: &'a AcmeAccount,
        host: &'a str,
        order: &'a AcmeOrder,
    ) -> AcmeFuture<'a, IssuedCertificate>;

    /// Asks when to renew a certificate. Returns `None` if the authority has no such service.
    fn renewal_window<'a>(
        &'a self,
        account: &'a AcmeAccount,
        pem: &'a str,
    ) -> AcmeFuture<'a, Option<RenewalWindow>>;
}
