//! The names and the state of a node, and what its program cannot do.

use protocol::{
    release::NodeProgram,
    wire::{Node, NodeSpec, Task, node_spec::Availability, node_status::State},
};

/// The display name of a node: its own name, else its hostname.
pub fn name(node: &Node) -> &str {
    let annotations = node.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    match annotations.map_or("", |annotations| &annotations.name) {
        "" => hostname(node),
        name => name,
    }
}

pub fn is_down(node: &Node) -> bool {
    node.status.as_ref().is_some_and(|status| status.state() == State::Down)
}

pub fn hostname(node: &Node) -> &str {
    node.description.as_ref().map_or("", |description| &description.hostname)
}

/// Sets the availability. The deadline of an earlier drain does not apply to another one. Drains
/// follow the update settings of services.
pub fn set_availability(spec: &mut NodeSpec, availability: Availability) {
    if spec.availability() != availability {
        spec.drain_deadline = None;
        spec.paced_drain = availability == Availability::Drain;
    }
    spec.set_availability(availability);
}

/// Fails if a manager, or the node of one of these tasks, cannot operate on containers.
pub fn check_operations(nodes: &[Node], tasks: &[&Task]) -> Result<(), String> {
    for node in nodes.iter().filter(|node| node.program() != NodeProgram::Unknown) {
        let has_task = tasks.iter().any(|task| task.node_id == node.id);
        let takes_part = has_task || node.is_docker_manager();

        if takes_part && let Err(reason) = node.program().check_extensions() {
            return Err(format!("node {} cannot do this, because {reason}", name(node)));
        }
    }
    Ok(())
}

/// Returns the error for `stop`, `down` and the like while a manager is Docker, which could not continue them.
pub fn refusal_beside_docker(manager: &str) -> String {
    format!(
        "nothing was changed, because manager {manager} is a Docker engine, which lacks the \
         commands of projects: use `swarmctl service scale` to stop or start services, and \
         `swarmctl stack rm` to remove them"
    )
}
