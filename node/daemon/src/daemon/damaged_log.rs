//! Says what to do about a damaged raft log. That depends on whether other managers hold the state too.

use std::path::Path;

use actors_state::raft::GroupMember;
use node_transport::remote::PersistentRemotes;
use protocol::{id::NodeId, remedy};

use crate::state_directory::RAFT;

/// The other managers of the cluster. Neither source is enough alone: the damage may hide a manager in the log, and
/// `state.json` may be lost.
pub(crate) struct OtherManagers {
    addresses: Vec<String>,
    /// Whether `state.json` has them, so that the daemon finds them without its log.
    are_saved: bool,
}

impl OtherManagers {
    /// Returns those in `state.json`, if any. An address from `--join-addr` does not count, because it may be long outdated.
    pub(crate) fn known_to(own_id: &NodeId, remotes: &PersistentRemotes) -> Option<Self> {
        let mut peers = remotes.peers();
        peers.retain(|peer| !peer.node_id.is_empty() && peer.node_id != own_id.as_str());

        let addresses = Vec::from_iter(peers.into_iter().map(|peer| peer.addr));
        (!addresses.is_empty()).then_some(Self { addresses, are_saved: true })
    }

    /// Returns those among the members that the intact part of the log has, if any.
    pub(crate) fn among(own_id: &NodeId, members: &[GroupMember]) -> Option<Self> {
        let others = members.iter().filter(|member| member.node_id != own_id.as_str());

        let addresses = Vec::from_iter(others.map(|member| member.address.clone()));
        (!addresses.is_empty()).then_some(Self { addresses, are_saved: false })
    }

    pub(crate) fn advice(&self, state: &Path) -> String {
        let flag = if self.are_saved { "" } else { " with --join-addr and that one's address" };

        format!(
            "Other managers hold the state: {addresses}. Stop the service of this one. If \
             `swarmctl node ls` works on another, run {delete} here, and start swarmd{flag}, \
             which then joins again. If it fails, recover the cluster on a manager whose log is \
             intact, with --force-new-cluster. Only if all others are lost, run {repair}",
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
            "This manager knows no other one, so do not delete its log. Stop its service, and run \
             {}: that continues from the last intact entry, and says what is lost",
            remedy::repair_log(state.display())
        ),
    }
}
