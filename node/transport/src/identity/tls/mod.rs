//! The TLS configurations of this node. Its certificate and the trusted roots can be replaced at any time,
//! and apply to new connections.

mod verifiers;

use std::sync::Arc;

use arc_swap::ArcSwap;
use protocol::wire::NodeTlsInfo;
use rustls::{
    ClientConfig, ConfigBuilder, ServerConfig, SignatureScheme, WantsVerifier,
    client::{ResolvesClientCert, Resumption, danger::ServerCertVerifier},
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer},
    server::{ClientHello, NoServerSessionStorage, ResolvesServerCert},
    sign::CertifiedKey,
};
use tokio::sync::watch;

pub use self::verifiers::CommittedView;
use self::verifiers::{ClientVerifier, ExpiryPolicy, NoVerifier, Roots, ServerVerifier};
use super::certificate::tls_info;

/// The ALPN protocol. Peers without ALPN are accepted too, because some Go tools do not use it.
const PROTOCOL: &[u8] = b"h2";

/// The certificate of this node and the roots that it trusts.
#[derive(Debug)]
pub struct Credentials {
    provider: Arc<CryptoProvider>,
    pub(super) certified: ArcSwap<CertifiedKey>,
    roots: Arc<ArcSwap<Roots>>,
    trusted: ArcSwap<Vec<CertificateDer<'static>>>,
    tls_info: watch::Sender<NodeTlsInfo>,
}

