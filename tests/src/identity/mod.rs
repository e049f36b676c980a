//! Simulated certificates. They have the content of real ones, but no signature. As in production,
//! `actors::ca` decides who gets a certificate, what it contains and what it allows.

pub mod calls;
pub mod machine_runner;
pub mod node_operator;
pub(crate) mod roots;

use std::{sync::Arc, time::Duration};

use actors::{
    access::logic::PeerCertificate,
    ca::{
        Signer,
        logic::{
            NODE_EXPIRY_MIN, Subject, Validity, is_early, node_window, organizational_unit, role_of,
        },
        traits,
        traits::SigningRequest,
    },
};
use bytes::Bytes;
use prost_types::Timestamp;
use protocol::wire::NodeRole;

/// How long certificates are valid: as short as possible, so that a run has renewals.
pub const EXPIRY: Duration = NODE_EXPIRY_MIN;

/// The cluster ID in all certificates.
const CLUSTER: &str = "cluster1";

/// The content of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The node, the role and the cluster.
    pub subject: Subject,
    /// When it is valid.
    pub window: Validity,
    /// The key that it was issued for: what a signing request carries.
    pub key: String,
}

impl Identity {
    /// The certificate of a founder, which needs no request.
    pub fn founding(node_id: &str, now: &Timestamp) -> Self {
        let subject = Subject {
            node_id: node_id.into(),
            role: NodeRole::Manager,
            cluster_id: CLUSTER.into(),
        };
        Self { subject, window: node_window(now, EXPIRY), key: "founding".to_owned() }
    }

    /// Parses a certificate that the certificate authority has issued.
    pub fn read(certificate: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(certificate).ok()?;
        let fields: Vec<_> = text.lines().next()?.split(' ').collect();
        let [node_id, unit, cluster_id, from, until, key] = fields[..] else { return None };
        let subject = Subject {
            node_id: node_id.into(),
            role: role_of(unit)?,
            cluster_id: cluster_id.into(),
        };
        let window = Validity {
            not_before_seconds: from.parse().ok()?,
            not_after_seconds: until.parse().ok()?,
        };
        Some(Self { subject, window, key: key.to_owned() })
    }

    /// The certificate as it is authorized on a connection that is made now.
    pub fn certificate(&self, now: &Timestamp) -> PeerCertificate<'_> {
        let is_early = is_early(self.window, now);
        PeerCertificate { subject: &self.subject, window: self.window, is_early }
    }

    /// Whether the certificate has the manager role.
    pub fn is_manager(&self) -> bool {
        self.subject.role == NodeRole::Manager
    }
}

struct FakeSigner;

impl Signer for FakeSigner {
    fn sign(&self, request: &SigningRequest<'_>) -> Result<Bytes, traits::Error> {
        let Subject { node_id, role, cluster_id } = request.subject;
        let Validity { not_before_seconds, not_after_seconds } =
            node_window(&request.now, request.expiry);
        let (unit, key) = (organizational_unit(*role), String::from_utf8_lossy(request.csr));
        let text =
            format!("{node_id} {unit} {cluster_id} {not_before_seconds} {not_after_seconds} {key}");
        Ok(format!("{text}\n{}", String::from_utf8_lossy(&request.root.ca_cert)).into())
    }

    fn describe(&self, pem: &[u8]) -> Option<traits::CertificateInfo> {
        traits::testing::FakeSigner.describe(pem)
    }
}

/// A signer whose certificates [`Identity::read`] can parse.
pub fn signer() -> traits::SharedSigner {
    Arc::new(FakeSigner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signed_certificate_can_be_parsed() {
        let now = Timestamp { seconds: 1_000_000_020, nanos: 0 };
        let subject =
            Subject { node_id: "n1".into(), role: NodeRole::Worker, cluster_id: "cluster1".into() };
        let root = Default::default();
        let request =
            SigningRequest { root: &root, csr: b"k1", subject: &subject, expiry: EXPIRY, now };
        let signed = signer().sign(&request).expect("it signs everything");
        let window = node_window(&now, EXPIRY);
        let expected = Identity { subject, window, key: "k1".to_owned() };
        assert_eq!(Identity::read(&signed), Some(expected));
        assert_eq!(Identity::read(b"n1 swarm-worker"), None);
    }
}
