//! An update stops when a larger share of its new tasks has failed than its settings tolerate.

use std::collections::{BTreeMap, BTreeSet};

use actors::store::View;
use protocol::{
    id::ServiceId,
    objects::{Service, Task, TaskState},
    reason::StatusReason,
    wire::{update_config::FailureAction, update_status::UpdateState},
};

use crate::{
    counts::Counts,
    replay::Transition,
    services::{
        MOVED, UpdateSettings, accepts, ended_at, instance, is_global, is_of_update, is_wanted,
        update_state,
    },
};

/// How many steps of an update can follow too many failures: one was in flight, and another was
/// planned before the store event with the last failure arrived.
const LATE_STEPS_MAX: u32 = 2;

/// How many steps each update iteration has taken after too many failures.
#[derive(Default)]
pub struct Failures {
    late: BTreeMap<(ServiceId, u32), u32>,
}

impl Failures {
    /// Checks the updates that a transaction has continued or completed.
    pub fn check(&mut self, transition: &Transition, counts: &Counts) {
        for id in advanced(transition) {
            let Some(service) = transition.before.service(id) else { continue };
            counts.count("check: failed updates stop");
            if !has_failed(&transition.before, service) {
                continue;
            }
            let late = self.late.entry((id.clone(), service.update_iteration)).or_default();
            *late += 1;
            assert!(
                *late <= LATE_STEPS_MAX,
                "failures: the update of {id} goes on after too many failures"
            );
        }
    }
}

/// The services whose update a transaction has continued or completed.
fn advanced(Transition { before, after, changes }: &Transition) -> BTreeSet<&ServiceId> {
    let replaced = changes.tasks.values().filter(|change| change.before.is_none());
    let replaced = replaced.filter_map(|change| change.after.as_ref());
    let replaced = replaced.filter(|task| ![0, MOVED].contains(&task.update_iteration));
    let replaced = replaced.map(|task| &task.service_id);
    let state = |view: &View, id: &ServiceId| view.service(id).map(|service| update_state(service));
    let over = [Some(UpdateState::Completed), Some(UpdateState::RollbackCompleted)];
    let completed = changes.services.keys();
    let completed = completed
        .filter(|id| state(before, id) != state(after, id) && over.contains(&state(after, id)));
    replaced.chain(completed).collect()
}

/// Whether too many tasks of an update in progress have certainly failed. The updater compares them
/// with fewer instances.
fn has_failed(view: &View, service: &Service) -> bool {
    let settings = UpdateSettings::of(service);
    let is_watched = settings.failure_action != FailureAction::Continue
        && [UpdateState::Updating, UpdateState::RollbackStarted].contains(&update_state(service));
    // The updater ignores nodes that may not get a new task, and instances that are free.
    let is_counted = |task: &Task| {
        let node = view.node(&task.node_id);
        is_wanted(task) && (!is_global(service) || node.is_some_and(|node| accepts(service, node)))
    };
    let tasks: Vec<_> = view.tasks_of_service(&service.id).collect();
    let instances = |is_meant: &dyn Fn(&Task) -> bool| {
        let tasks = tasks.iter().filter(|task| is_meant(task));
        tasks.map(|task| instance(view, task)).collect::<BTreeSet<_>>()
    };
    let (all, counted) = (instances(&|_| true), instances(&is_counted));
    let failed = instances(&|task| is_failure(service, task, settings.monitor));
    let failed = failed.intersection(&counted).count();
    is_watched && failed as f32 > settings.max_failure_ratio * all.len() as f32
}

/// Whether the current update has created a task that ended by itself too early. If the clocks of
/// leaders differ, it can seem to end before it ran.
fn is_failure(service: &Service, task: &Task, monitor: i64) -> bool {
    let ends = [TaskState::COMPLETE, TaskState::FAILED, TaskState::REJECTED];
    let ran = ended_at(task).abs_diff(task.running_since);
    is_of_update(service, task)
        && ends.contains(&task.status.state)
        && !task.status.message.is(StatusReason::Evicted)
        && (task.running_since == 0 || ran <= monitor.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use protocol::{
        objects::Object,
        wire::{ReplicatedService, UpdateConfig, UpdateStatus, service_spec::Mode},
    };

    use super::*;
    use crate::replay::testing::{service, task, view, write};

    /// Replaces this number of instances, one by one, after a task of the update was rejected with
    /// this message.
    fn go_on(failure_action: FailureAction, message: &str, steps: u64) {
        let mut service = service(Mode::Replicated(ReplicatedService { replicas: 9 }), 1);
        let update = UpdateConfig { failure_action: failure_action.into(), ..Default::default() };
        Arc::make_mut(&mut service.spec).update = Some(update);
        service.update_iteration = 2;
        let state = UpdateState::Updating.into();
        service.update_status = Some(UpdateStatus { state, ..Default::default() });
        let new = |slot: u64, state| Task {
            update_iteration: 2,
            ..task(&format!("t{slot}"), slot, TaskState::RUNNING, state)
        };
        let mut rejected = new(1, TaskState::REJECTED);
        rejected.status.message = message.into();
        let mut store = view([Object::from(service), rejected.into()]);
        let (mut failures, counts) = (Failures::default(), Counts::default());
        for slot in 2..2 + steps {
            let step = write(&store, [new(slot, TaskState::NEW)]);
            failures.check(&step, &counts);
            store = step.after;
        }
    }

    #[test]
    fn steps_that_were_in_flight_are_tolerated() {
        go_on(FailureAction::Pause, "preparing", 2);
        go_on(FailureAction::Continue, "preparing", 8);
    }

    #[test]
    fn task_that_no_longer_fits_its_node_has_not_failed() {
        go_on(FailureAction::Pause, protocol::reason::EVICTED, 8);
    }

    #[test]
    #[should_panic(expected = "failures: the update of s goes on after too many failures")]
    fn failed_update_that_goes_on_is_found() {
        go_on(FailureAction::Rollback, "preparing", 3);
    }
}
