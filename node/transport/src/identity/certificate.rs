//! Reads node certificates and verifies them against trusted roots.

use std::{sync::Arc, time::Duration};

use actors_security::ca::logic::{Subject, Validity, is_early, role_of};
use prost_types::Timestamp;
use protocol::{
    operator,
    pem_file::{PemError, PemFile},
    token::RootDigest,
    wire,
};
use ring::digest;
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, UnixTime},
    server::WebPkiClientVerifier,
};
use x509_parser::{
    certificate::X509Certificate,
    oid_registry::{
        OID_X509_COMMON_NAME, OID_X509_ORGANIZATION_NAME, OID_X509_ORGANIZATIONAL_UNIT, Oid,
    },
    prelude::FromDer,
    x509::X509Name,
};

use super::key_file::plain_pem;

const NO_NODE: &str = "node id (CN)";
const NO_ROLE: &str = "role (OU)";
const NO_CLUSTER: &str = "cluster id (O)";

/// A parsed node certificate with its intermediates.
#[derive(Clone, Debug)]
pub struct CertificateChain {
    /// The certificates, the node's own first; never empty.
    pub certificates: Vec<CertificateDer<'static>>,
    /// The node, role and cluster that it names.
    pub subject: Subject,
    /// The validity period.
    pub window: Validity,
    /// The public key it certifies, as a DER `SubjectPublicKeyInfo`.
    pub public_key: Vec<u8>,
}

