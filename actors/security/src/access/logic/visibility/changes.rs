//! Which changes a watch reports to whom. The fields of their objects are a matter of the table.

use protocol::{
    operator::OperatorRole,
    wire::{self, object::Object, watch_message::Event},
};

/// Removes the changes that the other calls of an operator with this role do not show either.
pub fn select_for_operator(message: &mut wire::WatchMessage, role: OperatorRole) {
    if role == OperatorRole::Admin {
        return;
    }
    message.events.retain(|event| !is_for_admins(event));

    // The filter of a deployer leaves the join tokens.
    for object in objects_of(message) {
        if let Some(Object::Cluster(cluster)) = &mut object.object {
            *cluster = super::of_cluster(cluster);
        }
    }
}

/// Leaves only the objects for which Docker's API has events.
pub fn select_for_task(message: &mut wire::WatchMessage) {
    message.events.retain(|event| !is_for_admins(event));

    for object in objects_of(message) {
        object.object.take_if(|object| !has_docker_events(object));
    }
}

fn is_for_admins(event: &Event) -> bool {
    let mut objects = event.object.iter().chain(&event.old_object);
    objects.any(|object| matches!(object.object, Some(Object::Resource(_) | Object::Extension(_))))
}

fn has_docker_events(object: &Object) -> bool {
    matches!(
        object,
        Object::Config(_)
            | Object::Network(_)
            | Object::Node(_)
            | Object::Secret(_)
            | Object::Service(_)
    )
}

fn objects_of(message: &mut wire::WatchMessage) -> impl Iterator<Item = &mut wire::Object> {
    message.events.iter_mut().flat_map(|event| [&mut event.object, &mut event.old_object]).flatten()
}
