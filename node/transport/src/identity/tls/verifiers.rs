//! Verifiers for the certificates of clients and servers. Each handshake uses the current roots.

use std::{fmt, sync::Arc, time::Duration};

use actors_security::{
    access::logic::RENEWABLE_SECONDS, ca::logic::rotation::is_outdated_certificate,
};
use actors_state::store::View;
use arc_swap::ArcSwap;
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::{
        CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

use super::super::certificate::{CertificateChain, certificates, nearest_valid, operator_key};

/// Returns the committed view of this manager.
pub type CommittedView = Arc<dyn Fn() -> View + Send + Sync>;

/// Implements the verification of handshake signatures, which is the same in all verifiers: it uses the
/// provider's algorithms.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signature, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

/// The trusted roots, as verifiers for each side of a connection.
#[derive(Debug)]
pub(super) struct Roots {
    clients: Arc<dyn ClientCertVerifier>,
    servers: Arc<WebPkiServerVerifier>,
}

impl Roots {
    pub(super) fn new(
        provider: &Arc<CryptoProvider>,
        certificates: &[CertificateDer<'static>],
    ) -> Result<Self, Error> {
        let mut store = RootCertStore::empty();
        for certificate in certificates {
            store.add(certificate.clone())?;
        }
        let store = Arc::new(store);
        let unusable =
            |error: rustls::server::VerifierBuilderError| Error::General(error.to_string());
        let clients = WebPkiClientVerifier::builder_with_provider(store.clone(), provider.clone());
        let servers = WebPkiServerVerifier::builder_with_provider(store, provider.clone());
        Ok(Self {
            clients: clients.build().map_err(unusable)?,
            servers: servers.build().map_err(unusable)?,
        })
    }
}

/// Accepts clients without a certificate, or with one that a trusted root has signed. It can be expired or
/// not valid yet, because the client needs this connection to renew it.
pub(super) struct ClientVerifier {
    algorithms: WebPkiSupportedAlgorithms,
    roots: Arc<ArcSwap<Roots>>,
    view: Option<CommittedView>,
}

impl fmt::Debug for ClientVerifier {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ClientVerifier").finish_non_exhaustive()
    }
}

impl ClientVerifier {
    pub(super) fn new(
        provider: &CryptoProvider,
        roots: Arc<ArcSwap<Roots>>,
        view: Option<CommittedView>,
    ) -> Self {
        Self { algorithms: provider.signature_verification_algorithms, roots, view }
    }

    /// Whether the store decides about a certificate in place of the roots. The handshake proves that an
    /// operator has its key, and every call checks that key.
    fn needs_no_root(&self, leaf: &CertificateDer<'_>) -> bool {
        let Some(view) = &self.view else { return false };
        operator_key(leaf).is_some() || is_outdated(leaf, view)
    }
}

/// Whether it is the certificate of a node that a root rotation has excluded.
fn is_outdated(leaf: &CertificateDer<'_>, view: &CommittedView) -> bool {
    let is_it = |pem: &[u8]| certificates(pem).is_ok_and(|all| all[0] == *leaf);
    CertificateChain::of(vec![leaf.clone().into_owned()])
        .is_ok_and(|chain| is_outdated_certificate(&view(), &chain.subject.node_id, is_it))
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// Clients have only one certificate and present it whatever the hints are.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let moment = nearest_valid(end_entity, intermediates, now);
        match self.roots.load().clients.verify_client_cert(end_entity, intermediates, moment) {
            Err(_) if self.needs_no_root(end_entity) => Ok(ClientCertVerified::assertion()),
            verdict => verdict,
        }
    }

    signatures!();
}

/// Which certificates of managers are accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExpiryPolicy {
    /// Only valid ones.
    Valid,
    /// Also those that can still be renewed.
    Renewable,
}

/// Accepts managers whose certificate a trusted root has signed.
pub(super) struct ServerVerifier {
    algorithms: WebPkiSupportedAlgorithms,
    roots: Arc<ArcSwap<Roots>>,
    life: ExpiryPolicy,
    /// With it, managers that a root rotation has excluded are accepted, too.
    pub(super) view: Option<CommittedView>,
}

impl fmt::Debug for ServerVerifier {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ServerVerifier").finish_non_exhaustive()
    }
}

impl ServerVerifier {
    pub(super) fn new(
        provider: &CryptoProvider,
        roots: Arc<ArcSwap<Roots>>,
        life: ExpiryPolicy,
    ) -> Self {
        Self { algorithms: provider.signature_verification_algorithms, roots, life, view: None }
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let servers = self.roots.load().servers.clone();
        let moment = match self.life {
            ExpiryPolicy::Valid => now,
            ExpiryPolicy::Renewable => {
                let earliest = now.as_secs().saturating_sub(RENEWABLE_SECONDS.unsigned_abs());
                let earliest = UnixTime::since_unix_epoch(Duration::from_secs(earliest));
                nearest_valid(end_entity, intermediates, now).max(earliest)
            }
        };
        match servers.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            moment,
        ) {
            Err(_) if self.view.as_ref().is_some_and(|view| is_outdated(end_entity, view)) => {
                verify_server_name(&end_entity.try_into()?, server_name)?;
                Ok(ServerCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    signatures!();
}

/// Accepts every server. The caller must verify what it receives.
#[derive(Debug)]
pub(super) struct NoVerifier {
    algorithms: WebPkiSupportedAlgorithms,
}

impl NoVerifier {
    pub(super) fn new(provider: &CryptoProvider) -> Self {
        Self { algorithms: provider.signature_verification_algorithms }
    }
}

impl ServerCertVerifier for NoVerifier {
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

    signatures!();
}
