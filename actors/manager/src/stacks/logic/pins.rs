//! Reads and changes the *pin* of a spec, the constraint `node.id==ID`, which `swarmctl up` adds for bind mounts and
//! port addresses.

use protocol::wire::ServiceSpec;

/// Returns the ID of the node to which a spec is pinned.
pub(crate) fn pinned_node(spec: &ServiceSpec) -> Option<&str> {
    spec.constraints().iter().map(String::as_str).find_map(node_of_pin)
}

fn node_of_pin(constraint: &str) -> Option<&str> {
    let (key, value) = constraint.split_once("==")?;
    (key.trim() == "node.id").then_some(value.trim())
}

/// Moves a pin from the node `lost` to the node `target`, on which its volumes were restored.
pub(crate) fn move_pin(spec: &mut ServiceSpec, lost: &str, target: &str) {
    let Some(task) = &mut spec.task else { return };
    for constraint in task.placement.iter_mut().flat_map(|placement| &mut placement.constraints) {
        if node_of_pin(constraint) == Some(lost) {
            *constraint = format!("node.id=={target}");
        }
    }

    // The backup lacks bind mounts, so a task must fail rather than start with a new, empty folder.
    for mount in task.container_mut().into_iter().flat_map(|container| &mut container.mounts) {
        if let Some(options) = &mut mount.bind_options {
            options.createmountpoint = false;
        }
    }
}
