//! Keys and certificates: the local authority, signing requests, and the check of a chain.
//!
//! The local authority is a self-signed root that signs for the hosts of HTTP routes in place of an
//! ACME authority. It is not the cluster's CA. Times are seconds since the Unix epoch.

use std::ops::RangeInclusive;

use actors_manager::http::traits::{AcmeError, IssuedCertificate};
use actors_sessions::ingress::logic::http::PEM_BYTES_MAX;
use protocol::{pem_file::PemFile, swarm::HttpIssuer};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData,
};
use rustls::{
    client::verify_server_name,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
    server::ParsedCertificate,
    sign::CertifiedKey,
};
use time::{Duration, OffsetDateTime};
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use crate::transport::order_ended;

const ROOT_LIFETIME: Duration = Duration::days(20 * 365);
const HOST_LIFETIME: Duration = Duration::days(90);

/// The limit of X.509 for a common name.
const COMMON_NAME_CHARS_MAX: usize = 64;

/// Returns the names and validity of a new certificate. The validity begins an hour before `now`,
/// so that clients with a slow clock accept the certificate.
fn certificate_params(
    hosts: Vec<String>,
    common_name: String,
    now: i64,
    lifetime: Duration,
) -> Result<CertificateParams, rcgen::Error> {
    let now = OffsetDateTime::UNIX_EPOCH + Duration::seconds(now);

    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = now - Duration::HOUR;
    params.not_after = now + lifetime;
    Ok(params)
}

/// Creates the local authority, which can sign for hosts but not for further authorities.
pub(crate) fn create_root(now: i64) -> Result<HttpIssuer, rcgen::Error> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;

    let common_name = format!("swarm local HTTP authority {now}");
    let mut params = certificate_params(Vec::new(), common_name, now, ROOT_LIFETIME)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];

    let certificate = params.self_signed(&key)?;
    Ok(HttpIssuer { root: certificate.pem(), credentials: key.serialize_pem(), orders: Vec::new() })
}

/// Creates a key for a host, and a server certificate that the local authority signs.
pub(crate) fn sign(
    authority: &HttpIssuer,
    host: &str,
    now: i64,
) -> Result<IssuedCertificate, rcgen::Error> {
    let authority_key = KeyPair::from_pem(&authority.credentials)?;
    let issuer = Issuer::from_ca_cert_pem(&authority.root, authority_key)?;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;

    let common_name = host.chars().take(COMMON_NAME_CHARS_MAX).collect();
    let mut params = certificate_params(vec![host.to_owned()], common_name, now, HOST_LIFETIME)?;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;

    let certificate = params.signed_by(&key, &issuer)?;
    Ok(IssuedCertificate {
        pem: certificate.pem() + &key.serialize_pem(),
        validity: now..=params.not_after.unix_timestamp(),
    })
}

/// Returns the request for a certificate of `host`, in DER. `key` is the host's private key in PEM,
/// which signs the request.
pub(crate) fn signing_request(host: &str, key: &str) -> Result<Vec<u8>, rcgen::Error> {
    let mut params = CertificateParams::new([host.to_owned()])?;
    // The library's default subject has a common name that is not part of the order.
    params.distinguished_name = DistinguishedName::new();

    let request = params.serialize_request(&KeyPair::from_pem(key)?)?;
    Ok(request.der().to_vec())
}

/// Joins the host's private `key` and the `chain` that an authority has issued for the host into
/// one PEM text. A chain that proxies could not use is refused, so that a working certificate is
/// not replaced with it.
pub(crate) fn accept_chain(
    chain: &str,
    host: &str,
    key: &str,
) -> Result<IssuedCertificate, AcmeError> {
    let pem = PemFile::read(format!("{key}{chain}").as_bytes())
        .and_then(|file| file.chain_with_key())
        .map_err(|flaw| order_ended(&format!("the authority sent a chain that {flaw}")))?;

    match validity_for(&pem, host, key) {
        Some(validity) if pem.len() <= PEM_BYTES_MAX => Ok(IssuedCertificate { pem, validity }),
        _ => Err(order_ended(
            "the authority sent a chain that is too long, or not for this host and key",
        )),
    }
}

/// Returns the validity of a chain with its key, if it passes the checks of a proxy. The wildcard host `*.example.com`
/// is checked as `any.example.com`.
pub(crate) fn validity_of_secret(host: &str, pem: &str) -> Option<RangeInclusive<i64>> {
    let chain: Vec<_> =
        CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().ok()?;
    let leaf = chain.first()?.clone();
    let name = ServerName::try_from(host.replace('*', "any")).ok()?;
    verify_server_name(&ParsedCertificate::try_from(&leaf).ok()?, &name).ok()?;

    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).ok()?;
    CertifiedKey::from_der(chain, key, &node_os::crypto::provider()).ok()?;

    let (_, certificate) = parse_x509_certificate(&leaf).ok()?;
    let validity = certificate.validity();
    Some(validity.not_before.timestamp()..=validity.not_after.timestamp())
}

/// Returns the validity of the first certificate of a chain, if that certificate is for this host
/// and key.
fn validity_for(chain: &str, host: &str, key: &str) -> Option<RangeInclusive<i64>> {
    let der = CertificateDer::from_pem_slice(chain.as_bytes()).ok()?;
    let (_, certificate) = parse_x509_certificate(&der).ok()?;
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return None };
    let key = KeyPair::from_pem(key).ok()?;

    let is_for_host = names.value.general_names.contains(&GeneralName::DNSName(host));
    let is_for_key = certificate.public_key().raw == key.subject_public_key_info();
    if !is_for_host || !is_for_key {
        return None;
    }

    let validity = certificate.validity();
    Some(validity.not_before.timestamp()..=validity.not_after.timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_000_000;

    struct SignedHost {
        chain: String,
        key: String,
    }

    /// Has a new local authority sign for a host, and separates the chain from the host's private
    /// key.
    fn signed(host: &str) -> SignedHost {
        let authority = create_root(NOW).unwrap();
        let pem = sign(&authority, host, NOW).unwrap().pem;
        let (chain, key) = pem.split_at(pem.find("-----BEGIN PRIVATE").unwrap());
        SignedHost { chain: chain.to_owned(), key: key.to_owned() }
    }

    /// The early start lets a client with a slow clock accept a new certificate.
    #[test]
    fn local_certificate_is_valid_from_an_hour_ago() {
        let SignedHost { chain, key } = signed("a.test");

        let validity = accept_chain(&chain, "a.test", &key).unwrap().validity;

        assert_eq!(*validity.start(), NOW - Duration::HOUR.whole_seconds());
        assert_eq!(*validity.end(), NOW + HOST_LIFETIME.whole_seconds());
    }

    #[test]
    fn chain_for_another_host_or_key_is_refused() {
        let SignedHost { chain, key } = signed("a.test");
        // Each signing creates a new key, also for the same host.
        let other_key = signed("a.test").key;

        assert!(accept_chain(&chain, "b.test", &key).is_err());
        assert!(accept_chain(&chain, "a.test", &other_key).is_err());
        assert!(accept_chain("", "a.test", &key).is_err());
    }
}
