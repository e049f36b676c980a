//! Changes of the spec of a node, and the warning about a demotion that can lose data.

use std::collections::BTreeMap;

use clap::Args;
use prost_types::Timestamp;
use protocol::wire::{Node, NodeRole, NodeSpec, node_spec::Availability};
use swarm_client::{Error, object::node::set_availability};

use crate::value::{self, Invalid, List};

/// One change of a node's spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// The node gets tasks.
    Activate,
    /// The node gets no new tasks.
    Pause,
    /// The node gets no new tasks, and its tasks are stopped, at the latest at the deadline. If
    /// none is given, that of a drain in progress stays.
    Drain { deadline: Option<Timestamp> },
    /// The node becomes a manager.
    Promote,
    /// The node becomes a worker.
    Demote,
    /// What the flags of `node update` say.
    Update(NodeUpdate),
}

/// The flags of `node update`.
#[derive(Args)]
pub(crate) struct UpdateNode {
    /// Replace all node labels (key=value); --label-add keeps the others
    #[arg(long, allow_hyphen_values = true, value_parser = value::pairs)]
    label: Option<Vec<List>>,
    /// Add node labels, or change their values (key=value)
    #[arg(long, allow_hyphen_values = true, value_parser = value::pairs)]
    label_add: Option<Vec<List>>,
    /// Remove node labels (key)
    #[arg(long, allow_hyphen_values = true)]
    label_rm: Option<Vec<List>>,
    /// Availability of the node (active, pause or drain)
    #[arg(long, value_parser = availability)]
    availability: Option<Availability>,
    /// Role of the node (manager or worker)
    #[arg(long, value_parser = role)]
    role: Option<NodeRole>,
}

fn availability(text: &str) -> Result<Availability, Invalid> {
    Availability::from_str_name(&text.to_uppercase())
        .ok_or_else(|| Invalid::new("must be one of active, pause, drain"))
}

fn role(text: &str) -> Result<NodeRole, Invalid> {
    NodeRole::from_str_name(&text.to_uppercase())
        .ok_or_else(|| Invalid::new("must be one of manager, worker"))
}

/// The changes of a spec that flags ask for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodeUpdate {
    /// These labels replace all others.
    labels: Option<BTreeMap<String, String>>,
    added: BTreeMap<String, String>,
    /// The keys of labels.
    removed: Vec<String>,
    availability: Option<Availability>,
    role: Option<NodeRole>,
}

impl NodeUpdate {
    pub(super) fn of(flags: UpdateNode) -> Result<Self, Error> {
        let labels = |flag: Option<Vec<List>>| {
            let labels = List::join(flag.as_deref());
            labels.map(|labels| value::node_labels(&labels)).transpose()
        };
        Ok(Self {
            labels: labels(flags.label)?,
            added: labels(flags.label_add)?.unwrap_or_default(),
            removed: List::join(flags.label_rm.as_deref()).unwrap_or_default(),
            availability: flags.availability,
            role: flags.role,
        })
    }

    fn apply(&self, spec: &mut NodeSpec) -> Result<(), Error> {
        let before = spec.annotations.clone().unwrap_or_default().labels;
        let mut labels = self.labels.clone().unwrap_or_else(|| before.clone());
        value::remove_labels(&mut labels, &self.removed)?;
        labels.extend(self.added.clone());
        if labels != before {
            spec.annotations.get_or_insert_default().labels = labels;
        }
        if let Some(availability) = self.availability {
            set_availability(spec, availability);
        }
        if let Some(role) = self.role {
            spec.set_desired_role(role);
        }
        Ok(())
    }
}

impl Change {
    /// Returns the role that the change gives a node.
    pub(super) fn role(&self) -> Option<NodeRole> {
        if let Self::Update(update) = self {
            update.role
        } else if matches!(self, Self::Promote) {
            Some(NodeRole::Manager)
        } else {
            matches!(self, Self::Demote).then_some(NodeRole::Worker)
        }
    }

