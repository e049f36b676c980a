//! Lets a one-off run of a global service use the copy of a volume on one of the service's nodes.
//!
//! Each of these nodes has data of its own, so no admin has to choose among the copies. Like its service, the run gets no
//! binding, which would tie all later runs to one node.

use actors_state::store::View;
use protocol::{
    objects::Service,
    swarm::{UnfinishedRestore, VolumeRecord},
    wire::{TaskSpec, service_spec::Mode},
};

use super::{MAIN, binding, key, record};

/// If `run` is a one-off run of a global service with this volume, returns the nodes on which the search has found a copy.
/// Returns none if the run is to treat the volume as any job does.
pub(super) fn nodes_with_copy(view: &View, run: &Service, volume: &str) -> Vec<String> {
    if !is_mounted_by_global_source(view, run, volume) {
        return Vec::new();
    }

    // Answers from before the task was created may be outdated.
    let answered_at = view.state_version::<VolumeRecord>(volume).unwrap_or_default();
    let is_outdated = view.tasks_of_service(&run.id).any(|task| answered_at <= task.created_index);

    let record = record(view, volume);
    let is_decided = record.is_released || binding(view, volume, MAIN).is_some();
    let is_restore_open = view.states::<UnfinishedRestore>(&key(volume, MAIN)).next().is_some();
    let is_busy = !record.hold_id.is_empty() || !record.outside_container.is_empty();

    if is_outdated || is_decided || is_restore_open || is_busy {
        return Vec::new();
    }
    record.found_node_ids
}

fn is_mounted_by_global_source(view: &View, run: &Service, volume: &str) -> bool {
    let source = run.runs().and_then(|runs| view.service(&runs.source_id.as_str().into()));
    let Some(source) = source else { return false };

    let is_global = matches!(source.spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)));
    let mut mounts = source.task_spec().into_iter().flat_map(TaskSpec::binding_mounts);

    is_global && mounts.any(|mount| mount.source == volume)
}
