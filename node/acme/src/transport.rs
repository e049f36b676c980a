//! The HTTP client for an authority. The errors of this client keep the header `Retry-After`, which
//! the errors of the ACME library `instant_acme` omit. The module also converts the library's
//! errors, and decides which of them end an order or an account.

use std::{
    error, fmt,
    pin::Pin,
    time::{Duration, UNIX_EPOCH},
};

use actors_manager::http::traits::{AcmeAccount, AcmeError};
use actors_runtime::environment::Clock;
use bytes::Bytes;
use http::{Request, Response, StatusCode, Uri, header::RETRY_AFTER, response};
use http_body_util::{BodyExt, Limited};
use instant_acme::{
    Account, AccountBuilder, BodyWrapper, BytesResponse, Error, HttpClient, Problem,
};
use node_os::{blocking::spawn_blocking, clock::SystemClock, error_chain::error_chain};
use protocol::pem_file;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};

const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The authority is overloaded, or a rate limit is reached.
#[derive(Debug)]
struct AuthorityBusy(AcmeError);

impl AuthorityBusy {
    /// Reads from a response why the authority refuses, and how long to wait.
    fn from_response(head: &response::Parts, body: &[u8]) -> Self {
        let text = match serde_json::from_slice(body) {
            Ok(Problem { detail: Some(detail), .. }) => detail,
            _ => format!("the authority answers {}", head.status),
        };

        let header = head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let wait = header.and_then(|value| parse_retry_after(value, SystemClock.now().seconds));

        Self(AcmeError { retry_after: wait.unwrap_or_default(), ..AcmeError::new(text) })
    }
}

impl fmt::Display for AuthorityBusy {
    /// Writes the reason. The type must be a standard error to pass through the ACME library.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.text)
    }
}

impl error::Error for AuthorityBusy {}

struct AuthorityClient(reqwest::Client);

impl HttpClient for AuthorityClient {
    /// Sends a request for the ACME library. Failures become `Error::Other`, which the library
    /// returns unchanged, so the wait that a busy authority asks for reaches the caller.
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let client = self.0.clone();
        Box::pin(async move { call(client, request).await.map_err(Error::Other) })
    }
}

/// Sends a request of the ACME library. The answer of a busy authority becomes an error here,
/// because the library would drop the answer's `Retry-After`.
async fn call(
    client: reqwest::Client,
    request: Request<BodyWrapper<Bytes>>,
) -> Result<BytesResponse, Box<dyn error::Error + Send + Sync>> {
    let (head, body) = request.into_parts();
    let request = Request::from_parts(head, body.collect().await?.to_bytes());
    let response = client.execute(request.try_into()?).await?;

    let (head, body) = Response::<reqwest::Body>::from(response).into_parts();
    let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?.to_bytes();

    if head.status == StatusCode::TOO_MANY_REQUESTS || head.status.is_server_error() {
        return Err(AuthorityBusy::from_response(&head, &body).into());
    }
    Ok(BytesResponse { parts: head, body: Box::new(body) })
}

/// Returns the seconds to wait according to a `Retry-After` header, which has seconds or a date.
fn parse_retry_after(text: &str, now: i64) -> Option<i64> {
    if let Ok(seconds) = text.parse() {
        return Some(seconds);
    }

    let date = httpdate::parse_http_date(text).ok()?;
    let retry_at = date.duration_since(UNIX_EPOCH).ok()?.as_secs() as i64;
    Some(retry_at - now)
}

/// Returns the library's builder for an account, with the HTTP client of this module.
pub(crate) async fn account_builder(account: &AcmeAccount) -> Result<AccountBuilder, AcmeError> {
    // The library panics on an invalid URL.
    if let Err(error) = Uri::try_from(&account.directory) {
        return Err(AcmeError::new(format!("--acme has no valid URL: {error}")));
    }

    let tls = tls_config(&account.roots).await?;
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .https_only(true)
        .timeout(CALL_TIMEOUT)
        .build()
        .map_err(AcmeError::new)?;
    Ok(Account::builder_with_http(Box::new(AuthorityClient(client))))
}

/// Returns TLS settings that trust the roots of this machine, and those of a private authority.
async fn tls_config(extra_roots_pem: &str) -> Result<ClientConfig, AcmeError> {
    let native =
        spawn_blocking(rustls_native_certs::load_native_certs).await.map_err(AcmeError::new)?;

    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(native.certs);
    if !extra_roots_pem.is_empty() {
        roots.add_parsable_certificates(extra_roots(extra_roots_pem.as_bytes()));
    }

    let builder = ClientConfig::builder_with_provider(node_os::crypto::provider().into())
        .with_safe_default_protocol_versions()
        .map_err(AcmeError::new)?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

/// Returns the roots of `--acme-ca`. Earlier releases have stored files with unreadable parts, and renewals must go on.
fn extra_roots(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    match pem_file::certificates(pem) {
        Ok(roots) => roots.into_iter().map(CertificateDer::from).collect(),
        Err(flaw) => {
            tracing::warn!(%flaw, "file of --acme-ca is damaged, using its readable certificates");
            CertificateDer::pem_slice_iter(pem).flatten().collect()
        }
    }
}

/// Returns an error after which the next attempt needs a new order.
pub(crate) fn order_ended(text: &str) -> AcmeError {
    AcmeError { ends_order: true, ..AcmeError::new(text) }
}

/// Converts an error of the library. Only a refusal by the authority ends the order: after an
/// outage or a stale nonce, the same order can still succeed.
pub(crate) fn to_acme_error(error: Error) -> AcmeError {
    if let Error::Api(problem) = &error {
        let kind = problem.r#type.as_deref().unwrap_or_default();
        return AcmeError {
            text: problem.detail.clone().unwrap_or_else(|| problem.to_string()),
            ends_order: !kind.ends_with(":badNonce"),
            ends_account: kind.ends_with(":accountDoesNotExist"),
            retry_after: 0,
        };
    }

    // The library passes on the errors of our HTTP client as `Other`.
    if let Error::Other(other) = &error
        && let Some(AuthorityBusy(busy)) = other.downcast_ref()
    {
        return busy.clone();
    }

    AcmeError::new(error_chain(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_roots_are_used_beside_a_block_that_is_refused_today() {
        let block = |label: &str| format!("-----BEGIN {label}-----\nMAA=\n-----END {label}-----\n");
        let file = block("TRUSTED CERTIFICATE") + &block("CERTIFICATE");

        assert_eq!(extra_roots(file.as_bytes()).len(), 1);
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = 10;
        assert_eq!(parse_retry_after("7", now), Some(7));
        assert_eq!(parse_retry_after("Thu, 01 Jan 1970 00:01:00 GMT", now), Some(50));
        assert_eq!(parse_retry_after("soon", now), None);
    }
}
