//! The client of a connection on the port for other nodes.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use actors_runtime::environment::Clock;
use actors_security::{
    access::logic::{PeerCertificate, operator::KnownOperator},
    ca::logic::{Subject, Validity, is_early},
};
use actors_state::store::View;
use node_os::clock::SystemClock;
use rustls::pki_types::CertificateDer;
use tokio::sync::Semaphore;

use crate::identity::{CertificateChain, InvalidCertificate, operator_key};

/// The client of a connection. Every request of the connection carries it.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The source address.
    pub address: SocketAddr,
    /// The IP address of this node to which the client has connected.
    pub local_ip: IpAddr,
    /// The client certificate; `None` for an anonymous client.
    pub certificate: Option<Arc<ClientCertificate>>,
    /// Set instead of `certificate` if the client has presented that of an operator.
    pub operator: Option<Arc<OperatorConnection>>,
    /// Whether the connection has the large windows for volumes and images.
    pub is_bulk: bool,
}

/// Concurrent calls on the connection of an operator. Further calls wait.
const OPERATOR_CALLS_MAX: usize = 64;

/// A connection with the certificate of an operator.
#[derive(Debug)]
pub struct OperatorConnection {
    /// `None` if the store did not have the key. Then no call of this connection is allowed.
    pub known: Option<KnownOperator>,
    /// Has a permit for each call.
    pub calls: Arc<Semaphore>,
}

/// The contents of a verified client certificate. It can be expired or not valid yet.
#[derive(Clone, Debug)]
pub struct ClientCertificate {
    /// The node, role and cluster that it names.
    pub subject: Subject,
    /// The validity period.
    pub window: Validity,
    /// Whether the certificate was not valid yet when the connection was made.
    pub is_early: bool,
    /// The certificate and its intermediates.
    pub chain: Vec<CertificateDer<'static>>,
}

impl ClientCertificate {
    /// Returns the certificate in the form that authorization uses.
    pub fn certificate(&self) -> PeerCertificate<'_> {
        let Self { subject, window, is_early, .. } = self;
        PeerCertificate { subject, window: *window, is_early: *is_early }
    }
}

impl Peer {
    /// Whether the client is a node or a known operator.
    pub(super) fn is_authenticated(&self) -> bool {
        self.certificate.is_some()
            || self.operator.as_ref().is_some_and(|operator| operator.known.is_some())
    }

    /// Reads the client certificate of a handshake.
    pub(super) fn new(
        address: SocketAddr,
        here: IpAddr,
        certificates: Option<&[CertificateDer<'_>]>,
        view: impl FnOnce() -> View,
    ) -> Result<Self, InvalidCertificate> {
        let anonymous =
            Self { address, local_ip: here, certificate: None, operator: None, is_bulk: false };
        let Some(certificates) = certificates else { return Ok(anonymous) };
        if let Some((name, key)) = certificates.first().and_then(operator_key) {
            let known = KnownOperator::find(&view(), &name, &key);
            let calls = Arc::new(Semaphore::new(OPERATOR_CALLS_MAX));
            return Ok(Self {
                operator: Some(OperatorConnection { known, calls }.into()),
                ..anonymous
            });
        }
        let certificates = certificates.iter().map(|one| one.clone().into_owned()).collect();
        let CertificateChain { subject, window, certificates: chain, .. } =
            CertificateChain::of(certificates)?;
        let is_early = is_early(window, &SystemClock.now());
        let certificate = ClientCertificate { subject, window, is_early, chain };
        Ok(Self { certificate: Some(certificate.into()), ..anonymous })
    }
}
