//! A slot or a node has one task of a service that runs or will run, whatever is still in flight
//! when a control loop decides. A second one only pulls its image, or is created by an update or a
//! move with START_FIRST.

use protocol::{
    objects::{Service, Task},
    wire::update_config::UpdateOrder,
};

use crate::{
    counts::Counts,
    replay::Transition,
    services::{MOVED, UpdateSettings, is_current, is_wanted, only_pulls, others},
};

/// Checks the tasks that a transaction has created.
pub fn check(Transition { after, changes, .. }: &Transition, counts: &Counts) {
    for change in changes.tasks.values().filter(|change| change.before.is_none()) {
        let task = change.after.as_ref().filter(|task| is_wanted(task));
        let Some((task, service)) = task.zip(task.and_then(|task| after.service(&task.service_id)))
        else {
            continue;
        };
        let mut beside = others(after, task);
        beside.retain(|other| is_wanted(other) && is_current(service, other));
        let ids: Vec<_> = beside.iter().map(|other| &other.id).collect();
        assert!(
            ids.len() <= usize::from(starts_first(service, task) || only_pulls(task)),
            "slots: {} is created beside {ids:?} in slot {} of {}, at index {}",
            task.id,
            task.slot,
            task.service_id,
            after.index()
        );
        counts.count("check: one task per slot");
    }
}

/// Whether an update or a move has created a task that starts before the old one stops. Moves have
/// the order of updates, also after a rollback.
fn starts_first(service: &Service, task: &Task) -> bool {
    let order = match task.update_iteration {
        0 => return false,
        MOVED => service.spec.update.map(|update| update.order()).unwrap_or_default(),
        _ => UpdateSettings::of(service).order,
    };
    order == UpdateOrder::StartFirst
}

#[cfg(test)]
mod tests {
    use protocol::{
        objects::{Object, TaskState},
        wire::{ReplicatedService, UpdateConfig, service_spec::Mode},
    };

    use super::*;
    use crate::replay::testing::{service, task, view, write};

    /// Creates a task beside one with this desired state, by an update with this order.
    fn create(beside: TaskState, order: Option<UpdateOrder>) {
        create_in(order.is_some().into(), beside, order);
    }

    /// The same in any update iteration.
    fn create_in(update_iteration: u32, beside: TaskState, order: Option<UpdateOrder>) {
        let mut service = service(Mode::Replicated(ReplicatedService { replicas: 1 }), 0);
        let update = order.map(|order| UpdateConfig { order: order.into(), ..Default::default() });
        std::sync::Arc::make_mut(&mut service.spec).update = update;
        let running = TaskState::RUNNING;
        let old = task("a", 1, beside, running);
        let store = view([Object::from(service), old.into()]);
        let new = task("b", 1, TaskState::READY, TaskState::NEW);
        let new = Task { update_iteration, ..new };
        check(&write(&store, [new]), &Counts::default());
    }

    #[test]
    fn second_task_is_allowed_beside_an_old_one() {
        create(TaskState::SHUTDOWN, None);
        create(TaskState::SHUTDOWN, Some(UpdateOrder::StopFirst));
        create(TaskState::RUNNING, Some(UpdateOrder::StartFirst));
        create_in(MOVED, TaskState::RUNNING, Some(UpdateOrder::StartFirst));
    }

    #[test]
    #[should_panic(expected = "slots: b is created beside [")]
    fn a_slot_that_is_taken_twice_is_found() {
        create(TaskState::RUNNING, None);
    }

    #[test]
    #[should_panic(expected = "slots: b is created beside [")]
    fn update_that_does_not_stop_the_old_task_is_found() {
        create(TaskState::RUNNING, Some(UpdateOrder::StopFirst));
    }

    #[test]
    #[should_panic(expected = "slots: b is created beside [")]
    fn move_that_does_not_stop_the_old_task_is_found() {
        create_in(MOVED, TaskState::RUNNING, None);
    }
}
