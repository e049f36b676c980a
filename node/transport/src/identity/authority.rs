//! The root of a cluster: its certificate and private key, and the certificates it issues.

use std::time::Duration;

use actors_security::ca::logic::{
    AUTHORITY_NAME, NODE_BACKDATE_SECONDS, Subject, Validity, host_names, node_window,
    organizational_unit, root_window,
};
use prost_types::Timestamp;
use protocol::pem_file::PemFile;
use protocol::random::os_random;
use rand::Rng;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, PublicKeyData,
    SanType, SerialNumber, SubjectPublicKeyInfo,
};
use ring::digest;
use time::OffsetDateTime;
use x509_parser::{
    asn1_rs::Tag, certificate::X509Certificate, extensions::ParsedExtension, x509::X509Name,
};

use super::{
    certificate::{InvalidCertificate, certificates, parse_der, public_key, window},
    key_file::{plain_pem, private_key_pem},
};

const SERIAL_BYTES: usize = 20;

/// A root certificate with its private key, which signs the certificates of all nodes.
pub struct Authority {
    /// The certificate in PEM. Digests are computed over these bytes.
    pub certificate_pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// Why a root could not be created, read or used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The root's private key cannot be read.
    #[error("the root's private key is not valid")]
    Key(#[source] rcgen::Error),
    /// The root certificate cannot be read.
    #[error("the root certificate is not valid")]
    Certificate(#[source] InvalidCertificate),
    /// The private key belongs to another certificate.
    #[error("the root's private key does not belong to the root certificate")]
    Mismatch,
    /// A certificate could not be created.
    #[error("a certificate could not be made")]
    Issue(#[source] rcgen::Error),
}

/// Returns a new private key: ECDSA on P-256.
pub(super) fn generate_key() -> Result<KeyPair, Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(Error::Issue)
}

impl Authority {
    /// Creates the root certificate for a key.
    pub fn establish(key: KeyPair, now: &Timestamp) -> Result<Self, Error> {
        let mut params = params(root_window(now), &key);
        // An external authority that cross-signs the root encodes its name in this way.
        let name = DnValue::PrintableString(AUTHORITY_NAME.try_into().map_err(Error::Issue)?);
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate_pem = params.self_signed(&key).map_err(Error::Issue)?;
        let certificate_pem = plain_pem("CERTIFICATE", certificate_pem.der());
        Ok(Self { certificate_pem, issuer: Issuer::new(params, key) })
    }

    /// Reads a root certificate and its key. Of a bundle, the first certificate is the issuer.
    pub fn read(certificate_pem: String, key_pem: &str) -> Result<Self, Error> {
        let bundle = certificates(certificate_pem.as_bytes()).map_err(Error::Certificate)?;
        let first = bundle.first().ok_or(Error::Certificate(InvalidCertificate::Malformed))?;
        let certified = public_key(first).map_err(Error::Certificate)?;
        let key = private_key(key_pem, &certified).map_err(Error::Key)?;
        if certified != key.subject_public_key_info() {
            return Err(Error::Mismatch);
        }
        let parsed = parse_der(first).map_err(Error::Certificate)?;
        if !can_encode(parsed.subject()) {
            return Err(Error::Certificate(InvalidCertificate::Malformed));
        }
        let issuer = Issuer::from_ca_cert_der(first, key).map_err(Error::Issue)?;
        Ok(Self { certificate_pem, issuer })
    }

    /// Returns the private key as PEM, the form kept in the cluster object.
    pub fn key_pem(&self) -> String {
        private_key_pem(self.issuer.key().serialized_der())
    }

    /// Issues a node certificate for a public key. It contains nothing else from the request.
    pub fn issue(
        &self,
        public_key: &impl PublicKeyData,
        subject: &Subject,
        expiry: Duration,
        now: &Timestamp,
    ) -> Result<String, Error> {
        let mut params = params(node_window(now, expiry), public_key);
        let name = &mut params.distinguished_name;
        name.push(DnType::OrganizationName, subject.cluster_id.as_str());
        name.push(DnType::OrganizationalUnitName, organizational_unit(subject.role));
        name.push(DnType::CommonName, subject.node_id.as_str());
        params.subject_alt_names = host_names(subject)
            .into_iter()
            .map(|name| Ok(SanType::DnsName(name.try_into()?)))
            .collect::<Result<_, _>>()
            .map_err(Error::Issue)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages =
            vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let issued = params.signed_by(public_key, &self.issuer).map_err(Error::Issue)?;
        Ok(plain_pem("CERTIFICATE", issued.der()))
    }

    /// Certifies the subject and the key of another root, so that its certificates verify against this one.
    pub(super) fn cross_sign(&self, root: &X509Certificate<'_>) -> Result<String, Error> {
        let key = SubjectPublicKeyInfo::from_der(root.public_key().raw).map_err(Error::Issue)?;
        let mut window = window(root);
        // As early as the certificates that it will issue, for machines whose clocks are behind.
        window.not_before_seconds -= NODE_BACKDATE_SECONDS;
        let mut params = params(window, &key);
        params.distinguished_name = distinguished_name(root.subject()).map_err(Error::Issue)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.use_authority_key_identifier_extension = true;
        for extension in root.extensions() {
            if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
                params.key_identifier_method = KeyIdMethod::PreSpecified(id.0.to_vec());
            }
        }
        let signed = params.signed_by(&key, &self.issuer).map_err(Error::Issue)?;
        Ok(plain_pem("CERTIFICATE", signed.der()))
    }

    /// Returns the request with which an external authority cross-signs this root, whose certificate is `root`.
    pub(super) fn cross_signing_request(
        &self,
        root: &X509Certificate<'_>,
    ) -> Result<String, Error> {
        let mut params = CertificateParams::default();
        params.distinguished_name = distinguished_name(root.subject()).map_err(Error::Issue)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let request = params.serialize_request(self.issuer.key()).map_err(Error::Issue)?;
        Ok(plain_pem("CERTIFICATE REQUEST", request.der()))
    }
}

/// rcgen panics on a name with an empty part, or with an object identifier that it cannot write.
fn can_encode(name: &X509Name<'_>) -> bool {
    let mut kinds = name
        .iter_attributes()
        .map(|part| Vec::from_iter(part.attr_type().iter().into_iter().flatten()));
    name.iter().all(|part| part.iter().next().is_some())
        && kinds.all(|kind| matches!(kind[..], [0..=2, 0..40, ..]))
}

/// Copies a name with the encodings of its parts: verifiers compare names byte by byte.
fn distinguished_name(name: &X509Name<'_>) -> Result<DistinguishedName, rcgen::Error> {
    let (mut copy, unusable) =
        (DistinguishedName::new(), || rcgen::Error::CouldNotParseCertificate);
    if !can_encode(name) {
        return Err(unusable());
    }
    for part in name.iter_attributes() {
        let text = part.as_str().map_err(|_| unusable())?;
        let value = match part.attr_value().tag() {
            Tag::PrintableString => DnValue::PrintableString(text.try_into()?),
            Tag::Ia5String => DnValue::Ia5String(text.try_into()?),
            _ => text.into(),
        };
        let kind = Vec::from_iter(part.attr_type().iter().ok_or_else(unusable)?);
        copy.push(DnType::from_oid(&kind), value);
    }
    Ok(copy)
}

/// Reads the private key that belongs to a public key: PKCS#8, and the other formats that SwarmKit and
/// OpenSSL write, SEC 1 for ECDSA and PKCS#1 for RSA. Like these tools, it detects the format from the
/// contents, not from the PEM label.
fn private_key(pem: &str, public_key: &[u8]) -> Result<KeyPair, rcgen::Error> {
    let file = PemFile::read(pem.as_bytes())
        .map_err(|flaw| rcgen::Error::PemError(format!("the file {flaw}")))?;
    let key = file.private_key().or(Err(rcgen::Error::CouldNotParseKeyPair))?;

    KeyPair::try_from(key).or_else(|error| {
        let wrapped = pkcs8(key, public_key).map_err(|_| error)?;
        KeyPair::try_from(&*wrapped)
    })
}

/// Wraps a SEC 1 or PKCS#1 key in PKCS#8, with the algorithm of the public key.
fn pkcs8(key: &[u8], public_key: &[u8]) -> yasna::ASN1Result<Vec<u8>> {
    let algorithm = yasna::parse_der(public_key, |reader| {
        reader.read_sequence(|reader| {
            let algorithm = reader.next().read_der()?;
            reader.next().read_der()?;
            Ok(algorithm)
        })
    })?;
    Ok(yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            writer.next().write_u8(0);
            writer.next().write_der(&algorithm);
            writer.next().write_bytes(key);
        });
    }))
}

/// Returns the parameters that root and node certificates have in common.
fn params(window: Validity, public_key: &impl PublicKeyData) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.not_before = moment(window.not_before_seconds);
    params.not_after = moment(window.not_after_seconds);
    params.serial_number = Some(serial());
    let identifier = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, public_key.der_bytes());
    params.key_identifier_method = KeyIdMethod::PreSpecified(identifier.as_ref().to_vec());
    params
}

/// Returns a random serial number that is positive and always 20 bytes long.
fn serial() -> SerialNumber {
    let mut bytes = [0; SERIAL_BYTES];
    os_random().fill_bytes(&mut bytes);
    bytes[0] = bytes[0] & 0x7f | 0x40;
    SerialNumber::from_slice(&bytes)
}

fn moment(seconds: i64) -> OffsetDateTime {
    OffsetDateTime::from_unix_timestamp(seconds).expect("a clock within ten thousand years")
}
