//! Tests of the certificates that this node presents and accepts.

use std::{sync::Arc, time::Duration};

use actors_runtime::environment::Clock as _;
use node_os::clock::SystemClock;
use protocol::wire::NodeTlsInfo;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::{
    ClientConfig, ServerConfig,
    pki_types::{CertificateDer, ServerName},
};
use time::OffsetDateTime;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{
    super::{authority::generate_key, certificate::certificates, *},
    HOUR, MINUTE_SECONDS, World, authority, leaf_subject,
};

/// The certificate that this node presents.
fn leaf(credentials: &Credentials) -> CertificateDer<'static> {
    credentials.certified.load().cert[0].clone()
}

#[test]
fn a_replaced_certificate_is_shown_at_once() {
    let (one, two) = (World::new(), World::new());
    let (one, two) = (one.open().expect("bootstrapped"), two.open().expect("bootstrapped"));
    let shown = one.credentials().expect("a pair");
    assert_eq!(leaf(&shown), one.chain.certificates[0]);
    shown.replace(&two.chain.certificates, &two.key_file.key).expect("a pair");
    assert_eq!(leaf(&shown), two.chain.certificates[0]);
    assert!(shown.replace(&one.chain.certificates, &two.key_file.key).is_err(), "no pair");
    assert_eq!(leaf(&shown), two.chain.certificates[0]);
}

/// Returns a cross-signed root: the name and key of `next`, signed by `by`, as during a root rotation.
fn cross_signed(
    next: &Authority,
    by: &Authority,
    not_before: OffsetDateTime,
) -> CertificateDer<'static> {
    let mut params = CertificateParams::default();
    params.not_before = not_before;
    params.distinguished_name = DistinguishedName::new();
    let name = rcgen::DnValue::PrintableString("swarm-ca".try_into().expect("it is printable"));
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let key = |root: &Authority| KeyPair::from_pem(&root.key_pem()).expect("a key");
    let root = certificates(by.certificate_pem.as_bytes()).expect("a root").remove(0);
    let signer = Issuer::from_ca_cert_der(&root, key(by)).expect("an issuer");
    params.signed_by(&key(next), &signer).expect("signed").der().clone()
}

#[test]
fn tls_info_contains_the_issuer_of_the_certificate() {
    let (old, new) = (authority(), authority());
    let ders = |root: &Authority| certificates(root.certificate_pem.as_bytes()).expect("a root");
    let key_of = |root: &Authority| {
        KeyPair::from_pem(&root.key_pem()).expect("a key").subject_public_key_info()
    };
    let issued = |root: &Authority| {
        let key = generate_key().expect("a key");
        let expiry = Duration::from_secs(HOUR.unsigned_abs());
        let issued = root.issue(&key, &leaf_subject(), expiry, &super::NOW).expect("issued");
        (certificates(issued.as_bytes()).expect("a certificate").remove(0), key.into())
    };
    let ((first, first_key), (second, second_key)) = (issued(&old), issued(&new));
    let credentials = Credentials::new(&[first], &first_key, &ders(&old)).expect("a pair");
    let mut tls_info = credentials.tls_info();
    let mut next = |what: &str, root: &Authority, roots: &str| {
        assert!(tls_info.has_changed().expect("it lives"), "{what}");
        let NodeTlsInfo { trust_root, cert_issuer_subject, cert_issuer_public_key } =
            tls_info.borrow_and_update().clone();
        assert_eq!(cert_issuer_public_key, key_of(root), "{what}");
        // The DER of a single common name.
        assert!(
            cert_issuer_subject.starts_with(b"\x30") && cert_issuer_subject.ends_with(b"swarm-ca")
        );
        assert_eq!(trust_root, roots, "{what}");
    };
    credentials.trust(&ders(&old)).expect("a root");
    next("the only root", &old, &old.certificate_pem);
    // As during a rotation: the old root is trusted and has signed the new one.
    let chain = [second, cross_signed(&new, &old, OffsetDateTime::UNIX_EPOCH)];
    credentials.replace(&chain, &second_key).expect("a pair");
    next("between two roots", &new, &old.certificate_pem);
    credentials.trust(&ders(&new)).expect("a root");
    next("the new root", &new, &new.certificate_pem);
    let both = [ders(&old), ders(&new)].concat();
    credentials.replace(&chain[..1], &second_key).expect("a pair");
    credentials.trust(&both).expect("roots");
    next("two roots of one name", &new, &format!("{}{}", old.certificate_pem, new.certificate_pem));
}

