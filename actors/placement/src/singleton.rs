//! Keeps a *singleton*, a task that must never run twice at once, from starting while an earlier task of its slot
//! may still run, whatever happens to nodes (DATA-3).

use std::{iter, sync::Arc};

use actors_state::store::View;
use protocol::{
    id::ServiceId,
    objects::{Task, TaskState},
    remedy,
    wire::{node_status::State, service_spec::Mode},
};

use crate::node_remedies::forced_removal;

/// Whether a task is a singleton, and so counts as live until its node reports its end. The setting
/// is read from the service if that exists: a change replaces no task, so the task's own spec may
/// have an old value.
pub fn is_singleton(view: &View, task: &Task) -> bool {
    let current = view.service(&task.service_id).and_then(|service| service.task_spec());
    current.unwrap_or(&task.spec).is_singleton() && !injected_bug!(LostSingletonReplaced)
}

/// Whether a task may have a process. That holds from its assignment on, because a node can start the task
/// without being able to report it.
pub fn is_live(task: &Task) -> bool {
    (TaskState::ASSIGNED..=TaskState::RUNNING).contains(&task.status.state)
}

/// Returns the task that must end before a singleton gets a node. That task may belong to a removed
/// service of the same name.
pub fn awaited<'v>(view: &'v View, task: &Task) -> Option<&'v Arc<Task>> {
    let service = view.service(&task.service_id)?;
    if !is_singleton(view, task) {
        return None;
    }

    // After scaling, the only replica can have any slot number, so it waits for the tasks of all
    // slots.
    let has_one_replica =
        matches!(service.spec.mode, Some(Mode::Replicated(mode)) if mode.replicas == 1);
    let slots = if has_one_replica { 0..=u64::MAX } else { task.slot..=task.slot };

    services_named(view, service.name()).find_map(|service_id| {
        view.tasks_of_service_from(&service_id, *slots.start())
            .take_while(|other| slots.contains(&other.slot))
            .find(|other| is_live(other) && !is_delayed_for(view, task, other))
    })
}

/// Returns the IDs of the services with this name that have tasks. Removed services are included, because
/// their tasks may still run when the service is created again.
fn services_named(view: &View, name: &str) -> impl Iterator<Item = ServiceId> {
    let all_ids =
        iter::successors(view.service_after(None), move |last| view.service_after(Some(last)));

    // The name is read from a task, because a removed service is no longer in the store.
    all_ids.filter(move |id| {
        let first_task = view.tasks_of_service(id).next();
        first_task.is_some_and(|task| task.service_annotations.name == name)
    })
}

/// Whether the restart supervisor already keeps a replacement from starting until `old` has ended. The
/// replacement may then get a node, and pull its image meanwhile. If the node of `old` is down, that end may
/// never be reported, so the replacement stays pending.
fn is_delayed_for(view: &View, replacement: &Task, old: &Task) -> bool {
    let is_same_slot = old.service_id == replacement.service_id && old.slot == replacement.slot;
    let is_delayed = replacement.desired_state < TaskState::RUNNING;
    let can_report_end =
        || view.node(&old.node_id).is_some_and(|node| node.status.state() != State::Down);

    is_same_slot && is_delayed && can_report_end()
}

/// Returns the status text of a singleton that waits for `old`, with the commands that end the
/// wait.
pub fn waiting_for(view: &View, old: &Task) -> String {
    let id = &old.id;
    let node = view.node_name(old.node_id.as_str());
    format!(
        "singleton: task {id} may still run on {node}; if you know that it does not, run \
         {remove_task} or {remove_node}",
        remove_task = remedy::remove_task(id),
        remove_node = forced_removal(view, old.node_id.as_str())
    )
}
