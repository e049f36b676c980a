//! Selects the manager that renews this node's certificate: the node itself while it is the leader,
//! otherwise the leader, otherwise any manager, which forwards the request.

use std::sync::Arc;

use actors_runtime::environment::Clock;
use actors_state::raft::LeaderLocation;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use node_api::service::CaService;
use node_transport::{
    identity::Issuer,
    join::RemoteAuthority,
    remote::{MemberAddresses, PersistentRemotes},
};
use rustls::ClientConfig;

/// Sends certificate requests to the CA of this node or of another manager.
pub(crate) struct IssuerSelector {
    /// The CA of this node, while it is a manager.
    own: Arc<ArcSwapOption<LocalIssuer>>,
    others: RemoteAuthority,
}

struct LocalIssuer {
    certificates: CaService,
    directory: MemberAddresses,
}

impl IssuerSelector {
    /// Uses the managers in `remotes`, after the members of the raft group if this node is a manager.
    pub(crate) fn new(
        remotes: PersistentRemotes,
        tls: Arc<ClientConfig>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let own: Arc<ArcSwapOption<LocalIssuer>> = Arc::default();
        let of_manager = own.clone();
        let managers = move || {
            let own = of_manager.load();
            let mut managers =
                own.as_ref().map_or_else(Vec::new, |own| leader_first(&own.directory));
            for known in remotes.addresses() {
                if !managers.contains(&known) {
                    managers.push(known);
                }
            }
            managers
        };
        Self { own, others: RemoteAuthority::new(Arc::new(managers), tls, clock) }
    }

    /// Returns the addresses of the managers that are known now, best first.
    pub(crate) fn managers(&self) -> Vec<String> {
        self.others.managers()
    }

    /// Called when this node becomes a manager.
    pub(crate) fn set_local(&self, certificates: CaService, directory: MemberAddresses) {
        self.own.store(Some(Arc::new(LocalIssuer { certificates, directory })));
    }

    /// Called when this node is no longer a manager.
    pub(crate) fn clear_local(&self) {
        self.own.store(None);
    }
}

/// Returns the addresses of the other managers, beginning with the leader.
fn leader_first(directory: &MemberAddresses) -> Vec<String> {
    let group = directory.group().status();
    let leader = group.leader.filter(|leader| *leader != group.raft_id);
    let leader = leader.and_then(|leader| directory.address(leader));
    let mut others = directory.other_addresses();
    others.retain(|other| Some(other) != leader.as_ref());
    leader.into_iter().chain(others).collect()
}

impl Issuer for IssuerSelector {
    fn issue(&self, csr: String) -> BoxFuture<'static, Result<Bytes, String>> {
        match self.own.load().as_ref() {
            Some(own) if own.directory.group().status().leader() == LeaderLocation::Local => {
                own.certificates.issue(csr)
            }
            Some(_) | None => self.others.issue(csr),
        }
    }
}
