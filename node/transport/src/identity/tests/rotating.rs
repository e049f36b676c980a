//! Roots that operators provide, their cross-signed certificates, and which clients a manager accepts.

use actors_runtime::environment::Clock;
use actors_security::ca::{
    Signer,
    logic::{NODE_EXPIRY_DEFAULT, Subject},
    traits::{RootMaker, RootPair, SigningRequest},
};
use futures_util::FutureExt;
use node_os::clock::SystemClock;
use proptest::prelude::*;
use protocol::wire::{NodeRole, RootCa};

use crate::identity::{
    CertificateChain, RootSigner, authority::generate_key, csr::signing_request,
};

/// Each has a certificate and its key, in the forms that OpenSSL and SwarmKit write.
const FILES: [&str; 4] = [
    include_str!("roots/pkcs1-rsa.pem"),
    include_str!("roots/pkcs8-rsa.pem"),
    include_str!("roots/sec1-p256.pem"),
    include_str!("roots/sec1-p384.pem"),
];

fn pair(file: &str) -> RootPair {
    let (certificates, keys): (Vec<_>, Vec<_>) =
        pem::parse_many(file).unwrap().into_iter().partition(|it| it.tag() == "CERTIFICATE");
    RootPair {
        certificate: pem::encode_many(&certificates).into(),
        key: pem::encode_many(&keys).into(),
    }
}

fn issued(root: &RootPair) -> Vec<u8> {
    let root = RootCa {
        ca_cert: root.certificate.clone(),
        ca_key: root.key.clone(),
        ..Default::default()
    };
    let subject = Subject { node_id: "n".into(), role: NodeRole::Manager, cluster_id: "c".into() };
    let csr = signing_request(&generate_key().unwrap()).unwrap();
    let request = SigningRequest {
        root: &root,
        csr: csr.as_bytes(),
        subject: &subject,
        expiry: NODE_EXPIRY_DEFAULT,
        now: SystemClock.now(),
    };
    RootSigner::default().sign(&request).unwrap().into()
}

#[test]
fn certificate_verifies_against_all_earlier_roots_through_their_cross_signed_ones() {
    let (signer, now) = (RootSigner::default(), SystemClock.now());
    let given = FILES.map(|file| signer.check(&pair(file), &now).unwrap());
    // Generated roots all have the same name.
    for roots in [[(); 6].map(|()| signer.generate(&now).unwrap()).to_vec(), given.to_vec()] {
        let mut file = issued(&roots[0]);
        for pair in roots.windows(2) {
            assert!(
                CertificateChain::parse(&file).unwrap().verify(&pair[1].certificate, &now).is_err()
            );
            file.extend(
                signer.cross_sign(&pair[0], &pair[1], &[]).now_or_never().unwrap().unwrap(),
            );
        }
        for root in &roots {
            CertificateChain::parse(&file).unwrap().verify(&root.certificate, &now).unwrap();
        }
    }
}

#[test]
fn root_that_cannot_be_used_is_refused_with_the_reason() {
    let (signer, now) = (RootSigner::default(), SystemClock.now());
    let [one, other] = [(); 2].map(|()| signer.generate(&now).unwrap());
    let cross = signer.cross_sign(&one, &other, &[]).now_or_never().unwrap().unwrap();
    let saved = format!(
        "\u{feff}subject=x\r\n{}",
        String::from_utf8_lossy(&one.certificate).replace('\n', "\r\n")
    );
    assert_eq!(
        signer.check(&RootPair { certificate: saved.into(), ..one.clone() }, &now),
        Ok(one.clone())
    );
    for (certificate, key, expected) in [
        (b"no block".to_vec(), &one.key, "not valid PEM"),
        ([&one.certificate[..], &other.certificate].concat(), &one.key, "multiple certificates"),
        (issued(&one), &one.key, "may not sign"),
        (cross.to_vec(), &one.key, "not self-signed"),
        (one.certificate.to_vec(), &other.key, "does not belong"),
        (one.certificate.to_vec(), &one.certificate, "invalid CA key"),
    ] {
        let error = signer
            .check(&RootPair { certificate: certificate.into(), key: key.clone() }, &now)
            .unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn root_whose_name_cannot_be_encoded_is_refused() {
    let (signer, root) = (RootSigner::default(), pair(FILES[2]));
    let mut der = pem::parse(&root.certificate).unwrap().into_contents();
    let common_name = der.windows(5).rposition(|bytes| bytes == [6, 3, 85, 4, 3]).unwrap();
    der[common_name + 2] = 120;
    let certificate = pem::encode(&pem::Pem::new("CERTIFICATE", der)).into();
    let damaged = RootPair { certificate, ..root.clone() };
    for (new, old) in [(&damaged, &root), (&root, &damaged)] {
        assert!(signer.cross_sign(new, old, &[]).now_or_never().unwrap().is_err());
    }
}

proptest! {
    #[test]
    fn no_damaged_root_panics(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let (signer, root) = (RootSigner::default(), pair(FILES[2]));
        let mut der = pem::parse(&root.certificate).unwrap().into_contents();
        let at = at.index(der.len());
        der[at] = byte;
        crate::identity::operator_key(&der.clone().into());
        let damaged = RootPair { certificate: pem::encode(&pem::Pem::new("CERTIFICATE", der)).into(), ..root.clone() };
        signer.describe(&damaged.certificate);
        signer.check(&damaged, &SystemClock.now()).ok();
        signer.cross_sign(&damaged, &root, &[]).now_or_never();
        signer.cross_sign(&root, &damaged, &[]).now_or_never();
    }
}
