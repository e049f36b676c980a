//! Signs certificates: with a root's private key from the cluster object, or through its external authorities.

use std::{collections::BTreeSet, sync::Arc};

use actors_security::ca::{
    Signer,
    logic::{NODE_EXPIRY_MIN, Subject, has_expired, is_early},
    traits::{CertificateInfo, Error, RootMaker, RootPair, SigningRequest},
};
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use node_os::error_chain::error_chain;
use prost_types::Timestamp;
use protocol::wire::NodeRole;
use rcgen::PublicKeyData;
use rustls::pki_types::CertificateDer;

use super::{
    CertificateChain, Credentials,
    authority::{Authority, generate_key},
    certificate::{certificates, parse_der, root_digest, window},
    csr::requested_key,
    external_ca::{ExternalCas, cross_request, node_request},
    key_file::plain_pem,
};

/// Signs with the root that is part of each request.
#[derive(Clone, Default)]
pub struct RootSigner {
    /// The client certificate for external authorities.
    credentials: Option<Arc<Credentials>>,
    /// The last root that has signed. Reading its key takes longer than a signature.
    last_root: Arc<ArcSwapOption<(RootPair, Authority)>>,
}

impl RootSigner {
    /// A signer that presents the certificate of this node to external authorities.
    pub fn new(credentials: Arc<Credentials>) -> Self {
        Self { credentials: Some(credentials), ..Self::default() }
    }

    fn read_root(&self, pair: RootPair) -> Result<Arc<(RootPair, Authority)>, String> {
        let is_same = |it: &RootPair| it.certificate == pair.certificate && it.key == pair.key;
        if let Some(last) = self.last_root.load_full().filter(|last| is_same(&last.0)) {
            return Ok(last);
        }
        let read = Arc::new((pair.clone(), authority(&pair.certificate, &pair.key)?));
        self.last_root.store(Some(read.clone()));
        Ok(read)
    }

    fn external(&self, root: &[u8], urls: &[String]) -> Result<ExternalCas, String> {
        ExternalCas::new(root, urls, self.credentials.as_ref())
    }
}

fn error_text(error: impl std::error::Error) -> String {
    error_chain(&error)
}

fn authority(certificate: &[u8], key: &[u8]) -> Result<Authority, String> {
    let text = |pem| str::from_utf8(pem).map_err(error_text);
    Authority::read(text(certificate)?.to_owned(), text(key)?).map_err(error_text)
}

fn first_certificate(pem: &[u8]) -> Result<CertificateDer<'static>, String> {
    certificates(pem).map(|mut all| all.swap_remove(0)).map_err(error_text)
}

impl Signer for RootSigner {
    fn sign(&self, request: &SigningRequest<'_>) -> Result<Bytes, Error> {
        let SigningRequest { root, csr, subject, expiry, now } = request;
        if root.ca_key.is_empty() {
            let text = "the cluster has neither the key of its root nor an external CA for it";
            return Err(Error::Unavailable(text.to_owned()));
        }
        let key = requested_key(csr).map_err(|error| Error::Rejected(error.to_string()))?;
        let pair = RootPair { certificate: root.ca_cert.clone(), key: root.ca_key.clone() };
        let (_, authority) = &*self.read_root(pair).map_err(Error::Unavailable)?;
        let issued = authority.issue(&key, subject, *expiry, now);
        issued.map(Bytes::from).map_err(|error| Error::Rejected(error.to_string()))
    }

    fn sign_externally(
        &self,
        request: &SigningRequest<'_>,
        urls: &[String],
    ) -> BoxFuture<'static, Result<Bytes, Error>> {
        let (root, subject, now) =
            (request.root.ca_cert.clone(), request.subject.clone(), request.now);
        let (key, body) = (requested_key(request.csr), node_request(request.csr, &subject));
        let external = self.external(&root, urls);
        async move {
            let key = key.map_err(|error| Error::Rejected(error.to_string()))?;
            let accept = move |leaf| node_certificate(leaf, &subject, &key, &root, &now);
            let external = external.map_err(Error::Unavailable)?;
            external.sign(&body, accept).await
        }
        .boxed()
    }

    fn describe(&self, pem: &[u8]) -> Option<CertificateInfo> {
        let der = first_certificate(pem).ok()?;
        let certificate = parse_der(&der).ok()?;
        Some(CertificateInfo {
            pem: plain_pem("CERTIFICATE", &der).into(),
            subject: Bytes::copy_from_slice(certificate.subject().as_raw()),
            public_key: Bytes::copy_from_slice(certificate.public_key().raw),
            window: window(&certificate),
            digest: root_digest(pem),
        })
    }
}

/// Checks the certificate that an external authority has issued for a node.
fn node_certificate(
    leaf: CertificateDer<'static>,
    subject: &Subject,
    key: &impl PublicKeyData,
    root: &[u8],
    now: &Timestamp,
) -> Result<Bytes, String> {
    let issued = CertificateChain::of(vec![leaf]).map_err(error_text)?;
    if issued.subject != *subject || issued.public_key != key.subject_public_key_info() {
        return Err("it has another subject or key than the request".to_owned());
    }
    let parsed = parse_der(&issued.certificates[0]).map_err(error_text)?;
    let usage = parsed.extended_key_usage().ok().flatten().map(|usage| usage.value);
    if parsed.is_ca() || !usage.is_some_and(|usage| usage.server_auth && usage.client_auth) {
        return Err(
            "the default profile needs the usages \"server auth\" and \"client auth\", and \
                    must not make a CA"
                .to_owned(),
        );
    }
    issued.verify(root, now).map_err(error_text)?;
    Ok(issued.pem().into())
}

