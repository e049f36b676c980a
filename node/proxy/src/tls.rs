//! Reads and checks the certificates of hosts, creates those that answer ACME challenges, and
//! selects the certificate for each TLS handshake.

use std::{fmt, io, sync::Arc};

use protocol::swarm::HttpHost;
use ring::digest::{SHA256, digest};
use rustls::{
    NamedGroup, ServerConfig,
    crypto::{
        CryptoProvider,
        ring::{Ticketer, sign::any_supported_type},
    },
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
    server::{Acceptor, ClientHello, ParsedCertificate, ResolvesServerCert},
    sign::CertifiedKey,
};
use time::OffsetDateTime;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};

/// The protocol with which an authority asks for TLS-ALPN-01 (RFC 8737).
pub(crate) const ACME_PROTOCOL: &[u8] = b"acme-tls/1";

/// The reasons why the certificate of a host cannot be used.
const MALFORMED: &str =
    "it needs a certificate chain and an unencrypted private key in PEM, of at most 12 KiB";
const EXPIRED: &str = "it has expired";
const WRONG_HOST: &str = "its first certificate does not have the host among its alternative names";
const WRONG_KEY: &str = "its key is not that of the certificate, \
                         or not RSA of 2048 to 4096 bits, P-256, P-384 or Ed25519";

/// The name in the certificate for a trusted proxy that asks for no host.
const NO_HOST: &str = "swarm-proxy.invalid";

#[derive(Clone)]
pub(crate) struct ServedCertificate {
    key: Arc<CertifiedKey>,
    /// The end of its validity, in seconds since the Unix epoch.
    pub(crate) expires_at: i64,
}

impl ServedCertificate {
    fn has_expired(&self) -> bool {
        self.expires_at < OffsetDateTime::now_utc().unix_timestamp()
    }
}

/// What the proxy presents in the handshakes for one host.
pub(crate) struct HostKeys {
    /// The entry of the table from which the other fields are derived.
    pub(crate) source: HttpHost,
    /// The last certificate that could be used.
    pub(crate) certificate: Option<ServedCertificate>,
    /// Why the certificate in `source` cannot be used.
    pub(crate) error: Option<&'static str>,
    /// The certificate that answers the challenge of an open order.
    pub(crate) for_challenge: Option<Arc<CertifiedKey>>,
}

impl HostKeys {
    /// Reads the keys of a host, unless they are unchanged. If the new certificate is unusable, the
    /// earlier certificate stays, so that a mistake does not take the host offline.
    pub(crate) fn new(host: &str, source: HttpHost, before: Option<&Arc<Self>>) -> Arc<Self> {
        if let Some(before) = before
            && before.source == source
        {
            return before.clone();
        }

        // A proxy that has just started knows the earlier certificate only from the table.
        let earlier = read_certificate(host, source.earlier_pem.as_bytes()).ok();
        let earlier = earlier.or_else(|| before?.certificate.clone());
        let is_earlier_valid = earlier.as_ref().is_some_and(|earlier| !earlier.has_expired());

        let mut keys = Self { source, certificate: earlier, error: None, for_challenge: None };
        match read_certificate(host, keys.source.pem.as_bytes()) {
            Ok(certificate) if certificate.has_expired() && is_earlier_valid => {
                keys.error = Some(EXPIRED)
            }
            Ok(certificate) => keys.certificate = Some(certificate),
            Err(error) => keys.error = Some(error),
        }

        if !keys.source.challenge.is_empty() {
            keys.for_challenge = challenge_certificate(host, &keys.source.challenge);
        }
        Arc::new(keys)
    }
}

/// Reads a chain and its private key, and checks that they belong to each other and to the host.
///
/// The leader has read the user's file with `protocol::pem_file`, and sends the strict form. Only a copy that an earlier
/// release has stored can have flaws. This reader overlooks the same flaws as that release, so the host keeps that copy.
fn read_certificate(host: &str, pem: &[u8]) -> Result<ServedCertificate, &'static str> {
    let chain: Vec<_> =
        CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().or(Err(MALFORMED))?;
    let private_key = PrivateKeyDer::from_pem_slice(pem).or(Err(MALFORMED))?;

    let leaf = chain.first().ok_or(MALFORMED)?;
    let (_, fields) = x509_parser::parse_x509_certificate(leaf).or(Err(MALFORMED))?;
    let expires_at = fields.validity().not_after.timestamp();
    check_host(leaf, host)?;

    let key = CertifiedKey::from_der(chain, private_key, &node_os::crypto::provider())
        .or(Err(WRONG_KEY))?;
    Ok(ServedCertificate { key: Arc::new(key), expires_at })
}

