//! The names and the state of a node.

use protocol::wire::{Node, NodeSpec, node_spec::Availability, node_status::State};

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
