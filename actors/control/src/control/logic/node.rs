//! Updates, demotion and removal of nodes, and the response that shows them: see
//! `docs/internals/design/control.md`.

use std::{collections::BTreeMap, sync::Arc};

use actors_placement::singleton::{is_live, is_singleton, waiting_for};
use actors_security::ca::logic::{NODE_EXPIRY_DEFAULT, node_expiry};
use actors_state::{
    raft,
    store::{Transaction, View},
};
use prost_types::Timestamp;
use protocol::{
    id::NodeId,
    objects::{Cluster, Kind, Node},
    swarm::StoredImage,
    wire::{
        self, BlacklistedCertificate, NodeRole, NodeSpec, node_spec::Availability,
        node_status::State, raft_member_status::Reachability,
    },
};

use super::docker_managers::check_manager;
use crate::control::Error;

/// How long the cluster object lists a removed node after its last certificate has expired.
const RETENTION_SECONDS: i64 = 7 * 24 * 60 * 60;

/// The maximum number of removed nodes in the cluster object. Each removal writes the whole list, which must
/// fit into one log entry. Later removals replace earlier ones. The certificate of a node that is no longer
/// listed is still rejected, because the node is not in the store.
pub const REMOVED_NODES_MAX: usize = 1_000;

/// A drain deadline that is less than this after 1970 is a duration.
const YEAR_SECONDS: i64 = 365 * 24 * 60 * 60;

/// The raft status of the managers, by node ID.
pub type ManagerStatuses = BTreeMap<NodeId, wire::ManagerStatus>;

/// Returns the status of all voters.
pub fn managers(status: &raft::Status) -> ManagerStatuses {
    members(status, |member| status.voters.contains(&member.raft_id))
}

/// Returns the status of all voters, and of the given node if it is a reachable learner, which raft may
/// promote at any moment. The removal of the node is checked against these managers.
pub fn managers_with(status: &raft::Status, id: &str) -> ManagerStatuses {
    members(status, |member| {
        let is_reachable = status.reachable.contains(&member.raft_id);
        status.voters.contains(&member.raft_id) || member.node_id == id && is_reachable
    })
}

fn members(status: &raft::Status, counts: impl Fn(&raft::GroupMember) -> bool) -> ManagerStatuses {
    let shown = |member: &raft::GroupMember| {
        let is_reachable =
            member.raft_id == status.raft_id || status.reachable.contains(&member.raft_id);
        let reachability =
            if is_reachable { Reachability::Reachable } else { Reachability::Unreachable };
        let shown = wire::ManagerStatus {
            raft_id: member.raft_id,
            addr: member.address.clone(),
            leader: status.leader == Some(member.raft_id),
            reachability: reachability.into(),
        };
        (member.node_id.as_str().into(), shown)
    };
    status.members.iter().filter(|member| counts(member)).map(shown).collect()
}

/// Returns a node by its id.
pub fn get<'a>(view: &'a View, id: &str) -> Result<&'a Arc<Node>, Error> {
    if id.is_empty() {
        return Err(Error::incomplete());
    }
    view.node(&NodeId::from(id)).ok_or_else(|| Error::not_found("node", id))
}

/// Returns the node for a response, with its raft status if it is a manager.
pub fn to_response(node: &Node, managers: &ManagerStatuses) -> wire::Node {
    let manager_status = managers.get(&node.id).cloned();
    wire::Node { manager_status, ..node.into() }
}

/// Replaces the spec of a node that was read at `version`.
pub fn update(
    transaction: &mut Transaction,
    id: &str,
    version: u64,
    mut spec: NodeSpec,
    managers: &ManagerStatuses,
) -> Result<(), Error> {
    let stored = get(transaction, id)?.clone();
    let demoted =
        stored.spec.desired_role() == NodeRole::Manager && spec.desired_role() == NodeRole::Worker;
    let promoted =
        stored.spec.desired_role() == NodeRole::Worker && spec.desired_role() == NodeRole::Manager;
    if demoted {
        check_demotion(transaction, &stored, managers)?;
        check_image_copies(transaction, &stored.id, managers)?;
    } else if promoted {
        check_manager(transaction, id, stored.program())?;
    }

    let mut node = Node::clone(&stored);
    node.meta.version = version;
    if spec.drain_deadline.is_some() {
        // The store sets the time of each write by the clock of the leader, which also ends the drain.
        transaction.update(node.clone())?;
    }
    let now = get(transaction, id)?.meta.updated_at.unwrap_or_default();
    spec.drain_deadline = drain_deadline(&stored.spec, &spec, now);
    spec.paced_drain = is_paced(&stored.spec, &spec);
    node.spec = Arc::new(spec);
    Ok(transaction.update(node)?)
}

