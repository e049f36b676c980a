//! The certificate that this node has presented on a connection. The other end uses it as long as the
//! connection is open, even if it has expired and this node has a new one.

use std::sync::Arc;

use rustls::{ClientConfig, sign::CertifiedKey};

/// The presented certificate, and the TLS configuration that contains the current one.
#[derive(Clone, Debug, Default)]
pub struct PresentedCertificate {
    tls: Option<Arc<ClientConfig>>,
    certificate: Option<Arc<CertifiedKey>>,
}

impl PresentedCertificate {
    /// Returns the certificate that a new connection presents.
    pub fn current(tls: &Arc<ClientConfig>) -> Self {
        Self { tls: Some(tls.clone()), certificate: certificate(tls) }
    }

    /// Returns whether a new connection would present another certificate.
    pub fn is_outdated(&self) -> bool {
        let now = self.tls.as_deref().and_then(certificate);
        now.as_ref().map(Arc::as_ptr) != self.certificate.as_ref().map(Arc::as_ptr)
    }
}

fn certificate(tls: &ClientConfig) -> Option<Arc<CertifiedKey>> {
    tls.client_auth_cert_resolver.resolve(&[], &[])
}
