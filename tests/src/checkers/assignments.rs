//! A task is only assigned to a node that is ready, satisfies its constraints and has room for it:
//! reservations and host ports are never oversubscribed, and the maximum number of replicas is
//! kept.

use std::sync::Arc;

use actors::store::View;
use protocol::{
    objects::{Node, Task, TaskState},
    wire::{self, generic_resource::Resource, port_config::PublishMode},
};

use crate::{
    counts::Counts,
    replay::Transition,
    services::{
        has_just_changed, instance, is_healthy, is_started, is_wanted, only_pulls, satisfies,
    },
};

/// The resources that tasks can reserve. The last one is the only generic one in the simulation.
const RESOURCES: [&str; 3] = ["CPU time", "memory", "GPUs"];

/// An amount of each of them.
type ResourceAmounts = [i64; RESOURCES.len()];

/// Checks the tasks that a transaction has assigned.
pub fn check(Transition { after, changes, .. }: &Transition, counts: &Counts) {
    for change in changes.tasks.values() {
        let was_assigned = change.before.as_ref().is_some_and(|task| uses_node(task));
        let Some(task) = change.after.as_ref().filter(|task| uses_node(task) && !was_assigned)
        else {
            continue;
        };
        let node = after.node(&task.node_id).expect("the node of an assigned task exists");
        let is_allowed = has_just_changed(after, node) || satisfies(Some(&task.spec), node);
        let lacks = lacking(after, node, task).or((!is_allowed).then_some("a label"));
        if let Some(lacks) = lacks {
            panic!(
                "assignments: {} is assigned to {}, which lacks {lacks}; it has {}",
                task.id,
                node.id,
                describe_tasks(after, node)
            );
        }
        counts.count("check: assigned tasks fit");
    }
}

/// Lists the tasks that use a node, so that a failure can be understood without a replay.
fn describe_tasks(view: &View, node: &Node) -> String {
    let tasks = view.tasks_on_node(&node.id).filter(|task| uses_node(task));
    let descriptions = tasks.map(|task| {
        let Task { created_index, desired_state, status, .. } = &**task;
        let states = format!("{}, desired {desired_state}", status.state);
        format!(
            "{} (created at {created_index}, {states}, reserves {:?})",
            task.name(),
            reserved(task)
        )
    });

    Vec::from_iter(descriptions).join(", ")
}

/// Whether a node can run a task that waits for its assignment. If the task has a node already,
/// only that one counts.
pub fn has_place(view: &View, task: &Task) -> bool {
    let mut nodes = view.nodes();
    nodes.any(|node| {
        (task.node_id.is_empty() || task.node_id == node.id)
            && satisfies(Some(&task.spec), node)
            && super::volumes::allows(view, task, node.id.as_str())
            && lacking(view, node, task).is_none()
    })
}

/// What a node lacks to run a task beside its other tasks, apart from labels.
fn lacking(view: &View, node: &Node, task: &Task) -> Option<&'static str> {
    // A task that only pulls may have the room of the one that it replaces.
    let is_replaced = |other: &Task| {
        only_pulls(task) && is_started(other) && instance(view, other) == instance(view, task)
    };
    let others = view.tasks_on_node(&node.id).filter(|other| !is_replaced(other));
    let others: Vec<_> = others.filter(|other| other.id != task.id && uses_node(other)).collect();
    // The assignment may have been decided before the update has stopped the predecessor, or has given up
    // a successor that only pulled.
    let predecessor = |new: &Task| {
        let is_given_up = !is_wanted(new) && new.status.state < TaskState::STARTING;
        let is_old = |old: &&&Arc<Task>| {
            let waits_for_old = new.desired_state < TaskState::RUNNING
                && old.desired_state >= TaskState::RUNNING
                && is_wanted(old) == only_pulls(new);
            let leaves_old =
                is_given_up && is_started(old) && old.created_index < new.created_index;
            (waits_for_old || leaves_old) && instance(view, old) == instance(view, new)
        };
        others.iter().find(is_old)
    };
    let beyond_predecessor = |new: &Task| -> ResourceAmounts {
        let old = predecessor(new).map(|old| reserved(old)).unwrap_or_default();
        let own = reserved(new);
        let [cpus, memory] = [0, 1].map(|kind| (own[kind] - old[kind]).max(0));
        [cpus, memory, if own[2] == old[2] { 0 } else { own[2] }]
    };
    let taken: Vec<_> = others.iter().map(|other| beyond_predecessor(other)).collect();
    let own_ports: Vec<_> = host_ports(task).collect();
    let mut taken_ports = others.iter().flat_map(|other| host_ports(other));
    let replicas_max = task.spec.placement.as_ref().map_or(0, |placement| placement.max_replicas);
    let replicas = others.iter().filter(|other| {
        other.service_id == task.service_id && !(only_pulls(other) && predecessor(other).is_some())
    });
    if !is_healthy(node) {
        Some("readiness")
    } else if !task.spec.networks.is_empty() && !can_route(node) {
        Some("overlay networks")
    } else if let Some(resource) = lacking_resource(node, reserved(task), &taken) {
        Some(resource)
    } else if taken_ports.any(|port| own_ports.contains(&port)) {
        Some("a free host port")
    } else if replicas_max > 0
        && replicas.filter(|other| is_wanted(other)).count() as u64 >= replicas_max
    {
        Some("room for another replica")
    } else {
        None
    }
}

