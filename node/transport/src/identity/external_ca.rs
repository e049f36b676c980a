//! The client of external certificate authorities, which speak the signing API of cfssl.

use std::{sync::Arc, time::Duration};

use actors_security::ca::logic::{Subject, host_names, organizational_unit};
use actors_security::ca::traits::Error;
use bytes::Bytes;
use futures_util::future::select_ok;
use http::{Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use node_os::error_chain::error_chain;
use rustls::pki_types::{CertificateDer, ServerName};
use serde_json::{Value, json};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{Credentials, certificates, tls::external_config};

/// How long one authority may take.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

const RESPONSE_BYTES_MAX: usize = 256 << 10;

/// How much of an authority's error is repeated. It is stored in the node that waits.
const MESSAGE_CHARS_MAX: usize = 200;

/// The authorities of one root.
pub(super) struct ExternalCas {
    urls: Vec<String>,
    tls: TlsConnector,
}

/// Returns the request for the certificate of a node. Its subject and names replace those in `csr`.
pub(super) fn node_request(csr: &[u8], subject: &Subject) -> Value {
    let names =
        json!([{ "O": subject.cluster_id.as_str(), "OU": organizational_unit(subject.role) }]);
    json!({
        "hosts": host_names(subject),
        "certificate_request": String::from_utf8_lossy(csr),
        "subject": { "CN": subject.node_id.as_str(), "Names": names },
    })
}

/// Returns the request that cross-signs a root.
pub(super) fn cross_request(csr: &str) -> Value {
    json!({ "certificate_request": csr, "profile": "CA" })
}

impl ExternalCas {
    /// Their TLS certificates must be of `root`.
    pub(super) fn new(
        root: &[u8],
        urls: &[String],
        credentials: Option<&Arc<Credentials>>,
    ) -> Result<Self, String> {
        let roots = certificates(root).map_err(|error| error_chain(&error))?;
        let tls = external_config(&roots, credentials).map_err(|error| error_chain(&error))?;
        Ok(Self { urls: urls.to_vec(), tls: tls.into() })
    }

    /// Succeeds if one of them completes a TLS handshake.
    pub(super) async fn probe(&self) -> Result<(), String> {
        if self.urls.is_empty() {
            return Err("none is configured".to_owned());
        }
        let probes = self.urls.iter().map(|url| Box::pin(within_timeout(url, self.connect(url))));
        select_ok(probes).await.map(drop)
    }

    /// Asks them in order, until `accept` takes a certificate. The error names the reason of each. If all
    /// refuse this request, it is rejected, and others need not wait for it.
    pub(super) async fn sign(
        &self,
        request: &Value,
        accept: impl Fn(CertificateDer<'static>) -> Result<Bytes, String>,
    ) -> Result<Bytes, Error> {
        let (mut reasons, mut refusals) = (Vec::new(), 0);
        for url in &self.urls {
            let signed = async {
                let (status, body) = self.post(url, request).await?;
                refusals += usize::from(status == StatusCode::BAD_REQUEST);
                let unusable = |flaw| format!("its certificate cannot be used: {flaw}");
                accept(certificate_of(status, &body)?).map_err(unusable)
            };
            match within_timeout(url, signed).await {
                Ok(certificate) => return Ok(certificate),
                Err(reason) => reasons.push(reason),
            }
        }
        let reason = reasons.join("; ");
        Err(if refusals == reasons.len() {
            Error::Rejected(reason)
        } else {
            Error::Unavailable(reason)
        })
    }

    async fn connect(&self, url: &str) -> Result<(Uri, TlsStream<TcpStream>), String> {
        let uri: Uri = url.parse().map_err(|error| format!("invalid URL: {error}"))?;
        let host = uri.host().filter(|_| uri.scheme_str() == Some("https"));
        let host = host.ok_or("its URL must begin with https://")?.trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(|error| error.to_string())?;
        let stream = crate::staggered::connect_any((host, uri.port_u16().unwrap_or(443))).await;
        let stream = stream.map_err(|error| error.to_string())?;
        let stream = self.tls.connect(name, stream).await.map_err(|error| {
            format!("TLS failed: {error}; it needs a certificate for {host} from the root that it signs with")
        })?;
        Ok((uri, stream))
    }

    async fn post(&self, url: &str, request: &Value) -> Result<(StatusCode, Bytes), String> {
        let failed = |error: hyper::Error| error_chain(&error);
        let (uri, stream) = self.connect(url).await?;
        let request = Request::post(uri.path_and_query().map_or("/", |target| target.as_str()))
            .header(header::HOST, uri.authority().map_or("", |authority| authority.as_str()))
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(Bytes::from(request.to_string())))
            .map_err(|error| error.to_string())?;
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(failed)?;
        let answer = async move {
            let (head, body) = sender.send_request(request).await.map_err(failed)?.into_parts();
            let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
            Ok((head.status, body.map_err(|error| format!("its answer: {error}"))?.to_bytes()))
        };
        // The connection ends when its sender is dropped, and the answer has its errors.
        tokio::join!(answer, connection).0
    }
}

async fn within_timeout<T>(
    url: &str,
    call: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let late = |_| Err(format!("no answer within {} s", RESPONSE_TIMEOUT.as_secs()));
    let outcome = timeout(RESPONSE_TIMEOUT, call).await.unwrap_or_else(late);
    outcome.map_err(|reason| format!("external CA {url}: {reason}"))
}

/// Returns the first certificate in an answer, or the authority's error.
fn certificate_of(status: StatusCode, body: &[u8]) -> Result<CertificateDer<'static>, String> {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    let pem = answer["result"]["certificate"].as_str().filter(|_| answer["success"] == true);
    if let Some(Ok(mut all)) = pem.map(|pem| certificates(pem.as_bytes())) {
        return Ok(all.swap_remove(0));
    }
    let message = answer["errors"][0]["message"].as_str();
    let message = message.unwrap_or("no certificate; the path is usually /api/v1/cfssl/sign");
    let shown = message.chars().filter(|it| !it.is_control()).take(MESSAGE_CHARS_MAX);
    Err(format!("it answers {status}: {}", String::from_iter(shown)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn answer_without_a_certificate_is_an_error_with_its_reason() {
        for (body, expected) in [
            (r#"{"success":false,"errors":[{"code":5300,"message":"no\npolicy"}]}"#, "nopolicy"),
            (r#"{"success":true,"result":{"certificate":"x"}}"#, "no certificate; the path"),
            ("404 page not found", "no certificate; the path"),
        ] {
            let error = certificate_of(StatusCode::BAD_REQUEST, body.as_bytes()).unwrap_err();
            assert!(
                error.starts_with(&format!("it answers 400 Bad Request: {expected}")),
                "{error}"
            );
        }
    }

    proptest! {
        #[test]
        fn no_answer_panics(bytes in any::<Vec<u8>>(), text in ".*", base64 in "[A-Za-z0-9+/=]{0,80}") {
            let pem = format!("-----BEGIN CERTIFICATE-----\n{base64}\n-----END CERTIFICATE-----");
            certificate_of(StatusCode::OK, &bytes).ok();
            for certificate in [&text, &pem] {
                let errors = json!([{ "message": text }]);
                let answer = json!({ "success": true, "result": { "certificate": certificate }, "errors": errors });
                certificate_of(StatusCode::OK, answer.to_string().as_bytes()).ok();
            }
        }
    }
}
