//! What single steps of an update write, as tables.

use std::sync::Arc;

use actors_state::{reconciler::TransactionCapacity, store::View};
use protocol::{
    objects::{EarlierSpec, Service},
    swarm::update_reason::Kind,
    wire::{
        ServiceSpec, UpdateConfig, UpdateStatus, restart_policy::RestartCondition,
        update_config::UpdateOrder, update_status::UpdateState,
    },
};
use rand::{SeedableRng, rngs::StdRng};

use super::{one_by_one, restarted, updated};
use crate::orchestrator::{
    instance::Instance,
    testing::{at, commit, served, spec},
    updater::logic::{
        apply::apply,
        policy::UpdateBasis,
        service_update::{PlannedStep, UpdateStep},
    },
};

/// The store after a step of the update of a service with these tasks.
fn applied(service: &Service, tasks: &str, step: UpdateStep) -> View {
    let planned = PlannedStep { basis: UpdateBasis::of(service), step };
    commit(&served(service, tasks), 200, |tx| {
        let (mut capacity, mut random) = (TransactionCapacity::new(), StdRng::seed_from_u64(1));
        assert!(apply(tx, &"s".into(), &planned, &mut capacity, at(200), &mut random).unwrap());
    })
}

fn start_first() -> UpdateConfig {
    UpdateConfig { order: UpdateOrder::StartFirst.into(), ..one_by_one() }
}

/// Replaces slot 1, or completes that.
fn replace(stopped_first: usize) -> UpdateStep {
    UpdateStep::Replace { instances: vec![Instance::Slot(1)], created_max: 1, stopped_first }
}

#[test]
fn the_number_of_tasks_that_stop_first_is_written_when_it_has_doubled() {
    let none = "update in progress";
    let one = "update in progress; 1 task stops first: no room beside the old one";
    let two = "update in progress; 2 tasks stop first: no room beside the old ones";
    let four = "update in progress; 4 tasks stop first: no room beside the old ones";
    for (before, count, expected) in [
        (none, 0, none),
        (none, 1, one),
        (one, 1, one),
        (one, 2, two),
        (two, 3, two),
        (two, 4, four),
        // Another leader has counted the others.
        (four, 1, four),
    ] {
        let mut service = updated(start_first(), &restarted());
        let (state, message) = (UpdateState::Updating.into(), before.to_owned());
        service.update_status = Some(UpdateStatus { state, message, ..Default::default() });
        let view = applied(&service, "1!:running@n1 1#3:running@n1", replace(count));
        let status = view.service(&"s".into()).unwrap().update_status.as_ref().unwrap();
        assert_eq!(status.message, expected, "{count} after {before}");
    }
}

/// Old tasks that were only to stop can end by themselves before the transaction.
#[test]
fn no_more_tasks_are_created_than_planned() {
    for (created_max, expected) in [(0, 2), (1, 3), (2, 4)] {
        let service = updated(one_by_one(), &restarted());
        let instances = vec![Instance::Slot(1), Instance::Slot(2)];
        let step = UpdateStep::Replace { instances, created_max, stopped_first: 0 };
        let view = applied(&service, "1!:running@n1 2!:running@n1", step);
        assert_eq!(view.tasks().count(), expected);
    }
}

#[test]
fn another_attempt_beside_an_old_task_is_a_restart() {
    for (tasks, first_attempt) in
        [("1!:running@n1", true), ("1!:running@n1 1#3:failed>shutdown@n1", false)]
    {
        let service = updated(start_first(), &spec(RestartCondition::Any, 2));
        let view = applied(&service, tasks, replace(0));
        let new = view.tasks().max_by_key(|task| task.meta.created_at.map(|time| time.seconds));
        assert_eq!(new.unwrap().first_attempt, first_attempt, "{tasks}");
    }
}

#[test]
fn a_rollback_keeps_the_history_within_its_bounds() {
    let large = |spec: &Arc<ServiceSpec>| {
        let mut spec = spec.clone();
        let annotations = Arc::make_mut(&mut spec).annotations.get_or_insert_default();
        annotations.labels.insert("large".to_owned(), "x".repeat(60 << 10));
        spec
    };
    let mut service = updated(one_by_one(), &restarted());
    let previous = service.previous_spec.clone().expect("a previous spec");
    let earlier = |spec, version| EarlierSpec { spec, version, replaced_at: None };
    service.history =
        [earlier(previous.clone(), 6), earlier(large(&previous), 5), earlier(large(&previous), 4)]
            .into();
    service.spec = large(&service.spec);
    service.set_stable(6, None);

    let view = applied(&service, "", UpdateStep::RollBack(Kind::RolledBack.into()));
    let history = &view.service(&"s".into()).unwrap().history;
    let versions: Vec<_> = history.iter().map(|earlier| earlier.version).collect();
    assert_eq!(versions, [7, 5], "three large specs are too many");
}
