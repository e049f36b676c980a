//! TLS to a task that speaks nothing else.
//!
//! Such a task usually has a certificate that it has signed itself. The proxy does not verify it: as with plain HTTP, it
//! knows the task by the address that the cluster has assigned.

use std::{
    io,
    sync::{Arc, LazyLock},
};

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::routing::BackendKey;

static FOR_HTTP1: LazyLock<TlsConnector> = LazyLock::new(|| connector(b"http/1.1"));
static FOR_HTTP2: LazyLock<TlsConnector> = LazyLock::new(|| connector(b"h2"));

/// Begins TLS for the host of a route. A wildcard is no name, so its task gets no SNI.
pub(super) async fn connect(
    socket: TcpStream,
    host: &str,
    key: &BackendKey,
) -> io::Result<TlsStream<TcpStream>> {
    let name = ServerName::try_from(host.to_owned()).unwrap_or_else(|_| key.address.ip().into());
    let connector = if key.protocol.is_http2 { &FOR_HTTP2 } else { &FOR_HTTP1 };

    connector.connect(name, socket).await
}

fn connector(application_protocol: &[u8]) -> TlsConnector {
    let mut config = ClientConfig::builder_with_provider(node_os::crypto::provider().into())
        .with_safe_default_protocol_versions()
        .expect("the provider has the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyTaskCertificate))
        .with_no_client_auth();

    config.alpn_protocols = vec![application_protocol.to_vec()];
    // Sessions are stored by host, and the tasks of a host do not share theirs.
    config.resumption = Resumption::disabled();
    Arc::new(config).into()
}

/// Does not even parse the certificate, because `openssl x509 -req` writes version 1, which rustls refuses.
#[derive(Debug)]
struct AnyTaskCertificate;

impl ServerCertVerifier for AnyTaskCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        node_os::crypto::provider().signature_verification_algorithms.supported_schemes()
    }
}
