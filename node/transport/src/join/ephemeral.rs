//! Nodes that keep their identity in memory only.

use std::sync::Arc;

use actors_runtime::environment::Clock;
use bytes::Bytes;
use protocol::id::NodeId;
use rustls::pki_types::CertificateDer;

use super::{
    Error, JoinConfig, connected, fetch_verified_root, remote_authority,
    remote_authority::CertificateRequest,
};
use crate::identity::{Credentials, PendingIdentity, certificates};

/// A cluster whose root certificate matches a join token.
pub struct TrustedCluster {
    root_pem: Bytes,
    roots: Vec<CertificateDer<'static>>,
}

impl TrustedCluster {
    /// Downloads the root certificate from a manager and verifies it.
    pub async fn of(config: &JoinConfig, clock: &dyn Clock) -> Result<Self, Error> {
        let (root_pem, _) = fetch_verified_root(config, clock).await?;
        let roots = certificates(&root_pem).map_err(Error::Root)?;
        Ok(Self { root_pem, roots })
    }

    /// Joins the cluster as a new node.
    pub async fn admit(
        &self,
        config: &JoinConfig,
        clock: &dyn Clock,
    ) -> Result<(NodeId, Arc<Credentials>), Error> {
        let JoinConfig { address, token, availability, data_path } = config;
        let connect = || connected(address, &self.roots);
        let pair = PendingIdentity::generate().map_err(Error::Identity)?;
        let (csr, token) = (pair.signing_request(), token.to_string());
        let (availability, now) = (*availability, clock.now());
        let mut wanted = CertificateRequest {
            csr,
            token,
            availability,
            data_path: *data_path,
            now,
            node_id: None,
        };
        let issued = remote_authority::request_certificate(address, connect, &mut wanted).await?;
        let received = pair.verify_issued(&self.root_pem, &issued, &clock.now());
        let (chain, key) = received.map_err(Error::Issued)?;
        let credentials = Credentials::new(&chain.certificates, &key, &self.roots);
        Ok((chain.subject.node_id, credentials.map_err(Error::Tls)?))
    }
}