/// Checks the names of a certificate as a client would. The wildcard host `*.example.com` is
/// checked as `any.example.com`.
fn check_host(leaf: &CertificateDer<'_>, host: &str) -> Result<(), &'static str> {
    let name = ServerName::try_from(host.replace('*', "any")).or(Err(MALFORMED))?;
    let certificate = ParsedCertificate::try_from(leaf).or(Err(WRONG_HOST))?;
    rustls::client::verify_server_name(&certificate, &name).or(Err(WRONG_HOST))
}

/// Creates the self-signed certificate that proves control of a host to an authority: it has the
/// digest of the challenge in an extension (TLS-ALPN-01).
fn challenge_certificate(host: &str, challenge: &str) -> Option<Arc<CertifiedKey>> {
    let proof = digest(&SHA256, challenge.as_bytes());
    let mut fields = rcgen::CertificateParams::new([host.to_owned()]).ok()?;
    fields.custom_extensions.push(rcgen::CustomExtension::new_acme_identifier(proof.as_ref()));
    sign_by_itself(&fields)
}

fn sign_by_itself(fields: &rcgen::CertificateParams) -> Option<Arc<CertifiedKey>> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).ok()?;
    let certificate = fields.self_signed(&key).ok()?;
    let signer = any_supported_type(&PrivateKeyDer::Pkcs8(key.serialize_der().into())).ok()?;
    Some(Arc::new(CertifiedKey::new(vec![certificate.into()], signer)))
}

struct KeyResolver<F> {
    keys_of_host: F,
    /// The certificate for a handshake that names no host, if such a handshake is accepted.
    fallback: Option<Arc<CertifiedKey>>,
}

impl<F> fmt::Debug for KeyResolver<F> {
    /// Writes only the name: rustls requires `Debug` of a resolver, and the closure has none.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyResolver")
    }
}

impl<F: Fn(&str) -> Option<Arc<HostKeys>> + Send + Sync> ResolvesServerCert for KeyResolver<F> {
    /// Selects the certificate for a handshake. A certificate authority, which offers only the ACME
    /// protocol, gets the certificate that answers its TLS-ALPN-01 challenge.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let Some(host) = hello.server_name() else { return self.fallback.clone() };
        let keys = (self.keys_of_host)(host.trim_end_matches('.'))?;

        let is_challenge = hello.alpn().is_some_and(|protocols| protocols.eq([ACME_PROTOCOL]));
        if is_challenge {
            return keys.for_challenge.clone();
        }
        Some(keys.certificate.as_ref()?.key.clone())
    }
}

/// The TLS settings of all listeners.
#[derive(Clone)]
pub(crate) struct TlsSettings {
    pub(crate) for_clients: Arc<TlsAcceptor>,
    /// Balancers often name no host in their handshakes, and then check no certificate.
    pub(crate) for_trusted_proxies: Arc<TlsAcceptor>,
}

impl TlsSettings {
    /// Each handshake calls `keys_of_host`, so a renewed certificate needs no new settings.
    pub(crate) fn new(
        keys_of_host: impl Fn(&str) -> Option<Arc<HostKeys>> + Copy + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let fields =
            rcgen::CertificateParams::new([NO_HOST.to_owned()]).map_err(io::Error::other)?;

        Ok(Self {
            for_clients: TlsAcceptor::new(KeyResolver { keys_of_host, fallback: None })?,
            for_trusted_proxies: TlsAcceptor::new(KeyResolver {
                keys_of_host,
                fallback: sign_by_itself(&fields),
            })?,
        })
    }
}

/// Completes handshakes, and uses the slow key exchange P-384 only with a client that supports no other.
pub(crate) struct TlsAcceptor {
    without_p384: Arc<ServerConfig>,
    with_p384: Arc<ServerConfig>,
}

impl TlsAcceptor {
    fn new(resolver: impl ResolvesServerCert + 'static) -> io::Result<Arc<Self>> {
        let resolver: Arc<dyn ResolvesServerCert> = Arc::new(resolver);

        Ok(Arc::new(Self {
            without_p384: server_config(node_os::crypto::server_provider(), resolver.clone())?,
            with_p384: server_config(node_os::crypto::provider(), resolver)?,
        }))
    }

    pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<TlsStream<S>> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let config = self.config_for(start.client_hello().named_groups().unwrap_or_default());
        start.into_stream(config).await
    }

    fn config_for(&self, offered: &[NamedGroup]) -> Arc<ServerConfig> {
        let fast_groups = &self.without_p384.crypto_provider().kx_groups;
        let offers_fast_group = fast_groups.iter().any(|group| offered.contains(&group.name()));

        if offers_fast_group { self.without_p384.clone() } else { self.with_p384.clone() }
    }
}

