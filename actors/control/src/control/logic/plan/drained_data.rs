//! What a drain means for data that no running task with bound volumes accounts for: bind mounts, the volumes of
//! services without a task, and the unbound volumes of images.

use std::{collections::BTreeMap, sync::Arc};

use actors_loops::orchestrator::task::{is_global, is_wanted};
use actors_placement::{
    bindings::{VolumeUser, binding, image_volumes, pinned::pinned_service},
    spec::satisfies_constraints,
};
use actors_state::store::View;
use protocol::{
    local_volume::is_system_path,
    objects::{Node, Service, Task},
    wire::{Mount, mount::Type},
};

use crate::control::logic::volume_warnings::consequence_of_leaving;

/// The most warnings about one drain.
const WARNINGS_MAX: usize = 200;

/// Whether a service has bind mounts or port addresses, and constraints that allow only this node, as `up` sets them.
pub(super) fn is_held_by_mounts(view: &View, service: &Service, node: &Node) -> bool {
    let Some(spec) = service.task_spec() else { return false };
    let has_constraints = !service.spec.constraints().is_empty();
    let needs_node = bind_mounts(service).next().is_some()
        || spec.instructions().port_addresses().next().is_some();
    if !has_constraints || !needs_node || is_global(service) {
        return false;
    }

    let mut others = view.nodes().filter(|other| other.id != node.id);
    satisfies_constraints(spec, node) && !others.any(|other| satisfies_constraints(spec, other))
}

/// Returns the warnings about the services that have data on a node, ordered by their names.
pub(super) fn warnings(view: &View, node: &Node) -> Vec<String> {
    let wanted = view.tasks_on_node(&node.id).filter(|task| is_wanted(task));
    let task_of_service: BTreeMap<_, _> = wanted.map(|task| (&task.service_id, task)).collect();

    let mut warnings = Vec::new();
    for service in view.services().filter(|service| !is_global(service)) {
        if service.runs().is_some_and(|runs| runs.is_one_off()) {
            continue;
        }

        if is_held_by_mounts(view, service, node) {
            warnings.push(held_by_mounts(view, service, node));
        } else if let Some(task) = task_of_service.get(&service.id) {
            warnings.extend(leaves_files(view, service, node));
            warnings.extend(leaves_image_volumes(view, service, task));
        } else {
            warnings.extend(idle_volume(view, service, node));
        }
    }

    warnings.sort();
    if warnings.len() > WARNINGS_MAX {
        let omitted = warnings.split_off(WARNINGS_MAX).len();
        warnings.push(format!("{omitted} more warnings about data are left out"));
    }
    warnings
}

fn bind_mounts(service: &Service) -> impl Iterator<Item = &Mount> {
    let mounts = service.spec.container().into_iter().flat_map(|container| &container.mounts);
    mounts.filter(|mount| mount.r#type() == Type::Bind)
}

/// Says that a service cannot leave a node, and how to take it elsewhere with its data.
fn held_by_mounts(view: &View, service: &Arc<Service>, node: &Node) -> String {
    let sources = Vec::from_iter(bind_mounts(service).map(|mount| mount.source.as_str()));
    let cause = if sources.is_empty() {
        "its port addresses".to_owned()
    } else {
        format!("its bind mounts ({})", sources.join(", "))
    };

    format!(
        "{} cannot start elsewhere, because {cause} hold it on {}: it waits until that node is \
         active again; to move it, {}",
        service.name(),
        view.node_name(node.id.as_str()),
        steps_to_leave(view, service).join(", then ")
    )
}

/// Returns what an operator does to run a held service on another node.
fn steps_to_leave(view: &View, service: &Arc<Service>) -> Vec<String> {
    if let Some(pinned) =
        pinned_service(view, service).filter(|pinned| pinned.obstacle_to_move(view).is_none())
        && (!pinned.paths.is_empty() || VolumeUser::in_slot(view, service, 1).is_some())
    {
        return vec!["drain the node with --move-volumes".to_owned()];
    }

    let mut steps = Vec::new();
    if bind_mounts(service).any(|mount| !is_system_path(&mount.source)) {
        steps.push("copy its files once it has stopped, and mount their absolute paths".to_owned());
    }

    steps.push("give it a constraint for the new node".to_owned());
    if service.spec.is_of_project() {
        steps.push(
            "deploy with --reset-mounts, which places all mounts of the project again".to_owned(),
        );
    }
    if let Some(user) = VolumeUser::in_slot(view, service, 1) {
        steps.push(format!("move volume {} there", user.volumes[0].name));
    }
    steps
}

/// Warns if a service that is free to leave a node writes to files of that node.
fn leaves_files(view: &View, service: &Service, node: &Node) -> Option<String> {
    let written =
        bind_mounts(service).filter(|mount| !mount.readonly && !is_system_path(&mount.source));
    let sources = Vec::from_iter(written.map(|mount| mount.source.as_str()));
    if sources.is_empty() {
        return None;
    }

    Some(format!(
        "{} writes to bind mounts ({}), whose files stay on {}: on another node, it gets the \
         files of that node",
        service.name(),
        sources.join(", "),
        view.node_name(node.id.as_str())
    ))
}

/// Warns if a task has volumes of its image to which it is not bound, as one of several replicas.
fn leaves_image_volumes(view: &View, service: &Service, task: &Task) -> Option<String> {
    let volumes = image_volumes::kept(view, service, &task.spec, task.slot);
    if volumes.is_empty() || service.spec.binds_image_volumes() {
        return None;
    }

    let paths = Vec::from_iter(volumes.into_iter().map(|volume| volume.path));
    Some(format!(
        "{} starts elsewhere without the data in the volumes of its image ({}), because several \
         replicas are not bound to them: `sticky: require` under x-swarm binds them",
        service.name(),
        paths.join(", ")
    ))
}

/// Warns if a service without a task on a node is bound to it, such as a job between its runs.
fn idle_volume(view: &View, service: &Arc<Service>, node: &Node) -> Option<String> {
    let user = VolumeUser::in_slot(view, service, 1)?;
    let node_id = node.id.as_str();
    let volume = user.volumes.iter().find(|volume| {
        binding(view, &volume.name, &user.name).is_some_and(|bound| bound.node_id == node_id)
    })?;

    Some(consequence_of_leaving(view, &user, &volume.name, node_id))
}