fn can_route(node: &Node) -> bool {
    node.description.as_ref().is_some_and(|description| description.can_route())
}

/// Whether a task counts on its node.
fn uses_node(task: &Task) -> bool {
    (TaskState::ASSIGNED..=TaskState::RUNNING).contains(&task.status.state)
}

/// The first resource of which a node offers less than a task asks for and other tasks have taken.
fn lacking_resource(
    node: &Node,
    asked: ResourceAmounts,
    taken: &[ResourceAmounts],
) -> Option<&'static str> {
    let offered = amounts(node.description.as_ref().and_then(|known| known.resources.as_ref()));
    let lacks = |kind: &usize| {
        let taken: i64 = taken.iter().map(|taken| taken[*kind]).sum();
        asked[*kind] > 0 && asked[*kind] + taken > offered[*kind]
    };
    (0..RESOURCES.len()).find(lacks).map(|kind| RESOURCES[kind])
}

fn reserved(task: &Task) -> ResourceAmounts {
    amounts(task.spec.resources.as_ref().and_then(|asked| asked.reservations.as_ref()))
}

fn amounts(resources: Option<&wire::Resources>) -> ResourceAmounts {
    let Some(resources) = resources else { return ResourceAmounts::default() };
    let generic = resources.generic.iter().map(|generic| match &generic.resource {
        Some(Resource::DiscreteResourceSpec(counted)) => counted.value,
        Some(Resource::NamedResourceSpec(_)) | None => 0,
    });
    [resources.nano_cpus, resources.memory_bytes, generic.sum()]
}

/// The host ports that a task uses, with their protocols.
fn host_ports(task: &Task) -> impl Iterator<Item = (i32, u32)> {
    let ports = task.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let ports = ports.filter(|port| port.publish_mode() == PublishMode::Host);
    ports.map(|port| (port.protocol, port.published_port))
}

#[cfg(test)]
mod tests {
    use protocol::{
        objects::Object,
        wire::{Endpoint, Placement, PortConfig, ResourceRequirements, Resources, TaskSpec},
    };

    use super::*;
    use crate::{
        operator::resources,
        replay::testing::{node, task, view, write},
    };

    /// Assigns a task to a node with room for two tasks that reserve resources. One such task of
    /// the service runs there, which also uses host port 80.
    fn assign(reserved: Resources, port: u32, max_replicas: u64, constraint: &str) {
        let mut node = node();
        let offered = Some(resources(2));
        Arc::make_mut(node.description.get_or_insert_default()).resources = offered;
        let running = task("a", 1, TaskState::RUNNING, TaskState::RUNNING);
        let store = view([Object::from(node), using(running, resources(1), 80).into()]);
        let new = task("b", 2, TaskState::RUNNING, TaskState::ASSIGNED);
        let mut new = using(new, reserved, port);
        let constraints = vec![constraint.to_owned()];
        let placement = Placement { max_replicas, constraints, ..Default::default() };
        Arc::make_mut(&mut new.spec).placement = Some(placement);
        check(&write(&store, [new]), &Counts::default());
    }

    fn using(task: Task, reserved: Resources, published_port: u32) -> Task {
        let reservations = Some(reserved);
        let resources = Some(ResourceRequirements { reservations, ..Default::default() });
        let publish_mode = PublishMode::Host.into();
        let port = PortConfig { published_port, publish_mode, ..Default::default() };
        let endpoint = Endpoint { ports: vec![port], ..Default::default() };
        let spec = TaskSpec { resources, ..Default::default() };
        Task { spec: Arc::new(spec), endpoint: Some(Arc::new(endpoint)), ..task }
    }

    #[test]
    fn assignment_to_a_node_with_room_is_accepted() {
        assign(resources(1), 81, 2, "node.id == n");
    }

    #[test]
    #[should_panic(expected = "assignments: b is assigned to n, which lacks CPU time")]
    fn oversubscribed_node_is_found() {
        assign(resources(2), 81, 2, "node.id == n");
    }

    #[test]
    #[should_panic(expected = "assignments: b is assigned to n, which lacks memory")]
    fn node_without_free_memory_is_found() {
        assign(Resources { nano_cpus: 0, ..resources(2) }, 81, 2, "node.id == n");
    }

    #[test]
    #[should_panic(expected = "assignments: b is assigned to n, which lacks GPUs")]
    fn node_without_a_free_generic_resource_is_found() {
        let generic = resources(2).generic;
        assign(Resources { generic, ..Default::default() }, 81, 2, "node.id == n");
    }

    #[test]
    #[should_panic(expected = "assignments: b is assigned to n, which lacks a free host port")]
    fn shared_host_port_is_found() {
        assign(resources(1), 80, 2, "node.id == n");
    }

    #[test]
    #[should_panic(expected = "assignments: b is assigned to n, which lacks room for another")]
    fn too_many_replicas_on_a_node_are_found() {
        assign(resources(1), 81, 1, "node.id == n");
    }

    #[test]
    #[should_panic(expected = "assignments: b is assigned to n, which lacks a label")]
    fn violated_constraint_is_found() {
        assign(resources(1), 81, 2, "node.id == other");
    }
}