fn server_config(
    provider: CryptoProvider,
    resolver: Arc<dyn ResolvesServerCert>,
) -> io::Result<Arc<ServerConfig>> {
    let mut config = ServerConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_no_client_auth()
        .with_cert_resolver(resolver);

    config.alpn_protocols =
        [&b"h2"[..], b"http/1.1", b"http/1.0", ACME_PROTOCOL].map(Vec::from).into();
    config.ticketer = Ticketer::new().map_err(io::Error::other)?;
    Ok(config.into())
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConfig, HandshakeKind, RootCertStore, crypto::ring::kx_group::SECP384R1};
    use tokio_rustls::TlsConnector;

    use super::*;

    const HOST: &str = "*.a.test";

    fn table_entry(certificate: &rcgen::Certificate, key: &rcgen::KeyPair) -> HttpHost {
        HttpHost { pem: certificate.pem() + &key.serialize_pem(), ..Default::default() }
    }

    /// Connects a client that has these algorithms, and returns the key exchange and the kind of the handshake.
    async fn handshake_with(provider: CryptoProvider) -> (NamedGroup, HandshakeKind) {
        let own = rcgen::generate_simple_self_signed([HOST.to_owned()]).unwrap();
        let keys = HostKeys::new(HOST, table_entry(&own.cert, &own.signing_key), None);
        let keys_of_host = move |_: &str| Some(keys.clone());
        let acceptor = TlsAcceptor::new(KeyResolver { keys_of_host, fallback: None }).unwrap();

        let mut roots = RootCertStore::empty();
        roots.add(own.cert.der().clone()).unwrap();
        let config = ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let connector = TlsConnector::from(Arc::new(config));

        let (near, far) = tokio::io::duplex(64 << 10);
        let connecting = connector.connect(ServerName::try_from("b.a.test").unwrap(), near);
        let (client, _server) = tokio::try_join!(connecting, acceptor.accept(far)).unwrap();

        let (_, session) = client.get_ref();
        (session.negotiated_key_exchange_group().unwrap().name(), session.handshake_kind().unwrap())
    }

    #[tokio::test]
    async fn client_that_begins_with_x25519_needs_no_second_round_trip() {
        let handshake = Box::pin(handshake_with(node_os::crypto::provider())).await;

        assert_eq!(handshake, (NamedGroup::X25519, HandshakeKind::Full));
    }

    #[tokio::test]
    async fn client_that_supports_only_p384_is_served() {
        let provider = CryptoProvider { kx_groups: vec![SECP384R1], ..node_os::crypto::provider() };

        let handshake = Box::pin(handshake_with(provider)).await;

        assert_eq!(handshake, (NamedGroup::secp384r1, HandshakeKind::Full));
    }

    #[test]
    fn new_proxy_serves_the_earlier_certificate_in_place_of_an_expired_one() {
        let earlier = rcgen::generate_simple_self_signed([HOST.to_owned()]).unwrap();
        let mut fields = rcgen::CertificateParams::new([HOST.to_owned()]).unwrap();
        fields.not_after = rcgen::date_time_ymd(2001, 1, 1);
        let expired = fields.self_signed(&earlier.signing_key).unwrap();
        let entry = HttpHost {
            earlier_pem: table_entry(&earlier.cert, &earlier.signing_key).pem,
            ..table_entry(&expired, &earlier.signing_key)
        };

        let keys = HostKeys::new(HOST, entry, None);

        assert_eq!(keys.error, Some(EXPIRED));
        assert_eq!(&keys.certificate.as_ref().unwrap().key.cert[0], earlier.cert.der());
    }

    /// A wrong certificate, a wrong key or an empty entry in a later table must not take the host
    /// offline.
    #[test]
    fn unusable_version_keeps_the_last_certificate() {
        let own = rcgen::generate_simple_self_signed([HOST.to_owned()]).unwrap();
        let other = rcgen::generate_simple_self_signed(["b.test".to_owned()]).unwrap();
        let usable = HostKeys::new(HOST, table_entry(&own.cert, &own.signing_key), None);
        assert_eq!(usable.error, None);

        for (unusable, expected_error) in [
            (table_entry(&other.cert, &other.signing_key), WRONG_HOST),
            (table_entry(&own.cert, &other.signing_key), WRONG_KEY),
            (HttpHost::default(), MALFORMED),
        ] {
            let keys = HostKeys::new(HOST, unusable, Some(&usable));

            assert_eq!(keys.error, Some(expected_error));
            assert_eq!(&keys.certificate.as_ref().unwrap().key.cert[0], own.cert.der());
        }
    }
}