    /// Returns the warning about the labels of a spec that `--label` drops.
    pub(super) fn dropped_warning(&self, before: &NodeSpec) -> Option<String> {
        let Self::Update(NodeUpdate { labels: Some(labels), added, .. }) = self else {
            return None;
        };
        let before = before.annotations.clone().unwrap_or_default().labels.into_keys();
        let after = labels.keys().chain(added.keys()).cloned();
        value::dropped_warning("label", Some("label-add"), before, after)
    }

    /// Changes a spec. A change without effect is an error, which names the node as the user did.
    pub(super) fn apply(&self, name: &str, spec: &mut NodeSpec) -> Result<(), Error> {
        let before = spec.clone();
        let unchanged = match self {
            Self::Activate => {
                set_availability(spec, Availability::Active);
                format!("Node {name} is already active")
            }
            Self::Pause => {
                set_availability(spec, Availability::Pause);
                format!("Node {name} was already paused")
            }
            Self::Drain { deadline } => {
                set_availability(spec, Availability::Drain);
                spec.drain_deadline = deadline.or(spec.drain_deadline);
                format!("Node {name} was already drained")
            }
            Self::Promote => {
                spec.set_desired_role(NodeRole::Manager);
                format!("Node {name} is already a manager")
            }
            Self::Demote => {
                spec.set_desired_role(NodeRole::Worker);
                format!("Node {name} is already a worker")
            }
            Self::Update(update) => {
                update.apply(spec)?;
                format!("No change for node {name}")
            }
        };
        if *spec == before { Err(Error::usage(unchanged)) } else { Ok(()) }
    }
}

/// Returns a warning if `spec` demotes a manager that is no member of the raft group, as after a forced recovery.
/// The demotion deletes that manager's log, which may have the only copy of some writes.
pub(super) fn demotion_warning(name: &str, node: &Node, spec: &NodeSpec) -> Option<String> {
    let was_manager =
        node.role() == NodeRole::Manager && node.spec.as_ref()?.desired_role() == NodeRole::Manager;
    let is_demoted = was_manager && spec.desired_role() == NodeRole::Worker;
    let is_raft_member = node.manager_status.is_some();
    if !is_demoted || is_raft_member {
        return None;
    }

    Some(format!(
        "node {name} had no vote. If a forced recovery removed the node, its raft log may have \
         writes that the cluster lacks. The node deletes that log when it reconnects: to keep the \
         log, copy its state directory before you start the node"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(desired_role: NodeRole) -> NodeSpec {
        NodeSpec { desired_role: desired_role.into(), ..Default::default() }
    }

    /// Returns a manager as a forced recovery leaves it: it has its role, but no `manager_status`, which only
    /// members of the raft group have.
    fn manager_outside_raft() -> Node {
        Node {
            role: NodeRole::Manager.into(),
            spec: Some(spec(NodeRole::Manager)),
            manager_status: None,
            ..Default::default()
        }
    }

    #[test]
    fn demotion_of_a_manager_outside_the_raft_group_warns() {
        assert!(demotion_warning("m", &manager_outside_raft(), &spec(NodeRole::Worker)).is_some());
    }

    #[test]
    fn demotion_of_a_raft_member_does_not_warn() {
        let member = Node { manager_status: Some(Default::default()), ..manager_outside_raft() };
        assert_eq!(demotion_warning("m", &member, &spec(NodeRole::Worker)), None);
    }

    #[test]
    fn update_that_keeps_the_role_of_a_manager_does_not_warn() {
        assert_eq!(demotion_warning("m", &manager_outside_raft(), &spec(NodeRole::Manager)), None);
    }

    #[test]
    fn demotion_of_a_worker_that_awaits_its_promotion_does_not_warn() {
        // The spec still asks for the role manager, which the node does not have yet.
        let worker = Node { role: NodeRole::Worker.into(), ..manager_outside_raft() };
        assert_eq!(demotion_warning("m", &worker, &spec(NodeRole::Worker)), None);
    }
}
