//! Tests of signing requests and of the certificates issued for them.

use actors_security::ca::{
    Signer,
    traits::{Error as SignError, SigningRequest},
};
use bytes::Bytes;
use protocol::wire::RootCa;
use rcgen::{PKCS_ED25519, PublicKeyData};

use super::{
    super::{
        RootSigner,
        csr::{CsrError, requested_key, signing_request},
        key_file::plain_pem,
    },
    *,
};

pub(super) fn root_of(identity: &Identity) -> RootCa {
    RootCa {
        ca_cert: identity.root_pem.clone().into(),
        ca_key: identity.root_key_pem.clone().expect("it founds").into(),
        ..Default::default()
    }
}

pub(super) fn subject(node_id: &str, role: NodeRole) -> Subject {
    Subject { node_id: node_id.into(), role, cluster_id: "cluster1".into() }
}

pub(super) fn sign(
    root: &RootCa,
    csr: &[u8],
    subject: &Subject,
    now: Timestamp,
) -> Result<Bytes, SignError> {
    let expiry = Duration::from_secs(90 * 24 * 3600);
    RootSigner::default().sign(&SigningRequest { root, csr, subject, expiry, now })
}

#[test]
fn keys_are_taken_that_the_table_names() {
    let own = generate_key().expect("a key");
    let own = signing_request(&own).expect("a request");
    let ed25519 = KeyPair::generate_for(&PKCS_ED25519).expect("a key");
    let ed25519 = signing_request(&ed25519).expect("a request");
    let rows: [(&str, &[u8], Option<CsrError>); 9] = [
        ("P-256", own.as_bytes(), None),
        ("P-384, with a subject and names", include_bytes!("p384.csr"), None),
        ("RSA 2048", include_bytes!("rsa2048.csr"), None),
        ("RSA 1024", include_bytes!("rsa1024.csr"), Some(CsrError::Kind)),
        ("SHA-1", include_bytes!("sha1.csr"), Some(CsrError::Kind)),
        ("P-521, which ring does not have", include_bytes!("p521.csr"), Some(CsrError::Kind)),
        ("Ed25519", ed25519.as_bytes(), Some(CsrError::Kind)),
        ("no PEM", b"request", Some(CsrError::Malformed)),
        ("nothing", b"", Some(CsrError::Malformed)),
    ];
    for (what, csr, expected) in rows {
        assert_eq!(requested_key(csr).err(), expected, "{what}");
    }
    let block = pem::parse(&own).expect("PEM");
    let other_tag = plain_pem("CERTIFICATE", block.contents());
    assert_eq!(requested_key(other_tag.as_bytes()).err(), Some(CsrError::Malformed));
    let mut trailing = block.contents().to_vec();
    trailing.push(0);
    let trailing = plain_pem("CERTIFICATE REQUEST", &trailing);
    assert_eq!(requested_key(trailing.as_bytes()).err(), Some(CsrError::Malformed));
}

proptest! {
    #[test]
    fn no_request_panics(bytes: Vec<u8>, at: prop::sample::Index, with: u8) {
        let requests: [&[u8]; 2] = [include_bytes!("p384.csr"), include_bytes!("rsa2048.csr")];
        for request in requests {
            let key = requested_key(request).expect("sound").subject_public_key_info();
            let mut text = request.to_vec();
            text[at.index(request.len())] = with;
            let mut der = pem::parse(request).expect("PEM").into_contents();
            let at = at.index(der.len());
            der[at] = with;
            let changed = plain_pem("CERTIFICATE REQUEST", &der);
            let cut = plain_pem("CERTIFICATE REQUEST", &der[..at]);
            for damaged in [&text[..], changed.as_bytes(), cut.as_bytes()] {
                // A damaged request is accepted only if it still contains the signed key.
                if let Ok(other) = requested_key(damaged) {
                    prop_assert_eq!(other.subject_public_key_info(), key.clone());
                }
            }
        }
        let wrapped = plain_pem("CERTIFICATE REQUEST", &bytes);
        prop_assert!(requested_key(&bytes).is_err());
        prop_assert!(requested_key(wrapped.as_bytes()).is_err());
    }
}

#[test]
fn request_with_a_wrong_signature_is_refused() {
    let own = signing_request(&generate_key().expect("a key")).expect("a request");
    let mut der = pem::parse(own).expect("PEM").into_contents();
    // The signature is at the end of the request.
    *der.last_mut().expect("it is not empty") ^= 1;
    let forged = plain_pem("CERTIFICATE REQUEST", &der);
    assert_eq!(requested_key(forged.as_bytes()).err(), Some(CsrError::Signature));
}

#[test]
fn certificate_names_come_from_the_cluster_and_not_from_the_request() {
    let world = World::new();
    let root = root_of(&world.open().expect("opened"));
    let csr = include_bytes!("p384.csr");
    let subject = subject("node7", NodeRole::Worker);
    let pem = sign(&root, csr, &subject, NOW).expect("signed");
    let chain = CertificateChain::parse(&pem).expect("a certificate");
    assert_eq!(chain.subject, subject);
    assert_eq!(chain.public_key, requested_key(csr).expect("sound").subject_public_key_info());
    chain.verify(&root.ca_cert, &NOW).expect("the root vouches for it");
    let leaf = X509Certificate::from_der(&chain.certificates[0]).expect("DER").1;
    let names = leaf.subject_alternative_name().expect("valid").expect("there");
    let names: Vec<_> = names.value.general_names.iter().map(ToString::to_string).collect();
    assert_eq!(names, ["DNSName(swarm-worker)", "DNSName(node7)"], "not what the request says");
}

/// Roots of clusters that Docker created, and roots that an operator provided. Each file contains the key as
/// Go or OpenSSL writes it, and the root certificate.
#[test]
fn root_keys_of_every_form_sign() {
    let csr = signing_request(&generate_key().expect("a key")).expect("a request");
    for (form, pem) in [
        ("SEC 1", include_str!("roots/sec1-p256.pem")),
        ("SEC 1 after its curve", include_str!("roots/sec1-p384.pem")),
        ("PKCS#1", include_str!("roots/pkcs1-rsa.pem")),
        ("PKCS#8", include_str!("roots/pkcs8-rsa.pem")),
    ] {
        let certificate = pem.find("-----BEGIN CERTIFICATE").expect("a certificate");
        let (key, certificate) = pem.split_at(certificate);
        let root = RootCa { ca_cert: certificate.into(), ca_key: key.into(), ..RootCa::default() };
        let subject = subject("node7", NodeRole::Worker);
        let issued = sign(&root, csr.as_bytes(), &subject, NOW).expect(form);
        let chain = CertificateChain::parse(&issued).expect("a certificate");
        chain.verify(certificate.as_bytes(), &NOW).expect(form);
    }
}

#[test]
fn who_cannot_sign_says_whose_fault_it_is() {
    let world = World::new();
    let root = root_of(&world.open().expect("opened"));
    let csr = signing_request(&generate_key().expect("a key")).expect("a request");
    let node = subject("n", NodeRole::Worker);
    let keyless = RootCa { ca_key: Bytes::new(), ..root.clone() };
    let broken = RootCa { ca_key: "key".into(), ..root.clone() };
    for root in [&keyless, &broken] {
        let signed = sign(root, csr.as_bytes(), &node, NOW);
        assert!(matches!(signed, Err(SignError::Unavailable(_))), "{signed:?}");
    }
    let signed = sign(&root, b"request", &node, NOW);
    assert!(matches!(signed, Err(SignError::Rejected(_))), "{signed:?}");
}
