//! A manual rollback restores the previous spec, and an update is only completed when all tasks are up to date.
//! Once the cluster has converged, no update is in progress.

use std::sync::Arc;

use actors::store::View;
use protocol::{
    objects::{Service, Task, TaskState},
    wire::update_status::UpdateState,
};

use crate::{
    counts::Counts,
    replay::Transition,
    services::{
        accepts, has_just_changed, has_limited_restarts, is_global, is_job, is_of_update,
        is_outdated, is_rollback, is_wanted, others, update_state,
    },
};

/// Checks the updates whose state a transaction has changed.
pub fn check(Transition { after, changes, .. }: &Transition, counts: &Counts) {
    for (id, change) in &changes.services {
        let Some((old, new)) = change.before.as_ref().zip(change.after.as_ref()) else { continue };
        let state = update_state(new);
        if state == update_state(old) {
            continue;
        }
        match state {
            UpdateState::RollbackStarted if !is_rollback(old) && new.previous_spec.is_some() => {
                let is_restored = old.previous_spec.as_ref() == Some(&new.spec);
                assert!(is_restored, "updates: the rollback of {id} does not restore the old spec");
                counts.count("check: rollbacks restore the old spec");
            }
            UpdateState::Completed | UpdateState::RollbackCompleted => {
                let mut left = outdated(after, new);
                let left = left.find(|task| !is_just_replaceable(after, new, task));
                let left = left.map(|task| &task.id);
                assert_eq!(left, None, "updates: the update of {id} is completed without a task");
                counts.count("check: completed updates are complete");
            }
            UpdateState::Paused | UpdateState::RollbackPaused => {
                counts.count("seen: update paused");
            }
            UpdateState::Unknown | UpdateState::Updating | UpdateState::RollbackStarted => {}
        }
    }
}

/// What an update still has to do, when the cluster has converged.
pub fn unfit(view: &View, service: &Service) -> Option<String> {
    let state = update_state(service);
    let is_over = [UpdateState::Unknown, UpdateState::Completed, UpdateState::RollbackCompleted];
    if is_job(service) {
        None
    } else if is_over.contains(&state) {
        let left = outdated(view, service).next();
        left.map(|task| format!("the update is over, and {} is outdated", task.id))
    } else {
        Some(format!("the update is {state:?}"))
    }
}

/// The tasks that run and that an update has to replace.
fn outdated<'v>(view: &'v View, service: &'v Service) -> impl Iterator<Item = &'v Arc<Task>> {
    view.tasks_of_service(&service.id).filter(move |task| {
        is_wanted(task)
            && task.status.state == TaskState::RUNNING
            && is_outdated(service, task)
            && is_replaceable(view, service, task)
    })
}

/// Whether the updater may have completed an update before it knew that the node of a global task
/// accepts another one. The task is then left for the next update.
fn is_just_replaceable(view: &View, service: &Service, task: &Task) -> bool {
    let node = view.node(&task.node_id).filter(|_| is_global(service));
    node.is_some_and(|node| has_just_changed(view, node))
}

/// Whether an update can replace a task. It cannot on a node that may not get another task, nor if
/// the new task has failed beside the old one and the restart policy allows no other.
pub(super) fn is_replaceable(view: &View, service: &Service, task: &Task) -> bool {
    let is_accepted = view.node(&task.node_id).is_some_and(|node| accepts(service, node));
    let mut others = others(view, task).into_iter();
    let has_failed = others.any(|other| is_of_update(service, other));
    (!is_global(service) || is_accepted)
        && !(has_failed && service.task_spec().is_some_and(has_limited_restarts))
}

#[cfg(test)]
mod tests {
    use protocol::{
        objects::Object,
        wire::{
            GlobalService, ReplicatedService, UpdateStatus, node_spec::Availability,
            service_spec::Mode,
        },
    };

    use super::*;
    use crate::replay::testing::{node, of_revision, service, task, view, write};

    const MODE: Mode = Mode::Replicated(ReplicatedService { replicas: 1 });

    fn in_state(state: UpdateState, service: Service) -> Service {
        let status = UpdateStatus { state: state.into(), ..Default::default() };
        Service { update_status: Some(status), ..service }
    }

    /// Rolls back from revision 2 to another one, although revision 1 was the previous one.
    fn roll_back(revision: u64) {
        let previous_spec = Some(service(MODE, 1).spec);
        let updated = Service { previous_spec, ..service(MODE, 2) };
        let store = view([in_state(UpdateState::Updating, updated)]);
        let restored = in_state(UpdateState::RollbackStarted, service(MODE, revision));
        let restored = Service { previous_spec: Some(service(MODE, 2).spec), ..restored };
        check(&write(&store, [restored]), &Counts::default());
    }

    /// Completes an update to revision 2 while a task of another revision runs.
    fn complete(revision: u64) {
        let running = of_revision(revision, task("a", 1, TaskState::RUNNING, TaskState::RUNNING));
        let updating = in_state(UpdateState::Updating, service(MODE, 2));
        let store = view([Object::from(updating.clone()), running.into()]);
        assert!(unfit(&store, &updating).is_some());
        let completed = in_state(UpdateState::Completed, updating);
        check(&write(&store, [completed.clone()]), &Counts::default());
        assert_eq!(unfit(&store, &completed), None);
    }

    #[test]
    fn updates_end_at_their_spec() {
        roll_back(1);
        complete(2);
    }

    #[test]
    fn node_that_becomes_active_needs_another_update() {
        let updating = in_state(UpdateState::Updating, service(Mode::Global(GlobalService {}), 2));
        let completed = in_state(UpdateState::Completed, updating.clone());
        let mut paused = node();
        Arc::make_mut(&mut paused.spec).set_availability(Availability::Pause);
        let running = of_revision(1, task("a", 0, TaskState::RUNNING, TaskState::RUNNING));
        let store = view([Object::from(paused), updating.into(), running.into()]);
        assert_eq!(unfit(&store, &completed), None);
        let transition = write(&store, [Object::from(node()), completed.clone().into()]);
        check(&transition, &Counts::default());
        assert!(unfit(&transition.after, &completed).is_some());
    }

    #[test]
    #[should_panic(expected = "updates: the rollback of s does not restore the old spec")]
    fn rollback_to_another_spec_is_found() {
        roll_back(2);
    }

    #[test]
    #[should_panic(expected = "updates: the update of s is completed without a task")]
    fn incomplete_update_is_found() {
        complete(1);
    }
}
