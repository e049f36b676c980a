//! Certificate signing requests: creates those of this node, and verifies those that the authority signs.

use rcgen::{CertificateParams, DistinguishedName, KeyPair, SubjectPublicKeyInfo};
use x509_parser::{
    certification_request::X509CertificationRequest,
    error::X509Error,
    oid_registry::{
        OID_PKCS1_SHA256WITHRSA, OID_PKCS1_SHA384WITHRSA, OID_PKCS1_SHA512WITHRSA,
        OID_SIG_ECDSA_WITH_SHA256, OID_SIG_ECDSA_WITH_SHA384, Oid,
    },
    prelude::FromDer,
    public_key::PublicKey,
};

use super::{authority::Error, key_file::plain_pem};

const TAG: &str = "CERTIFICATE REQUEST";

const RSA_BITS_MIN: usize = 2048;

/// The accepted signature algorithms.
const SIGNATURES: [Oid<'static>; 5] = [
    OID_PKCS1_SHA256WITHRSA,
    OID_PKCS1_SHA384WITHRSA,
    OID_PKCS1_SHA512WITHRSA,
    OID_SIG_ECDSA_WITH_SHA256,
    OID_SIG_ECDSA_WITH_SHA384,
];

/// Why a request cannot be signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CsrError {
    /// It is not a signing request.
    #[error("it is not a PEM-encoded certificate signing request")]
    Malformed,
    /// The sender may not have the private key.
    #[error("signature does not match the public key")]
    Signature,
    /// The kind of the key or of its signature is not accepted.
    #[error(
        "its key or signature is not taken: RSA of 2048 to 8192 bits with SHA-2, or ECDSA on P-256 or \
         P-384 with SHA-256 or SHA-384"
    )]
    Kind,
}

/// Returns a signing request that contains only the public key. The cluster decides the names in the
/// certificate.
pub(super) fn signing_request(key: &KeyPair) -> Result<String, Error> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    let request = params.serialize_request(key).map_err(Error::Issue)?;
    Ok(plain_pem(TAG, request.der()))
}

/// Returns the public key of a signing request. The signature must prove that the sender has the private key.
/// All other contents of the request are ignored.
pub(super) fn requested_key(bytes: &[u8]) -> Result<SubjectPublicKeyInfo, CsrError> {
    let block = pem::parse(bytes).map_err(|_| CsrError::Malformed)?;
    if block.tag() != TAG {
        return Err(CsrError::Malformed);
    }
    let request = match X509CertificationRequest::from_der(block.contents()) {
        Ok(([], request)) => request,
        Ok(_) | Err(_) => return Err(CsrError::Malformed),
    };
    let key = &request.certification_request_info.subject_pki;
    let is_large_enough = match key.parsed() {
        Ok(PublicKey::RSA(key)) => key.key_size() >= RSA_BITS_MIN,
        Ok(PublicKey::EC(_)) => true,
        Ok(_) | Err(_) => false,
    };
    if !is_large_enough || !SIGNATURES.contains(&request.signature_algorithm.algorithm) {
        return Err(CsrError::Kind);
    }
    request.verify_signature().map_err(|error| {
        let is_unknown = error == X509Error::SignatureUnsupportedAlgorithm;
        if is_unknown { CsrError::Kind } else { CsrError::Signature }
    })?;
    SubjectPublicKeyInfo::from_der(key.raw).map_err(|_| CsrError::Kind)
}