/// Checks a cross-signed certificate of `new` by `old`.
fn cross_signed(signed: &CertificateDer<'_>, new: &[u8], old: &[u8]) -> Result<Bytes, String> {
    let (new, old) = (first_certificate(new)?, first_certificate(old)?);
    let [cross, new, old] = [signed, &new, &old].map(parse_der);
    let (cross, new, old) =
        (cross.map_err(error_text)?, new.map_err(error_text)?, old.map_err(error_text)?);
    if !cross.is_ca() {
        return Err("it is not a CA certificate: the profile CA needs a ca_constraint".to_owned());
    }
    if cross.subject().as_raw() != new.subject().as_raw() || cross.public_key() != new.public_key()
    {
        return Err("it does not have exactly the subject and the key of the new root".to_owned());
    }
    let is_by_old = cross.issuer().as_raw() == old.subject().as_raw()
        && cross.verify_signature(Some(old.public_key())).is_ok();
    if !is_by_old {
        return Err("the current root has not signed it".to_owned());
    }
    Ok(plain_pem("CERTIFICATE", signed).into())
}

impl RootMaker for RootSigner {
    fn generate(&self, now: &Timestamp) -> Result<RootPair, String> {
        let root =
            Authority::establish(generate_key().map_err(error_text)?, now).map_err(error_text)?;
        Ok(RootPair { key: root.key_pem().into(), certificate: root.certificate_pem.into() })
    }

    fn check(&self, given: &RootPair, now: &Timestamp) -> Result<RootPair, String> {
        let invalid = |flaw: &str| format!("invalid CA certificate: {flaw}");
        let all = certificates(&given.certificate)
            .map_err(|error| invalid(&format!("it is not valid PEM: {error}")))?;
        let [der] = &all[..] else {
            return Err("the desired CA certificate cannot contain multiple certificates".into());
        };
        let root = parse_der(der).map_err(|error| invalid(&error_text(error)))?;
        let usage = root.key_usage().ok().flatten();
        if !root.is_ca() || usage.is_some_and(|usage| !usage.value.key_cert_sign()) {
            return Err(invalid("it may not sign certificates"));
        }
        if root.issuer() != root.subject() || root.verify_signature(None).is_err() {
            return Err(invalid("it is not self-signed with RSA, P-256 or P-384"));
        }
        let mut kinds = BTreeSet::new();
        if !root.subject().iter_attributes().all(|part| kinds.insert(part.attr_type().as_bytes())) {
            return Err(invalid(
                "a subject with an attribute twice, such as DC or OU, is not supported",
            ));
        }
        if is_early(window(&root), now) || has_expired(window(&root), now) {
            return Err(invalid("it is not valid now"));
        }
        let certificate = Bytes::from(plain_pem("CERTIFICATE", der));
        if given.key.trim_ascii().is_empty() {
            return Ok(RootPair { certificate, key: Bytes::new() });
        }
        let unusable =
            |reason| format!("invalid CA key, which must be PEM without a passphrase: {reason}");
        let authority = authority(&certificate, &given.key).map_err(unusable)?;
        verify_issuance(&authority, now)
            .map_err(|reason| invalid(&format!("it cannot issue: {reason}")))?;
        Ok(RootPair { certificate, key: authority.key_pem().into() })
    }

    fn cross_sign(
        &self,
        new: &RootPair,
        old: &RootPair,
        urls: &[String],
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        let (new, old, external) =
            (new.clone(), old.clone(), self.external(&old.certificate, urls));
        async move {
            let der = first_certificate(&new.certificate)?;
            let root = parse_der(&der).map_err(error_text)?;
            let accept = |signed| cross_signed(&signed, &new.certificate, &old.certificate);
            if old.key.is_empty() {
                let own = authority(&new.certificate, &new.key)?;
                let body = cross_request(&own.cross_signing_request(&root).map_err(error_text)?);
                return external?.sign(&body, accept).await.map_err(error_text);
            }
            let signed =
                authority(&old.certificate, &old.key)?.cross_sign(&root).map_err(error_text)?;
            accept(first_certificate(signed.as_bytes())?)
        }
        .boxed()
    }

    fn probe(&self, root: &[u8], urls: &[String]) -> BoxFuture<'static, Result<(), String>> {
        let external = self.external(root, urls);
        async move { external?.probe().await }.boxed()
    }
}

/// Issues a certificate and verifies it, which finds constraints and names that rule out those of nodes.
fn verify_issuance(authority: &Authority, now: &Timestamp) -> Result<(), String> {
    let subject =
        Subject { node_id: "node".into(), role: NodeRole::Manager, cluster_id: "cluster".into() };
    let key = generate_key().map_err(error_text)?;
    let issued = authority.issue(&key, &subject, NODE_EXPIRY_MIN, now).map_err(error_text)?;
    let issued = CertificateChain::parse(issued.as_bytes()).map_err(error_text)?;
    issued.verify(authority.certificate_pem.as_bytes(), now).map_err(error_text)
}
