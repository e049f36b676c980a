//! Says what to do about a damaged or missing raft log. That depends on whether other managers hold the state too.

use std::path::Path;

use actors_state::raft::GroupMember;
use node_transport::remote::PersistentRemotes;
use protocol::{id::NodeId, remedy};

use crate::state_directory::RAFT;

/// The other managers of the cluster. Neither source is enough alone: the damage may hide a manager in the log, and
/// `state.json` may be lost.
pub(crate) enum OtherManagers {
    /// The addresses in `state.json`.
    Saved(Vec<String>),
    /// The IDs of the nodes in the intact part of the log. The lost entries may have removed them.
    Logged(Vec<String>),
}

impl OtherManagers {
    /// Returns those in `state.json`, if any. An address from `--join-addr` does not count, because it may be long outdated.
    pub(crate) fn known_to(own_id: &NodeId, remotes: &PersistentRemotes) -> Option<Self> {
        let mut peers = remotes.peers();
        peers.retain(|peer| !peer.node_id.is_empty() && peer.node_id != own_id.as_str());

        let addresses = Vec::from_iter(peers.into_iter().map(|peer| peer.addr));
        (!addresses.is_empty()).then_some(Self::Saved(addresses))
    }

    /// Returns those among the members that the intact part of the log has, if any.
    pub(crate) fn among(own_id: &NodeId, members: &[GroupMember]) -> Option<Self> {
        let others = members.iter().filter(|member| member.node_id != own_id.as_str());

        let node_ids = Vec::from_iter(others.map(|member| member.node_id.clone()));
        (!node_ids.is_empty()).then_some(Self::Logged(node_ids))
    }

    pub(crate) fn advice(&self, state: &Path) -> String {
        let delete = remedy::delete_folder(state.join(RAFT).display());
        let repair = remedy::repair_log_without_others(state.display());

        match self {
            Self::Saved(addresses) => format!(
                "Other managers hold the state: {}. Stop the service of this one. If `swarmctl \
                 node ls` works on another, run {delete} here, and start swarmd, which then joins \
                 again. If `swarmctl node ls` fails there, recover the cluster on a manager \
                 whose log is intact, with --force-new-cluster. Only if all others are lost, run \
                 {repair}",
                addresses.join(", ").escape_debug()
            ),
            Self::Logged(node_ids) => format!(
                "The intact part of the log lists other managers: {}. If you have since demoted \
                 them or forced a new cluster here, or if they are lost, run {repair}. If they \
                 still manage this cluster, stop the service of this one instead. If `swarmctl \
                 node ls` then works on another, run {delete} here, and start swarmd with \
                 --join-addr and that one's address. If `swarmctl node ls` fails there, recover \
                 the cluster on a manager whose log is intact, with --force-new-cluster",
                node_ids.join(", ").escape_debug()
            ),
        }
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

/// Returns the error for a manager that has no log, and knows no other manager to get the state from.
pub(crate) fn missing_log(state: &Path) -> String {
    format!(
        "the raft log in {} is missing. If it is on another disk or was moved, put it back. If another \
         manager works, start swarmd with --join-addr and the address of that one. Otherwise restore \
         a backup with `swarmd restore`",
        state.join(RAFT).display()
    )
}
