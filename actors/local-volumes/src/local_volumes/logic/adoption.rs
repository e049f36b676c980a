//! Binds slots whose tasks got their node without a binding, as under a leader of an older release. Also undoes the
//! bindings of tasks that their node has rejected.
//!
//! The *record* of a volume stores what the nodes answered when the leader searched them for the volume.

use actors_loops::orchestrator::task::{creation_order, is_wanted};
use actors_placement::{
    bindings::{self, BindingChange, binding},
    singleton::is_live,
};
use actors_state::store::View;
use protocol::{id::ServiceId, objects::Task, swarm::VolumeRecord};

/// Returns the changes that make the bindings of a slot agree with its tasks. The first rule that
/// applies decides: undo the binding of a rejected task, follow the live task, or follow the last
/// task that has run.
pub(crate) fn of_slot(view: &View, service: &ServiceId, slot: u64) -> Vec<BindingChange> {
    let tasks = || view.tasks_in_slot(service, slot);
    let reversals: Vec<_> = tasks().flat_map(|task| bindings::reversals(view, task)).collect();
    if !reversals.is_empty() {
        return reversals;
    }

    // The tasks of a job can run on several nodes at once, so none shows where its data is.
    let replicas = || tasks().filter(|task| task.job_iteration.is_none());

    let live = replicas().filter(|task| is_wanted(task) && is_live(task));
    if let Some(newest) = live.max_by_key(|task| creation_order(task)) {
        return follow_live_task(view, newest);
    }

    let once_running = replicas().filter(|task| task.running_since != 0);
    match once_running.max_by_key(|task| creation_order(task)) {
        Some(last) => follow_ended_task(view, last),
        None => Vec::new(),
    }
}

/// Returns the changes that bind the volumes of a live task to its node. Bindings that name this node already are left
/// alone.
fn follow_live_task(view: &View, task: &Task) -> Vec<BindingChange> {
    let mut changes = bindings::changes(view, task);
    changes.retain(|change| {
        let stored = binding(view, &change.volume, &change.user);
        stored.is_none_or(|stored| stored.node_id != change.binding.node_id)
    });
    changes
}

/// Returns the changes that bind the volumes of an ended task to its node, but only for volumes with neither a binding
/// nor a record. A volume with a record may be unbound on purpose, as after `swarmctl volume release`.
fn follow_ended_task(view: &View, task: &Task) -> Vec<BindingChange> {
    let mut changes = bindings::changes(view, task);
    changes.retain(|change| {
        let has_record = view.state_version::<VolumeRecord>(&change.volume).is_some();
        !has_record && binding(view, &change.volume, &change.user).is_none()
    });
    changes
}
