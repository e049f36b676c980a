//! The real authorities for the certificates of HTTP routes: ACME (RFC 8555), and the local one.
//!
//! An authority here signs for the hosts of routes, and is not the cluster's CA, which signs for
//! nodes. The local authority is a self-signed root in the store. Times are seconds since the Unix
//! epoch.

mod keys;
mod order;
mod transport;

use actors_manager::http::traits::{
    AcmeAccount, AcmeError, AcmeFuture, HostAuthorities, IssuedCertificate, RenewalWindow,
};
use futures_util::future::LocalBoxFuture;
use instant_acme::{Account, CertificateIdentifier, Error, NewAccount};
use protocol::swarm::{AcmeOrder, HttpIssuer};
use rustls::pki_types::{CertificateDer, pem::PemObject};

use self::{
    order::{ChallengeAction, ChallengeKind},
    transport::{account_builder, to_acme_error},
};

/// The client of both authorities. It keeps no state, so a new leader can continue from the store.
pub struct AcmeClient;

impl HostAuthorities for AcmeClient {
    /// Creates the local authority. Unlike the ACME methods, this needs no network and no future.
    fn create_root(&self, now: i64) -> Result<HttpIssuer, AcmeError> {
        keys::create_root(now).map_err(AcmeError::new)
    }

    /// Issues a key and a certificate for `host` from the local authority, which asks for no proof.
    fn sign(
        &self,
        root: &HttpIssuer,
        host: &str,
        now: i64,
    ) -> Result<IssuedCertificate, AcmeError> {
        keys::sign(root, host, now).map_err(AcmeError::new)
    }

    fn validity(&self, host: &str, pem: &str) -> Option<std::ops::RangeInclusive<i64>> {
        keys::validity_of_secret(host, pem)
    }

    fn text_records<'a>(&'a self, name: &'a str) -> LocalBoxFuture<'a, Option<Vec<String>>> {
        Box::pin(network::resolver::text_records(name))
    }

    /// Creates an account at the ACME authority, and returns the account's credentials as JSON.
    fn register<'a>(&'a self, account: &'a AcmeAccount) -> AcmeFuture<'a, String> {
        Box::pin(async {
            let mailto = format!("mailto:{}", account.email);
            let contact: &[&str] = if account.email.is_empty() { &[] } else { &[&mailto] };
            let request =
                NewAccount { contact, terms_of_service_agreed: true, only_return_existing: false };

            let builder = account_builder(account).await?;
            let created = builder.create(&request, account.directory.clone(), None).await;
            let (_, credentials) = created.map_err(to_acme_error)?;

            serde_json::to_string(&credentials).map_err(AcmeError::new)
        })
    }

    /// Creates a private key and an order for `host`, and reads the order's challenge. The
    /// challenge is submitted later, because the proxies must learn its answer first. `replaces` is
    /// the PEM of the certificate to renew, and `is_alpn` selects TLS-ALPN-01 instead of HTTP-01.
    fn order<'a>(
        &'a self,
        account: &'a AcmeAccount,
        host: &'a str,
        is_alpn: bool,
        replaces: Option<&'a str>,
    ) -> AcmeFuture<'a, AcmeOrder> {
        Box::pin(async move {
            let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
                .map_err(AcmeError::new)?
                .serialize_pem();

            let account = log_in(account).await?;
            let replaces = replaces.and_then(certificate_identifier);
            let mut order = order::create(&account, host, replaces).await.map_err(to_acme_error)?;
            let kind = ChallengeKind::of(host, is_alpn);
            let challenge = order::fetch_challenge(&mut order, kind, ChallengeAction::Read).await?;

            Ok(AcmeOrder {
                url: order.url().to_owned(),
                key,
                // There is no challenge if the authority still accepts an earlier proof for this
                // host.
                challenge: challenge.unwrap_or_default(),
                is_alpn,
                failures: 0,
            })
        })
    }

    /// Submits the challenge of a stored order, which an earlier leader may have begun, and waits
    /// until the authority has issued the certificate or has refused.
    fn complete<'a>(
        &'a self,
        account: &'a AcmeAccount,
        host: &'a str,
        stored: &'a AcmeOrder,
    ) -> AcmeFuture<'a, IssuedCertificate> {
        Box::pin(async move {
            let account = log_in(account).await?;
            order::complete(&account, host, stored).await
        })
    }

    /// Asks the authority when the certificate in `pem` should be renewed (RFC 9773). Returns
    /// `None` if the certificate has no identifier to ask with, or the authority gives no such
    /// advice.
    fn renewal_window<'a>(
        &'a self,
        account: &'a AcmeAccount,
        pem: &'a str,
    ) -> AcmeFuture<'a, Option<RenewalWindow>> {
        Box::pin(async {
            let Some(certificate) = certificate_identifier(pem) else { return Ok(None) };
            let account = log_in(account).await?;

            match account.renewal_info(&certificate).await {
                Ok((info, wait)) => {
                    let start = info.suggested_window.start.unix_timestamp();
                    let end = info.suggested_window.end.unix_timestamp();
                    let retry_after = wait.as_secs() as i64;
                    Ok(Some(RenewalWindow { window: start..=end, retry_after }))
                }
                Err(Error::Unsupported(_)) => Ok(None),
                Err(error) => Err(to_acme_error(error)),
            }
        })
    }
}

/// Connects to the authority with the stored credentials of an account. Unreadable credentials
/// cannot be repaired, so that error asks for a new account (`ends_account`).
async fn log_in(account: &AcmeAccount) -> Result<Account, AcmeError> {
    // The error of the parser is dropped, because it could quote the private key.
    let Ok(credentials) = serde_json::from_str(&account.credentials) else {
        let error = AcmeError::new("the stored account cannot be read");
        return Err(AcmeError { ends_account: true, ..error });
    };

    let builder = account_builder(account).await?;
    builder.from_credentials(credentials).await.map_err(to_acme_error)
}

/// Returns the identifier by which an authority knows the first certificate in `pem` (RFC 9773).
fn certificate_identifier(pem: &str) -> Option<CertificateIdentifier<'static>> {
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
    CertificateIdentifier::try_from(&certificate).ok()
}
