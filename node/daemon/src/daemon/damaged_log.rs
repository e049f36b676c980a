//! Says what to do about a damaged raft log. That depends on whether other managers hold the state too.

use std::path::Path;

use actors_state::store::View;
use node_transport::remote::PersistentRemotes;
use protocol::{id::NodeId, remedy, wire::NodeRole};

use crate::state_directory::RAFT;

/// The other managers of the cluster. Neither source is enough alone: the damage may hide a manager in the log, and
/// `state.json` may be lost.
pub(crate) struct OtherManagers {
    /// Their addresses or names.
    labels: Vec<String>,
}

impl OtherManagers {
    /// Returns those in `state.json`, if any. An address from `--join-addr` does not count, because it may be long outdated.
    pub(crate) fn known_to(own_id: &NodeId, remotes: &PersistentRemotes) -> Option<Self> {
        let mut peers = remotes.peers();
        peers.retain(|peer| !peer.node_id.is_empty() && peer.node_id != own_id.as_str());

        Self::if_any(peers.into_iter().map(|peer| peer.addr).collect())
    }

    /// Returns those in the intact part of the log, if any.
    pub(crate) fn listed_in(own_id: &NodeId, view: &View) -> Option<Self> {
        let names =
            other_manager_ids(own_id, view).map(|id| view.node_name(id.as_str()).to_owned());

        Self::if_any(names.collect())
    }

    fn if_any(labels: Vec<String>) -> Option<Self> {
        (!labels.is_empty()).then_some(Self { labels })
    }

    pub(crate) fn advice(&self, state: &Path) -> String {
        format!(
            "Other managers hold the state: {managers}. Stop the service of this one. If \
             `swarmctl node ls` works on another, run {delete} here, and start swarmd, which then \
             joins again. If it fails, recover the cluster on a manager whose log is intact, with \
             --force-new-cluster. Only if all others are lost, run {repair}",
            managers = self.labels.join(", ").escape_debug(),
            delete = remedy::delete_folder(state.join(RAFT).display()),
            repair = remedy::repair_log_without_others(state.display()),
        )
    }
}

pub(crate) fn other_manager_ids<'a>(
    own_id: &'a NodeId,
    view: &'a View,
) -> impl Iterator<Item = &'a NodeId> {
    let managers = view.nodes().filter(|node| node.role == NodeRole::Manager as i32);

    managers.map(|node| &node.id).filter(move |id| *id != own_id)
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
