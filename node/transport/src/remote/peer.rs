//! The client of a connection on the port for other nodes.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use actors_runtime::environment::Clock;
use actors_security::{
    access::logic::PeerCertificate,
    ca::logic::{Subject, Validity, is_early},
};
use node_os::clock::SystemClock;
use rustls::pki_types::CertificateDer;

use crate::identity::{CertificateChain, InvalidCertificate};

/// The client of a connection. Every request of the connection carries it.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The source address.
    pub address: SocketAddr,
    /// The IP address of this node to which the client has connected.
    pub local_ip: IpAddr,
    /// The client certificate; `None` for an anonymous client.
    pub certificate: Option<Arc<ClientCertificate>>,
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
}

impl ClientCertificate {
    /// Returns the certificate in the form that authorization uses.
    pub fn certificate(&self) -> PeerCertificate<'_> {
        let Self { subject, window, is_early } = self;
        PeerCertificate { subject, window: *window, is_early: *is_early }
    }
}

impl Peer {
    /// Reads the client certificate of a handshake.
    pub(super) fn new(
        address: SocketAddr,
        here: IpAddr,
        certificates: Option<&[CertificateDer<'_>]>,
    ) -> Result<Self, InvalidCertificate> {
        let presented = |certificates: &[CertificateDer<'_>]| {
            let certificates = certificates.iter().map(|one| one.clone().into_owned()).collect();
            let CertificateChain { subject, window, .. } = CertificateChain::of(certificates)?;
            let is_early = is_early(window, &SystemClock.now());
            Ok(Arc::new(ClientCertificate { subject, window, is_early }))
        };
        Ok(Self { address, local_ip: here, certificate: certificates.map(presented).transpose()? })
    }
}