/// An issuer whose clock is ahead dates the whole chain too late, the intermediate certificate even later
/// than the node's.
#[test]
fn chain_that_is_not_valid_yet_is_trusted() {
    let (old, new) = (authority(), authority());
    let ahead = Timestamp { seconds: super::NOW.seconds + 10 * HOUR, nanos: 0 };
    let expiry = Duration::from_secs(24 * HOUR.unsigned_abs());
    let key = generate_key().expect("a key");
    let issued = new.issue(&key, &leaf_subject(), expiry, &ahead).expect("issued");
    let minutes_back = OffsetDateTime::from_unix_timestamp(ahead.seconds - 5 * MINUTE_SECONDS);
    let behind = cross_signed(&new, &old, minutes_back.expect("a moment"));
    let leaf = certificates(issued.as_bytes()).expect("a certificate").remove(0);
    let chain = CertificateChain::of(vec![leaf, behind]).expect("a chain");
    chain.verify(old.certificate_pem.as_bytes(), &super::NOW).expect("trusted");
}

/// A member of the raft group may have been suspended until its certificate expired, or have a certificate
/// from a clock that was ahead. Only other members accept that.
#[tokio::test]
async fn only_members_accept_managers_without_a_valid_certificate() {
    const DAY: i64 = 24 * HOUR;
    let now = SystemClock.now().seconds;
    let before = |seconds| Timestamp { seconds: now - seconds, nanos: 0 };
    let folder = tempfile::tempdir().expect("a temporary folder");
    let founder = Identity::open(folder.path(), &before(500 * DAY)).expect("bootstrapped");
    let key = founder.root_key_pem.as_ref().expect("it founds a cluster");
    let root = Authority::read(founder.root_pem.clone(), key).expect("a root");
    for (issued_ago, as_client, as_member) in [
        (MINUTE_SECONDS, true, true),
        (2 * HOUR, false, true),
        (365 * DAY, false, true),
        (366 * DAY, false, false),
        (-2 * HOUR, false, true),
        (-500 * DAY, false, true),
    ] {
        let key = generate_key().expect("a key");
        let expiry = Duration::from_secs(HOUR.unsigned_abs());
        let issued = root.issue(&key, &founder.chain.subject, expiry, &before(issued_ago));
        let chain =
            CertificateChain::parse(issued.expect("issued").as_bytes()).expect("a certificate");
        let roots = certificates(founder.root_pem.as_bytes()).expect("a root");
        let credentials =
            Credentials::new(&chain.certificates, &key.into(), &roots).expect("credentials");
        let client = credentials.client_config().expect("a configuration");
        let member = credentials.member_config().expect("a configuration");
        let server = credentials.remote_config().expect("a configuration");
        let found = (talks(client, server.clone()).await, talks(member, server).await);
        assert_eq!(found, (as_client, as_member), "issued {issued_ago} s ago, for an hour");
    }
}

/// Returns whether a client accepts a server as a manager.
pub(super) async fn talks(client: Arc<ClientConfig>, server: Arc<ServerConfig>) -> bool {
    let (here, there) = tokio::io::duplex(1 << 16);
    let name = ServerName::try_from("swarm-manager").expect("a name");
    let (connected, _) = tokio::join!(
        TlsConnector::from(client).connect(name, here),
        TlsAcceptor::from(server).accept(there)
    );
    connected.is_ok()
}