/// Whether a node is drained at the pace of updates. A drain stays as it began, because clients that
/// do not know the field leave it out.
fn is_paced(before: &NodeSpec, after: &NodeSpec) -> bool {
    let began = if before.availability() == Availability::Drain { before } else { after };
    after.availability() == Availability::Drain && began.paced_drain
}

/// Returns when the tasks that are left on a drained node stop.
fn drain_deadline(before: &NodeSpec, after: &NodeSpec, now: Timestamp) -> Option<Timestamp> {
    if after.availability() != Availability::Drain {
        return None;
    }
    let was_drained = before.availability() == Availability::Drain;
    let Some(deadline) = after.drain_deadline else {
        // Clients that do not know the field leave it out.
        return before.drain_deadline.filter(|_| was_drained);
    };
    if (0..YEAR_SECONDS).contains(&deadline.seconds) {
        let seconds = now.seconds.saturating_add(deadline.seconds);
        let nanos = now.nanos.saturating_add(deadline.nanos);
        return Some(Timestamp { seconds, nanos }.normalized());
    }
    // A client may send a spec that it has kept since an earlier drain.
    let is_past = (deadline.seconds, deadline.nanos) <= (now.seconds, now.nanos);
    (was_drained || !is_past).then_some(deadline)
}

/// Rejects a demotion that would leave no manager or cost the quorum. The demotion of a node without a vote,
/// such as a learner, never costs the quorum.
fn check_demotion(view: &View, node: &Node, managers: &ManagerStatuses) -> Result<(), Error> {
    let manager = NodeRole::Manager;
    let acting = view.nodes().filter(|other| other.role == i32::from(manager)).count();
    // Nodes that are being demoted do not count, even if they are still managers.
    let stays = |other: &Arc<Node>| other.id != node.id && other.spec.desired_role() == manager;
    let is_last = acting == 1 && node.role == i32::from(manager);
    // A node without a vote may never get one, so it cannot succeed a voter.
    let votes = |id: &NodeId| managers.contains_key(id);
    let has_successor =
        view.nodes().any(|other| stays(other) && (!votes(&node.id) || votes(&other.id)));
    if is_last || !has_successor {
        let text = "attempting to demote the last manager of the swarm";
        return Err(Error::FailedPrecondition(text.to_owned()));
    }
    if !votes(&node.id) {
        return Ok(());
    }
    let left = managers.iter().filter(|(id, status)| **id != node.id && is_reachable(status));
    if left.count() < (managers.len() - 1) / 2 + 1 {
        return Err(loses_quorum());
    }
    Ok(())
}

/// Rejects the demotion of manager `id` until each of its images is also on a majority of the remaining managers. An
/// unreachable manager can be demoted at once: no copy could be fetched from it, so waiting would not help.
pub fn check_image_copies(
    view: &View,
    id: &NodeId,
    managers: &ManagerStatuses,
) -> Result<(), Error> {
    let Some(leaving) = managers.get(id) else { return Ok(()) };

    let stays_manager = |other: &NodeId| {
        view.node(other).is_some_and(|node| node.spec.desired_role() == NodeRole::Manager)
    };
    let remaining: Vec<_> = managers
        .iter()
        .filter(|(other, _)| *other != id && stays_manager(other))
        .map(|(_, status)| status.raft_id)
        .collect();
    if !is_reachable(leaving) || remaining.is_empty() {
        return Ok(());
    }

    let majority = remaining.len() / 2 + 1;
    for image in view.all_states::<StoredImage>() {
        let copies = remaining.iter().filter(|raft_id| image.holders.contains(raft_id)).count();
        if image.holders.contains(&leaving.raft_id) && copies < majority {
            return Err(Error::FailedPrecondition(format!(
                "too few other managers have a copy of image {}: try again when \
                 `swarmctl image ls` shows more, or see their logs",
                image.name
            )));
        }
    }
    Ok(())
}

/// Rejects the removal of a node that may still run a singleton, a task that must never run twice at once. After the
/// removal, a replacement would start while the old task may still run (DATA-3).
fn check_no_live_singleton(view: &View, id: &NodeId) -> Result<(), Error> {
    match view.tasks_on_node(id).find(|task| is_live(task) && is_singleton(view, task)) {
        Some(task) => Err(Error::FailedPrecondition(waiting_for(view, task))),
        None => Ok(()),
    }
}

