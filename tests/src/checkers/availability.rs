//! An update does not stop a running task on a healthy node without another one: with START_FIRST
//! one that runs, with STOP_FIRST one that will, and whose image is on its node. How many wait for
//! their new task at once is up to `parallelism`.

use protocol::{
    objects::{Service, Task, TaskState},
    reason::StatusReason,
    wire::update_config::UpdateOrder,
};

use super::volumes::mounts;
use crate::{
    counts::Counts,
    replay::Transition,
    services::{
        UpdateSettings, has_containers, is_job, is_outdated, is_wanted, may_run, only_pulls, others,
    },
    storage::SINGLE,
};

/// Checks the tasks that a transaction has stopped.
pub fn check(Transition { before, after, changes }: &Transition, counts: &Counts) {
    for (id, change) in &changes.tasks {
        let ran = change
            .before
            .as_ref()
            .is_some_and(|task| is_wanted(task) && task.status.state == TaskState::RUNNING);
        let stopped = change.after.as_ref().filter(|task| {
            ran && task.desired_state == TaskState::SHUTDOWN
                && task.status.state == TaskState::RUNNING
        });
        let Some(task) = stopped else { continue };
        let service = after.service(&task.service_id).filter(|service| !is_job(service));
        let Some((service, node)) = service.zip(before.node(&task.node_id)) else { continue };
        // Other loops stop tasks that are up to date, or whose node cannot keep them.
        if !is_outdated(service, task) || !may_run(service, node) {
            continue;
        }
        let mut beside = others(after, task);
        beside.retain(|other| is_wanted(other));
        let is_running = beside.iter().any(|other| other.status.state == TaskState::RUNNING);
        let lacks_room = lacks_room(service);
        let is_replaced = match UpdateSettings::of(service).order {
            _ if has_containers(service) && !is_running => {
                counts.count("check: updates wait for images");
                beside.iter().any(|other| {
                    before
                        .task(&other.id)
                        .is_some_and(|it| has_pulled(it) || needs_volume_of(it, task))
                })
            }
            UpdateOrder::StartFirst => is_running || lacks_room && !beside.is_empty(),
            UpdateOrder::StopFirst => !beside.is_empty(),
        };
        assert!(is_replaced, "availability: an update stops {id} before another task runs");
        counts.count("check: updates keep tasks running");
        if lacks_room {
            counts.count("seen: no room beside an old task");
        }
    }
}

/// Whether a task has no node, and so cannot pull, until the old one has released its cluster volume.
fn needs_volume_of(new: &Task, old: &Task) -> bool {
    let is_unplaced = new.status.state == TaskState::PENDING && !new.status.err.is_empty();
    is_unplaced && mounts(new, SINGLE) && mounts(old, SINGLE)
}

fn has_pulled(task: &Task) -> bool {
    let status = &task.status;
    only_pulls(task)
        && (status.state == TaskState::READY || status.message.is(StatusReason::Pulled))
}

/// Whether old tasks of a service stop first because no node has room for the new ones.
pub(super) fn lacks_room(service: &Service) -> bool {
    service.update_status.as_ref().is_some_and(|status| status.reason().stopped_first > 0)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use protocol::{
        objects::{Object, Task},
        wire::{ReplicatedService, UpdateConfig, UpdateStatus, service_spec::Mode},
    };

    use super::*;
    use crate::replay::testing::{node, of_revision, service, task, view, write};

    const RUNNING: TaskState = TaskState::RUNNING;

    /// Stops an outdated task that runs, beside a new one in this state.
    fn stop(order: UpdateOrder, new: Option<TaskState>, message: &str) {
        let mut service = service(Mode::Replicated(ReplicatedService { replicas: 1 }), 1);
        let update = UpdateConfig { order: order.into(), ..Default::default() };
        Arc::make_mut(&mut service.spec).update = Some(update);
        let old = of_revision(0, task("a", 1, RUNNING, RUNNING));
        let new = new.map(|state| of_revision(1, task("b", 1, RUNNING, state)));
        let objects = [Object::from(node()), service.clone().into(), old.clone().into()];
        let store = view(objects.into_iter().chain(new.map(Object::from)));
        let status = UpdateStatus { message: message.to_owned(), ..Default::default() };
        service.update_status = Some(status);
        let stopped = Task { desired_state: TaskState::SHUTDOWN, ..old };
        let written = write(&store, [Object::from(service), stopped.into()]);
        check(&written, &Counts::default());
    }

    #[test]
    fn update_may_stop_what_is_replaced() {
        stop(UpdateOrder::StartFirst, Some(RUNNING), "update in progress");
        stop(UpdateOrder::StopFirst, Some(TaskState::NEW), "update in progress");
        let message = "update in progress; 1 task stops first: no room beside the old one";
        stop(UpdateOrder::StartFirst, Some(TaskState::PENDING), message);
    }

    #[test]
    #[should_panic(expected = "availability: an update stops a before another task runs")]
    fn old_task_that_stops_too_early_is_found() {
        stop(UpdateOrder::StartFirst, Some(TaskState::NEW), "update in progress");
    }

    #[test]
    #[should_panic(expected = "availability: an update stops a before another task runs")]
    fn old_task_that_is_not_replaced_is_found() {
        stop(UpdateOrder::StopFirst, None, "update in progress");
    }
}
