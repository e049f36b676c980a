//! Specs of services: how large they may be, whether a task still has the current one, and which
//! earlier ones a service keeps.

use std::sync::Arc;

use actors_state::store::TRANSACTION_BYTES_MAX;
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    constraint::Constraint,
    container_option::KEEP_IMAGE_VOLUMES,
    docker_api::has_same_role,
    objects::{EarlierSpec, List, Node, Service, Task, TaskState},
    wire::{ServiceSpec, TaskSpec},
};

/// The maximum encoded size of a spec. Its endpoint and its log driver count twice, because
/// services and tasks store them twice.
///
/// An update writes the old and the new spec in one transaction, and a restart the old and the new
/// task. A larger spec could never be replaced, so it is rejected. The space that remains in the
/// transaction is for the other fields of two tasks. They include the cluster's log driver if the
/// spec has none (`TASK_DEFAULTS_BYTES_MAX`).
pub const SPEC_BYTES_MAX: usize = TRANSACTION_BYTES_MAX / 2 - 64 * 1024;

/// The maximum encoded size of all earlier specs of a service. Every write of the service has them.
const HISTORY_BYTES_MAX: usize = 128 * 1024;

/// The maximum encoded size of the version, the time and the tags of an earlier spec.
const ENTRY_BYTES_MAX: usize = 64;

/// The encoded size of a spec, as [`SPEC_BYTES_MAX`] limits it.
pub fn spec_bytes(spec: &ServiceSpec) -> usize {
    let endpoint = spec.endpoint.as_ref().map_or(0, Message::encoded_len);
    let log_driver = spec.task.as_ref().and_then(|task| task.log_driver.as_ref());
    spec.encoded_len() + endpoint + log_driver.map_or(0, Message::encoded_len)
}

/// The space for further specs in a transaction that writes a service with its current and its
/// previous spec. Large ones leave none.
pub fn free_bytes(service: &Service) -> usize {
    let previous = service.previous_spec.as_ref().map_or(0, |spec| spec_bytes(spec));
    (2 * SPEC_BYTES_MAX).saturating_sub(spec_bytes(&service.spec) + previous)
}

/// Whether a task is outdated and must be replaced. The rules are in
/// `docs/internals/design/updater.md#outdated-tasks`.
pub fn is_dirty(task: &Task, service: &Service, node: Option<&Arc<Node>>) -> bool {
    if task.spec_version.is_some() && task.spec_version == service.spec_version {
        return false;
    }
    if !has_same_role(Some(&task.service_annotations), service.spec.annotations.as_ref()) {
        return true;
    }
    let nothing = TaskSpec::default();
    let asked = service.task_spec().unwrap_or(&nothing);
    let endpoint = task.endpoint.as_ref().map(|endpoint| &endpoint.spec);
    if endpoint.is_some_and(|endpoint| *endpoint != service.spec.endpoint) {
        return true;
    }
    if *task.spec == *asked {
        return false;
    }
    // Registry credentials do not matter once the image is pulled.
    let has_image = task.desired_state <= TaskState::RUNNING
        && (TaskState::READY..=TaskState::RUNNING).contains(&task.status.state);
    let mut kept = comparable(&task.spec, has_image, task.slot);
    let mut asked = comparable(asked, has_image, task.slot);
    if has_no_image_volumes(task) {
        for container in kept.container_mut().into_iter().chain(asked.container_mut()) {
            container.remove_option(KEEP_IMAGE_VOLUMES);
        }
    }

    let placement = asked.placement.clone();
    let differs_in_placement_only = TaskSpec { placement, ..kept } == asked;
    !differs_in_placement_only
        || (task.spec.placement != asked.placement
            && !node.is_some_and(|node| satisfies_constraints(&asked, node)))
}

fn comparable(spec: &TaskSpec, has_image: bool, slot: u64) -> TaskSpec {
    let mut spec = spec.clone();
    let Some(container) = spec.container_mut() else { return spec };

    if has_image {
        container.pull_options = None;
    }
    // Scaling changes how a spec names an anonymous volume, but the first slot keeps the same volume.
    if slot == 1 {
        for mount in &mut container.mounts {
            mount.source = mount.first_volume().to_owned();
        }
    }
    spec
}

/// Whether a task has reported that its image adds no volume, so that it does not matter whether such volumes are kept.
pub fn has_no_image_volumes(task: &Task) -> bool {
    let declared = task.status.container.as_ref().and_then(|status| status.image_volumes.as_ref());
    declared.is_some_and(|declared| declared.paths.iter().all(|path| task.spec.has_mount_at(path)))
}

/// Whether a node satisfies the constraints of a task spec. The control API refuses invalid
/// constraints. Those that were stored in another way are ignored, as by the scheduler.
pub fn satisfies_constraints(spec: &TaskSpec, node: &Node) -> bool {
    let Some(placement) = &spec.placement else { return true };
    let constraints = Constraint::parse_all(&placement.constraints).unwrap_or_default();
    constraints.iter().all(|constraint| constraint.matches(node))
}

/// The history after an automatic rollback. Its length stays, because the replaced spec takes the
/// place of the restored one.
pub fn history(old: &Service, new: &Service, now: Timestamp) -> List<EarlierSpec> {
    history_up_to(old.history.len(), old, new, now)
}

/// The history of a service whose spec changes: the replaced spec, then the earlier ones, at most
/// `specs_max`. Each version is in it once, and the version that a rollback restores is not earlier
/// any more.
pub fn history_up_to(
    specs_max: usize,
    old: &Service,
    new: &Service,
    now: Timestamp,
) -> List<EarlierSpec> {
    let version = old.spec_version.unwrap_or_default();
    // Tools that send the same spec again and again would soon fill the history with it.
    let replaced = (!old.spec.is_equivalent_to(&new.spec)).then(|| EarlierSpec {
        spec: old.spec.clone(),
        version,
        replaced_at: Some(now),
    });
    let is_current = |earlier: &EarlierSpec| Some(earlier.version) == new.spec_version;
    let earlier = old.history.iter().filter(|one| one.version != version && !is_current(one));
    let stable = new.stable_spec_copy();
    let free = free_bytes(new).saturating_sub(stable.map_or(0, Message::encoded_len));
    let mut free = free.min(HISTORY_BYTES_MAX);
    let fits = |one: &EarlierSpec| {
        let left = free.checked_sub(one.spec.encoded_len() + ENTRY_BYTES_MAX);
        free = left.unwrap_or_default();
        left.is_some()
    };
    replaced.into_iter().chain(earlier.cloned()).take(specs_max).take_while(fits).collect()
}

#[cfg(test)]
mod tests {
    use protocol::{
        local_volume::SLOT_SUFFIX,
        wire::{ContainerSpec, Mount, task_spec::Runtime},
    };

    use super::*;

    fn mounting(volume: &str) -> TaskSpec {
        let mounts = vec![Mount::of_project_volume("shop", volume, "/data")];
        let runtime = Some(Runtime::Container(ContainerSpec { mounts, ..Default::default() }));

        TaskSpec { runtime, ..Default::default() }
    }

    #[test]
    fn volume_for_each_replica_changes_nothing_for_the_first_slot() {
        let single = mounting("data");
        let scaled = mounting(&format!("data{SLOT_SUFFIX}"));

        assert_eq!(comparable(&single, true, 1), comparable(&scaled, true, 1));
        assert_ne!(comparable(&single, true, 2), comparable(&scaled, true, 2));
    }
}
