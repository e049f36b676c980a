//! Says what to do about a damaged raft log. That depends on whether other managers hold the state too.

use std::path::Path;

use node_transport::remote::PersistentRemotes;
use protocol::{id::NodeId, remedy};

use crate::state_directory::RAFT;

/// The other managers of the cluster. They are taken from `state.json`, because the damage may hide them in the log.
pub(crate) struct OtherManagers {
    addresses: Vec<String>,
}

impl OtherManagers {
    /// Returns `None` for the only manager. An address from `--join-addr` does not count, because it may be long outdated.
    pub(crate) fn known_to(own_id: &NodeId, remotes: &PersistentRemotes) -> Option<Self> {
        let mut peers = remotes.peers();
        peers.retain(|peer| !peer.node_id.is_empty() && peer.node_id != own_id.as_str());

        let addresses = Vec::from_iter(peers.into_iter().map(|peer| peer.addr));
        (!addresses.is_empty()).then_some(Self { addresses })
    }

    pub(crate) fn advice(&self, state: &Path) -> String {
        format!(
            "Other managers hold the state: {addresses}. Stop the service of this one. If \
             `swarmctl node ls` works on another, run {delete} here, and start swarmd, which then \
             joins again. If it fails, recover the cluster on a manager whose log is intact, with \
             --force-new-cluster. Only if all others are lost, run {repair}",
            addresses = self.addresses.join(", ").escape_debug(),
            delete = remedy::delete_folder(state.join(RAFT).display()),
            repair = remedy::repair_log_without_others(state.display()),
        )
    }
}

/// Returns the advice for a manager that refuses its log.
pub(super) fn advice(state: &Path, own_id: &NodeId, remotes: &PersistentRemotes) -> String {
    match OtherManagers::known_to(own_id, remotes) {
        Some(others) => others.advice(state),
        None => format!(
            "This is the only manager, so do not delete its log. Stop its service, and run {}: \
             that continues from the last intact entry, and says what is lost",
            remedy::repair_log(state.display())
        ),
    }
}