impl Credentials {
    /// Creates credentials from a certificate, its key, and the trusted roots.
    pub fn new(
        chain: &[CertificateDer<'static>],
        key: &PrivatePkcs8KeyDer<'static>,
        roots: &[CertificateDer<'static>],
    ) -> Result<Arc<Self>, rustls::Error> {
        let provider = Arc::new(node_os::crypto::provider());
        let certified = ArcSwap::from_pointee(certified(&provider, chain, key)?);
        let (tls_info, trusted) = (tls_info(chain, roots), ArcSwap::from_pointee(roots.to_vec()));
        let roots = Arc::new(ArcSwap::from_pointee(Roots::new(&provider, roots)?));
        let tls_info = watch::Sender::new(tls_info);
        Ok(Arc::new(Self { provider, certified, roots, trusted, tls_info }))
    }

    /// Replaces the certificate for new connections.
    pub fn replace(
        &self,
        chain: &[CertificateDer<'static>],
        key: &PrivatePkcs8KeyDer<'static>,
    ) -> Result<(), rustls::Error> {
        self.certified.store(Arc::new(certified(&self.provider, chain, key)?));
        self.tell();
        Ok(())
    }

    /// Replaces the trusted roots for new connections.
    pub fn trust(&self, roots: &[CertificateDer<'static>]) -> Result<(), rustls::Error> {
        self.roots.store(Arc::new(Roots::new(&self.provider, roots)?));
        self.trusted.store(Arc::new(roots.to_vec()));
        self.tell();
        Ok(())
    }

    /// Returns what this node reports to managers about its certificate, and every change of that.
    pub fn tls_info(&self) -> watch::Receiver<NodeTlsInfo> {
        self.tls_info.subscribe()
    }

    /// Returns when the certificate of this node and its first root expire, in seconds since 1970.
    pub fn expiries(&self) -> [Option<i64>; 2] {
        [self.certified.load().cert.first(), self.trusted.load().first()].map(|der| {
            Some(super::certificate::parse_der(der?).ok()?.validity().not_after.timestamp())
        })
    }

    fn tell(&self) {
        // Two threads may replace certificate and roots at once. The last update contains the newest of both.
        self.tls_info.send_modify(|info| {
            *info = tls_info(&self.certified.load().cert, &self.trusted.load());
        });
    }

    /// Returns the configuration of the control socket: no client certificate.
    pub fn control_config(self: &Arc<Self>) -> Result<Arc<ServerConfig>, rustls::Error> {
        let config = server()?.with_no_client_auth();
        Ok(finished(config.with_cert_resolver(self.clone())))
    }

    /// Returns the configuration of the port for other nodes. A client certificate is optional, but verified
    /// if presented. It can be expired or not valid yet: authorization decides which calls it still permits.
    pub fn remote_config(self: &Arc<Self>) -> Result<Arc<ServerConfig>, rustls::Error> {
        self.remote_config_with(None)
    }

    /// The same for a manager with a store. It also accepts the certificates of operators, which no root has to
    /// sign, and those of nodes that a root rotation has excluded.
    pub fn remote_config_with(
        self: &Arc<Self>,
        view: Option<CommittedView>,
    ) -> Result<Arc<ServerConfig>, rustls::Error> {
        let clients = Arc::new(ClientVerifier::new(&self.provider, self.roots.clone(), view));
        let config = server()?.with_client_cert_verifier(clients);
        Ok(finished(config.with_cert_resolver(self.clone())))
    }

    /// Returns the configuration of connections to managers. This node presents its certificate, and the
    /// manager's must be signed by a trusted root.
    pub fn client_config(self: &Arc<Self>) -> Result<Arc<ClientConfig>, rustls::Error> {
        self.client_config_for(ExpiryPolicy::Valid, None)
    }

    /// Returns the same for connections between members of the raft group. The other member's certificate may
    /// have expired up to a year ago, or not be valid yet, because no certificate can be renewed before the
    /// members have elected a leader.
    pub fn member_config(self: &Arc<Self>) -> Result<Arc<ClientConfig>, rustls::Error> {
        self.client_config_for(ExpiryPolicy::Renewable, None)
    }

    /// The same for a member with a store. A manager that a root rotation has excluded may be needed for a
    /// quorum before it can renew, so it is accepted, too.
    pub fn member_config_with(
        self: &Arc<Self>,
        view: CommittedView,
    ) -> Result<Arc<ClientConfig>, rustls::Error> {
        self.client_config_for(ExpiryPolicy::Renewable, Some(view))
    }

    fn client_config_for(
        self: &Arc<Self>,
        policy: ExpiryPolicy,
        view: Option<CommittedView>,
    ) -> Result<Arc<ClientConfig>, rustls::Error> {
        let mut servers = ServerVerifier::new(&self.provider, self.roots.clone(), policy);
        servers.view = view;
        let servers = Arc::new(servers);
        let mut config = client(&self.provider, servers)?.with_client_cert_resolver(self.clone());
        config.resumption = Resumption::disabled();
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        Ok(Arc::new(config))
    }
}

/// Returns the configuration of a node without a certificate. With roots, one of them must have signed the
/// manager's certificate. Without roots, every server is accepted, and the caller must verify what it
/// receives.
pub fn anonymous_config(
    roots: Option<&[CertificateDer<'static>]>,
) -> Result<Arc<ClientConfig>, rustls::Error> {
    let provider = Arc::new(node_os::crypto::provider());
    let verifier: Arc<dyn ServerCertVerifier> = match roots {
        Some(roots) => {
            let roots = Arc::new(ArcSwap::from_pointee(Roots::new(&provider, roots)?));
            Arc::new(ServerVerifier::new(&provider, roots, ExpiryPolicy::Valid))
        }
        None => Arc::new(NoVerifier::new(&provider)),
    };
    let mut config = client(&provider, verifier)?.with_no_client_auth();
    config.resumption = Resumption::disabled();
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    Ok(Arc::new(config))
}

/// Returns the configuration of connections to an external authority whose certificate one of `roots` has signed.
pub(super) fn external_config(
    roots: &[CertificateDer<'static>],
    credentials: Option<&Arc<Credentials>>,
) -> Result<Arc<ClientConfig>, rustls::Error> {
    let provider = Arc::new(node_os::crypto::provider());
    let roots = Arc::new(ArcSwap::from_pointee(Roots::new(&provider, roots)?));
    let config =
        client(&provider, Arc::new(ServerVerifier::new(&provider, roots, ExpiryPolicy::Valid)))?;
    Ok(Arc::new(match credentials {
        Some(credentials) => config.with_client_cert_resolver(credentials.clone()),
        None => config.with_no_client_auth(),
    }))
}

fn server() -> Result<ConfigBuilder<ServerConfig, WantsVerifier>, rustls::Error> {
    ServerConfig::builder_with_provider(node_os::crypto::server_provider().into())
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
}

/// Sessions are never resumed, because that would skip the verification of the client certificate.
fn finished(mut config: ServerConfig) -> Arc<ServerConfig> {
    config.alpn_protocols = vec![protocol::bulk::PROTOCOL.to_vec(), PROTOCOL.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}

fn client(
    provider: &Arc<CryptoProvider>,
    verifier: Arc<dyn ServerCertVerifier>,
) -> Result<ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>, rustls::Error> {
    Ok(ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?
        .dangerous()
        .with_custom_certificate_verifier(verifier))
}

impl ResolvesServerCert for Credentials {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.certified.load_full())
    }
}

impl ResolvesClientCert for Credentials {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.certified.load_full())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn certified(
    provider: &CryptoProvider,
    chain: &[CertificateDer<'static>],
    key: &PrivatePkcs8KeyDer<'static>,
) -> Result<CertifiedKey, rustls::Error> {
    let key = PrivateKeyDer::Pkcs8(key.clone_key());
    CertifiedKey::from_der(chain.to_vec(), key, provider)
}