/// Why a certificate cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum InvalidCertificate {
    /// The file holds no certificate, or a damaged one.
    #[error("no valid certificate found")]
    Malformed,
    /// A part of the file is not valid PEM.
    #[error("no valid certificate found: the file {0}")]
    Unreadable(PemError),
    /// It is not the certificate of a node.
    #[error("its subject has no {0}")]
    Subject(&'static str),
    /// It is not valid yet.
    #[error("it is not valid yet: check the clocks of this machine and of the managers")]
    Early,
    /// It does not verify against a trusted root.
    #[error("certificate not signed by a trusted root")]
    Untrusted(#[source] rustls::Error),
}

impl CertificateChain {
    /// Reads the PEM of a certificate file.
    pub fn parse(bytes: &[u8]) -> Result<Self, InvalidCertificate> {
        Self::of(certificates(bytes)?)
    }

    /// Reads the certificates from a TLS handshake, the node's own first.
    pub fn of(certificates: Vec<CertificateDer<'static>>) -> Result<Self, InvalidCertificate> {
        let leaf = parse_der(certificates.first().ok_or(InvalidCertificate::Malformed)?)?;
        let name = leaf.subject();
        let subject = Subject {
            node_id: only(name, &OID_X509_COMMON_NAME, NO_NODE)?.into(),
            role: role_of(only(name, &OID_X509_ORGANIZATIONAL_UNIT, NO_ROLE)?)
                .ok_or(InvalidCertificate::Subject(NO_ROLE))?,
            cluster_id: only(name, &OID_X509_ORGANIZATION_NAME, NO_CLUSTER)?.into(),
        };
        let window = window(&leaf);
        let public_key = leaf.public_key().raw.to_vec();
        Ok(Self { certificates, subject, window, public_key })
    }

    /// Returns the content of its file.
    pub fn pem(&self) -> String {
        self.certificates.iter().map(|one| plain_pem("CERTIFICATE", one)).collect()
    }

    /// Verifies the certificate against a bundle of roots.
    ///
    /// An expired certificate and one that is not valid yet are accepted: a node whose machine was off, or
    /// whose clock was wrong, has no other way to start and renew it.
    pub fn verify(&self, root_pem: &[u8], now: &Timestamp) -> Result<(), InvalidCertificate> {
        let mut roots = RootCertStore::empty();
        for root in certificates(root_pem)? {
            roots.add(root).map_err(InvalidCertificate::Untrusted)?;
        }
        let verifier = WebPkiClientVerifier::builder_with_provider(
            Arc::new(roots),
            Arc::new(node_os::crypto::provider()),
        )
        .build()
        .map_err(|_| InvalidCertificate::Malformed)?;
        let (leaf, rest) = self.certificates.split_first().ok_or(InvalidCertificate::Malformed)?;
        let now = u64::try_from(now.seconds).unwrap_or(0);
        let moment =
            nearest_valid(leaf, rest, UnixTime::since_unix_epoch(Duration::from_secs(now)));
        verifier.verify_client_cert(leaf, rest, moment).map_err(InvalidCertificate::Untrusted)?;
        Ok(())
    }

    /// Also rejects a certificate that is not valid yet. Such a new certificate must not replace a valid one,
    /// and is of no use to a node that has none.
    pub fn verify_issued(
        &self,
        root_pem: &[u8],
        now: &Timestamp,
    ) -> Result<(), InvalidCertificate> {
        self.verify(root_pem, now)?;
        if is_early(self.window, now) { Err(InvalidCertificate::Early) } else { Ok(()) }
    }
}

/// Returns the time nearest to `now` at which a certificate is valid and its intermediates are not too early.
/// Verification at this time ignores the validity period.
pub(super) fn nearest_valid(
    leaf: &CertificateDer<'_>,
    rest: &[CertificateDer<'_>],
    now: UnixTime,
) -> UnixTime {
    let window_of = |der| parse_der(der).ok().map(|certificate| window(&certificate));
    let Some(Validity { not_before_seconds, not_after_seconds }) = window_of(leaf) else {
        return now;
    };
    let later = rest.iter().filter_map(window_of).map(|window| window.not_before_seconds);
    let begins = later.fold(not_before_seconds, i64::max);
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let nearest = u64::try_from(now.min(not_after_seconds).max(begins)).unwrap_or(0);
    UnixTime::since_unix_epoch(Duration::from_secs(nearest))
}

pub(super) fn window(certificate: &X509Certificate<'_>) -> Validity {
    let validity = certificate.validity();
    Validity {
        not_before_seconds: validity.not_before.timestamp(),
        not_after_seconds: validity.not_after.timestamp(),
    }
}

/// Returns the digest of a root bundle over its bytes as stored.
pub fn root_digest(root_pem: &[u8]) -> RootDigest {
    let digest = digest::digest(&digest::SHA256, root_pem);
    RootDigest(digest.as_ref().try_into().expect("SHA-256 has 32 bytes"))
}

/// Returns when the first certificate of a PEM file expires; `None` if it cannot be read.
pub fn certificate_expiry(bytes: &[u8]) -> Option<Timestamp> {
    let certificates = certificates(bytes).ok()?;
    let leaf = parse_der(certificates.first()?).ok()?;
    Some(Timestamp { seconds: leaf.validity().not_after.timestamp(), nanos: 0 })
}

/// Returns what a node reports about its certificate: the trusted roots, and the subject and public key of
/// the issuer. If neither the chain nor the roots contain the issuer, its fields are empty.
pub(super) fn tls_info(
    chain: &[CertificateDer<'_>],
    roots: &[CertificateDer<'_>],
) -> wire::NodeTlsInfo {
    let trust_root: String = roots.iter().map(|root| plain_pem("CERTIFICATE", root)).collect();
    let (issuer_subject, issuer_key) = issuer(chain, roots).unwrap_or_default();
    wire::NodeTlsInfo {
        trust_root: trust_root.into(),
        cert_issuer_subject: issuer_subject.into(),
        cert_issuer_public_key: issuer_key.into(),
    }
}

/// Returns the subject and public key of the issuer of the first certificate. The signature identifies it,
/// because successive roots have the same name.
fn issuer(
    chain: &[CertificateDer<'_>],
    roots: &[CertificateDer<'_>],
) -> Option<(Vec<u8>, Vec<u8>)> {
    let (leaf, rest) = chain.split_first()?;
    let leaf = parse_der(leaf).ok()?;
    rest.iter().chain(roots).find_map(|candidate| {
        let candidate = parse_der(candidate).ok()?;
        leaf.verify_signature(Some(candidate.public_key())).ok()?;
        Some((candidate.subject().as_raw().to_vec(), candidate.public_key().raw.to_vec()))
    })
}

/// Returns the public key that a certificate certifies, as a DER `SubjectPublicKeyInfo`.
pub(super) fn public_key(der: &CertificateDer<'_>) -> Result<Vec<u8>, InvalidCertificate> {
    Ok(parse_der(der)?.public_key().raw.to_vec())
}

/// Returns the name and the public key in the certificate of an operator; `None` for any other. No certificate
/// is both an operator's and a node's, because each has exactly one organizational unit.
pub fn operator_key(der: &CertificateDer<'_>) -> Option<(String, Vec<u8>)> {
    let certificate = parse_der(der).ok()?;
    let subject = certificate.subject();
    only(subject, &OID_X509_ORGANIZATIONAL_UNIT, NO_ROLE)
        .ok()
        .filter(|it| *it == operator::UNIT)?;
    let name = only(subject, &OID_X509_COMMON_NAME, NO_NODE).ok()?;
    Some((name.to_owned(), certificate.public_key().raw.to_vec()))
}

/// Returns every certificate of a PEM file, in order; an empty file is an error.
pub fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, InvalidCertificate> {
    let file = PemFile::read(bytes).map_err(InvalidCertificate::Unreadable)?;
    // Files of certificates are given to anyone who asks.
    if file.private_key().is_ok() {
        return Err(InvalidCertificate::Malformed);
    }

    let all = file.certificates().or(Err(InvalidCertificate::Malformed))?;
    Ok(all.into_iter().map(CertificateDer::from).collect())
}

pub(super) fn parse_der<'a>(
    der: &'a CertificateDer<'_>,
) -> Result<X509Certificate<'a>, InvalidCertificate> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        Ok(_) | Err(_) => Err(InvalidCertificate::Malformed),
    }
}

/// Returns the value of an attribute that must occur exactly once in a name.
fn only<'a>(
    name: &'a X509Name<'_>,
    kind: &Oid<'_>,
    missing: &'static str,
) -> Result<&'a str, InvalidCertificate> {
    let mut values = name.iter_attributes().filter(|value| value.attr_type() == kind);
    match (values.next().map(|value| value.as_str()), values.next()) {
        (Some(Ok(value)), None) if !value.is_empty() => Ok(value),
        _ => Err(InvalidCertificate::Subject(missing)),
    }
}
