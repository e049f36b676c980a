//! Decides which nodes change their role, and which members leave the raft group.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use actors_state::{
    raft::{GroupMember, Status},
    reconciler::TransactionCapacity,
    store::{Changes, Error, Transaction, View},
};
use prost::Message;
use protocol::{
    id::NodeId,
    objects::Node,
    wire::{
        self,
        NodeRole::{self, Manager, Worker},
    },
};

/// The members of the raft group when they were last read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MemberNodes {
    /// The raft ID of this manager, which is the leader.
    pub(super) own: u64,
    /// The node of each member, including learners, by raft ID.
    pub(super) nodes: BTreeMap<u64, NodeId>,
}

impl From<Status> for MemberNodes {
    fn from(status: Status) -> Self {
        let node = |member: GroupMember| (member.raft_id, NodeId::from(&*member.node_id));
        Self { own: status.raft_id, nodes: status.members.into_iter().map(node).collect() }
    }
}

impl MemberNodes {
    fn contains(&self, node: &NodeId) -> bool {
        self.nodes.values().any(|member| member == node)
    }
}

/// What the role manager does with the role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RoleAction {
    /// The node has its desired role.
    Keep,
    /// The node gets this role.
    Change(NodeRole),
    /// The node keeps its role as long as it is a member of the raft group, or may be one.
    Wait,
}

/// The result of one pass.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct RoleChanges {
    /// Nodes whose role was changed.
    pub(super) changed: Vec<(NodeId, NodeRole)>,
    /// Nodes that become workers once they have left the raft group.
    pub(super) waiting: BTreeSet<NodeId>,
    /// The members to remove from the raft group, in this order.
    pub(super) leaving: Vec<u64>,
    /// Nodes that did not fit into the transaction.
    pub(super) rest: BTreeSet<NodeId>,
}

/// Whether a node may join the raft group. The desired role decides, because the certificate of a demoted
/// node can still contain the manager role.
pub fn may_join(view: &View, node: &NodeId) -> bool {
    view.node(node).is_some_and(|node| node.spec.desired_role() == Manager)
}

/// Returns the previous member of a node that joins with an empty log. This member must be removed first.
/// Otherwise it could vote again in a term in which it has voted, and it would lack entries that it has
/// acknowledged.
pub fn former_member(members: &[GroupMember], node: &NodeId) -> Option<u64> {
    members.iter().find(|member| member.node_id == node.as_str()).map(|member| member.raft_id)
}

/// Whether the role of a node differs from the desired one.
fn is_due(node: &Node) -> bool {
    role(node) != node.spec.desired_role()
}

fn role(node: &Node) -> NodeRole {
    NodeRole::try_from(node.role).unwrap_or_default()
}

/// Returns the changed nodes whose role differs from the desired one, and the deleted nodes.
pub(super) fn affected_nodes(changes: &Changes) -> BTreeSet<NodeId> {
    let touched = changes.nodes.iter().filter(|(_, node)| node.after.as_deref().is_none_or(is_due));
    touched.map(|(id, _)| id.clone()).collect()
}

/// Returns all nodes whose role differs from the desired one.
pub(super) fn all_mismatched(view: &View) -> BTreeSet<NodeId> {
    view.nodes().filter(|node| is_due(node)).map(|node| node.id.clone()).collect()
}

/// Decides on the role of a node. `members` is none if raft does not report them.
pub(super) fn next(node: &Node, members: Option<&MemberNodes>) -> RoleAction {
    match (role(node), node.spec.desired_role()) {
        (Worker, Manager) => RoleAction::Change(Manager),
        (Manager, Worker) => match members {
            Some(members) if !members.contains(&node.id) => RoleAction::Change(Worker),
            Some(_) | None => RoleAction::Wait,
        },
        (Worker, Worker) | (Manager, Manager) => RoleAction::Keep,
    }
}

/// Returns the members to remove: those whose node was deleted or, if all nodes exist, those whose desired
/// role is worker. Other members ignore the messages of a member whose node was deleted, but its vote counts
/// for the quorum until it is removed, so it comes first.
///
/// This manager comes last, because it transfers leadership and thereby the remaining work. Nodes that
/// already are workers are included: they may have rejoined between their removal and the change of their
/// role.
pub(super) fn members_to_remove(view: &View, members: &MemberNodes) -> Vec<u64> {
    let of = |leaves: fn(Option<&Arc<Node>>) -> bool| {
        let leaving = members.nodes.iter().filter(|(_, id)| leaves(view.node(id)));
        let mut leaving: Vec<_> = leaving.map(|(raft_id, _)| *raft_id).collect();
        leaving.sort_by_key(|raft_id| (*raft_id == members.own, *raft_id));
        leaving
    };
    let gone = of(|node| node.is_none());
    if !gone.is_empty() {
        return gone;
    }
    of(|node| node.is_some_and(|node| node.spec.desired_role() != Manager))
}

/// Changes the roles that can change now, and returns what raft must do before the others can.
pub(super) fn apply(
    tx: &mut Transaction,
    due: BTreeSet<NodeId>,
    members: Option<&MemberNodes>,
) -> Result<RoleChanges, Error> {
    let leaving = members.map(|members| members_to_remove(tx, members)).unwrap_or_default();
    let mut found = RoleChanges { leaving, ..RoleChanges::default() };
    let mut capacity = TransactionCapacity::new();
    for id in due {
        let Some(node) = tx.node(&id).cloned() else { continue };
        match next(&node, members) {
            RoleAction::Keep => {}
            RoleAction::Change(role) => {
                let changed = Node { role: role.into(), ..(*node).clone() };
                if !capacity.reserve_bytes(wire::Node::from(&changed).encoded_len()) {
                    found.rest.insert(id);
                    continue;
                }
                tx.update(changed)?;
                found.changed.push((id, role));
            }
            RoleAction::Wait => drop(found.waiting.insert(id)),
        }
    }
    Ok(found)
}