/// Rejects the removal of a node whose vote the raft group still needs. Members ignore the messages of a
/// removed node, but raft counts its vote until the node has left the group. Other nodes that are being
/// demoted do not count.
fn check_quorum_without(view: &View, node: &Node, managers: &ManagerStatuses) -> Result<(), Error> {
    let stays = |id: &NodeId| {
        let other = view.node(id).filter(|other| other.id != node.id);
        other.is_some_and(|other| other.spec.desired_role() == NodeRole::Manager)
    };
    let left = managers.iter().filter(|(id, status)| stays(id) && is_reachable(status)).count();
    let has_quorum = !managers.contains_key(&node.id) || left > managers.len() / 2;
    if has_quorum {
        return Ok(());
    }
    Err(Error::FailedPrecondition(format!(
        "the raft group needs the vote of node {} until it has left, and a majority of the other managers \
         for that: try again in a few seconds",
        node.id
    )))
}

fn is_reachable(status: &wire::ManagerStatus) -> bool {
    status.leader || status.reachability() == Reachability::Reachable
}

fn loses_quorum() -> Error {
    let text = "can't remove member from the raft: this would result in a loss of quorum";
    Error::FailedPrecondition(text.to_owned())
}

/// Removes a node and blocks its certificate. The tasks of the node may not fit into one transaction, so the
/// dispatcher marks them as orphaned afterwards.
pub fn remove(
    transaction: &mut Transaction,
    id: &str,
    force: bool,
    managers: &ManagerStatuses,
    now: Timestamp,
) -> Result<(), Error> {
    let node = get(transaction, id)?.clone();
    if node.spec.desired_role() == NodeRole::Manager && managers.contains_key(&node.id) {
        return Err(Error::FailedPrecondition(format!(
            "node {id} is a cluster manager and is a member of the raft cluster. It must be \
             demoted to worker before removal"
        )));
    }
    if node.status.state() == State::Ready && !force {
        let text = format!("node {id} is not down and can't be removed");
        return Err(Error::FailedPrecondition(text));
    }
    if !force {
        check_no_live_singleton(transaction, &node.id)?;
    }
    check_quorum_without(transaction, &node, managers)?;

    if let Some(cluster) = transaction.default_cluster().cloned() {
        transaction.update(blacklist(&cluster, id, now))?;
    }
    Ok(transaction.remove(Kind::Node, node.id.as_id())?)
}

/// Returns the latest time at which a certificate of the node can expire. It increases with every removal, as
/// [`prune`] requires; the expiry of the actual certificate does not.
fn latest_expiry(cluster: &Cluster, now: Timestamp) -> Timestamp {
    let valid = cluster.spec.ca_config.as_ref().and_then(|ca| ca.node_cert_expiry.as_ref());
    let valid = node_expiry(valid).max(NODE_EXPIRY_DEFAULT);
    let valid_seconds = i64::try_from(valid.as_secs()).unwrap_or(i64::MAX);
    Timestamp { seconds: now.seconds.saturating_add(valid_seconds), ..now }
}

fn blacklist(cluster: &Cluster, id: &str, now: Timestamp) -> Cluster {
    let mut rest = (*cluster.rest).clone();
    let expiry = Some(latest_expiry(cluster, now));
    let removed = &mut rest.blacklisted_certificates;
    // The new entry is inserted after pruning, so its own removal never drops it.
    prune(removed, now, REMOVED_NODES_MAX - 1);
    removed.insert(id.to_owned(), BlacklistedCertificate { expiry });
    Cluster { rest: Arc::new(rest), ..cluster.clone() }
}

/// Drops the entries that expired long ago, and the ones that expire first if more than `count_max` are left.
pub(super) fn prune(
    removed: &mut BTreeMap<String, BlacklistedCertificate>,
    now: Timestamp,
    count_max: usize,
) {
    let is_past = |entry: &BlacklistedCertificate| {
        entry
            .expiry
            .is_some_and(|expiry| expiry.seconds.saturating_add(RETENTION_SECONDS) < now.seconds)
    };
    removed.retain(|_, entry| !is_past(entry));
    let excess = removed.len().saturating_sub(count_max);
    if excess > 0 {
        let end = |entry: &BlacklistedCertificate| {
            entry.expiry.map_or((i64::MAX, 0), |expiry| (expiry.seconds, expiry.nanos))
        };
        let mut by_end: Vec<_> = removed.iter().map(|(id, it)| (end(it), id.clone())).collect();
        by_end.sort_unstable();
        for (_, id) in by_end.iter().take(excess) {
            removed.remove(id);
        }
    }
}
