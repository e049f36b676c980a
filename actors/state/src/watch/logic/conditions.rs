//! The filters of a watch. Each applies to certain kinds of objects and matches all others.

use std::mem;

use protocol::{
    objects::{Node, Object, Task},
    wire::{SelectByCustom, select_by::By},
};

/// The kind of a filter. An entry must not have two filters of one kind: they contradict each
/// other, or one is redundant.
pub(super) fn condition_kind(condition: &By) -> mem::Discriminant<By> {
    mem::discriminant(&match condition {
        By::IdPrefix(prefix) => By::Id(prefix.clone()),
        By::NamePrefix(prefix) => By::Name(prefix.clone()),
        By::CustomPrefix(custom) => By::Custom(custom.clone()),
        other @ (By::Id(_)
        | By::Name(_)
        | By::Custom(_)
        | By::ServiceId(_)
        | By::NodeId(_)
        | By::Slot(_)
        | By::DesiredState(_)
        | By::Role(_)
        | By::Membership(_)
        | By::ReferencedNetworkId(_)
        | By::ReferencedSecretId(_)
        | By::Kind(_)
        | By::ReferencedConfigId(_)) => other.clone(),
    })
}

/// Whether a filter matches. Names are case-sensitive.
pub(super) fn matches(condition: &By, object: &Object) -> bool {
    match condition {
        By::Id(id) => object.id().as_str() == id,
        By::IdPrefix(prefix) => object.id().as_str().starts_with(prefix.as_str()),
        By::Name(name) => own_name(object) == name,
        By::NamePrefix(prefix) => own_name(object).starts_with(prefix.as_str()),
        By::Custom(custom) => has_index(object, custom, |value| value == custom.value),
        By::CustomPrefix(custom) => {
            has_index(object, custom, |value| value.starts_with(custom.value.as_str()))
        }
        By::ServiceId(id) => of_task(object, |task| task.service_id.as_str() == id),
        By::NodeId(id) => of_task(object, |task| task.node_id.as_str() == id),
        By::Slot(slot) => of_task(object, |task| {
            task.service_id.as_str() == slot.service_id && task.slot == slot.slot
        }),
        By::DesiredState(state) => of_task(object, |task| task.desired_state.number() == *state),
        By::Role(role) => of_node(object, |node| node.role == *role),
        By::Membership(membership) => of_node(object, |node| node.spec.membership == *membership),
        By::Kind(kind) => !matches!(object, Object::Resource(it) if it.body.kind != *kind),
        By::ReferencedNetworkId(_) | By::ReferencedSecretId(_) | By::ReferencedConfigId(_) => true,
    }
}

/// The hostname of a node, and the name in the annotations of any other object.
fn own_name(object: &Object) -> &str {
    if let Object::Node(node) = object {
        return node.hostname();
    }
    object.annotations().map_or("", |annotations| &annotations.name)
}

fn has_index(object: &Object, custom: &SelectByCustom, fits: impl Fn(&str) -> bool) -> bool {
    let indices = object.annotations().map_or(&[][..], |annotations| &annotations.indices);
    indices.iter().any(|entry| entry.key == custom.index && fits(&entry.val))
}

fn of_task(object: &Object, holds: impl Fn(&Task) -> bool) -> bool {
    let Object::Task(task) = object else { return true };
    holds(task)
}

fn of_node(object: &Object, holds: impl Fn(&Node) -> bool) -> bool {
    let Object::Node(node) = object else { return true };
    holds(node)
}
