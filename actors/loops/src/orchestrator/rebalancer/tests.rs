//! Which tasks may move and when, as tables, and the actor on a paused clock.

use std::sync::Arc;

use actors_runtime::environment::testing::environment;
use actors_state::reconciler::ControlLoop;
use actors_state::store::testing;
use protocol::{
    objects::{Object, Service, Task},
    swarm::PlacementStrategy,
    wire::{
        Placement, TaskSpec, UpdateConfig, UpdateStatus, service_spec::Mode,
        update_config::FailureAction, update_status::UpdateState,
    },
};
use tokio::time::sleep;

use super::{
    super::testing::{
        GLOBAL, JOB, at, change, cluster, commit, observe, run, served, service, service_in,
        starting_first, tasks_of, view,
    },
    logic::{MOVES_MAX, TASKS_MAX, mark, movable, moves_left, obstacle},
    *,
};

const HOUR: i64 = 60 * 60;

fn replicated() -> Service {
    service(9, &TaskSpec::default())
}

#[test]
fn only_settled_services_with_spread_tasks_are_rebalanced() {
    let in_state = |state: UpdateState| {
        let status = UpdateStatus { state: state.into(), ..UpdateStatus::default() };
        Service { update_status: Some(status), ..replicated() }
    };
    let strategy = PlacementStrategy::Binpack.into();
    let placement = Some(Placement { strategy, ..Placement::default() });
    let packed = service(9, &TaskSpec { placement, ..TaskSpec::default() });
    let failing = |failure_action: FailureAction| {
        let mut service = replicated();
        service.previous_spec = Some(service.spec.clone());
        let failure_action = failure_action.into();
        let update = UpdateConfig { failure_action, ..UpdateConfig::default() };
        Arc::make_mut(&mut service.spec).update = Some(update);
        service
    };
    let of_mode = |mode: Mode| service_in(mode, &TaskSpec::default());
    let (mode, update) =
        (Some("only the tasks of replicated services move"), Some("its update is not complete"));
    for (service, expected) in [
        (replicated(), None),
        (of_mode(GLOBAL), mode),
        (of_mode(JOB), mode),
        (packed, Some("its strategy is binpack")),
        (failing(FailureAction::Rollback), None),
        (failing(FailureAction::Pause), None),
        (in_state(UpdateState::Completed), None),
        (in_state(UpdateState::RollbackCompleted), None),
        (in_state(UpdateState::Updating), update),
        (in_state(UpdateState::Paused), update),
        (in_state(UpdateState::RollbackStarted), update),
        (in_state(UpdateState::RollbackPaused), update),
    ] {
        assert_eq!(obstacle(&served(&service, "1:running@n1"), &service), expected, "{service:?}");
    }
}

#[test]
fn a_service_is_rebalanced_again_when_its_marked_tasks_have_moved_or_failed_to() {
    let moving = Some("some of its tasks are still moving");
    for (tasks, expected) in [
        ("1:running@n1", moving),
        ("1:running@n1 1#4294967295:starting@n2", moving),
        ("1:running>shutdown@n1 1#4294967295:running@n2", None),
        ("1:running@n1 1#4294967295:failed>shutdown@n2", None),
    ] {
        let service = starting_first(replicated());
        let view = commit(&served(&service, tasks), 0, |tx| {
            change(tx, "t1", |task| task.must_move = true);
        });
        assert_eq!(obstacle(&view, &service), expected, "{tasks}");
        let movable = movable(&view, &service.id, &at(2 * HOUR));
        assert!(movable.iter().all(|task| task.id.as_str() != "t1"), "it moves only once");
    }
}

#[test]
fn a_task_that_may_have_moved_stays_for_an_hour() {
    // The tasks, which are created one second after the other, and those that may move after 10
    // seconds and after an hour.
    for (tasks, soon, later) in [
        ("1:running@n1 2:running@n1", "t1 t2", "t1 t2"),
        ("1:running>shutdown@n1 1:running@n1", "", "t2"),
        ("1:failed>shutdown@n1 1:running@n2 2:running@n1", "t3", "t2 t3"),
        ("1#1:running@n1", "", "t1"),
        ("1:starting@n1 2:failed@n1 3:running>shutdown@n1", "", ""),
    ] {
        let service = replicated();
        let view = served(&service, tasks);
        let movable = |seconds| {
            let tasks = movable(&view, &service.id, &at(seconds));
            tasks.iter().map(|task| task.id.as_str()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!((&*movable(10), &*movable(HOUR + 10)), (soon, later), "{tasks}");
    }
}

#[test]
fn without_a_task_history_every_task_stays_for_an_hour() {
    for (history_limit, soon) in [(0, 0), (1, 0), (2, 1), (-1, 1)] {
        let service = replicated();
        let view = commit(&served(&service, "1:running@n1"), 0, |tx| {
            tx.create(cluster(history_limit)).unwrap();
        });
        let count = |seconds| movable(&view, &service.id, &at(seconds)).len();
        assert_eq!((count(10), count(HOUR + 10)), (soon, 1), "{history_limit}");
    }
}

#[test]
fn replaced_tasks_count_towards_the_limit_for_a_minute() {
    let service = replicated();
    let view = served(&service, "1#1:running@n1 2#1:running@n1 3:running@n1");
    assert_eq!(moves_left(&view, &service.id, &at(30)), MOVES_MAX - 2);
    assert_eq!(moves_left(&view, &service.id, &at(90)), MOVES_MAX);
}

#[test]
fn only_tasks_that_still_run_are_marked() {
    let before = served(&replicated(), "1:running@n1 2:failed@n1 3:running>shutdown@n1");
    let ids = ["t1", "t2", "t3", "t9"].map(TaskId::from);
    let after = commit(&before, 0, |tx| {
        let mut full = TransactionCapacity::new();
        while full.reserve([&Task::default()]) {}
        assert!(!mark(tx, &ids, &mut full).unwrap(), "it does not fit");
        assert!(mark(tx, &ids, &mut TransactionCapacity::new()).unwrap());
    });
    let marked = after.tasks().filter(|task| task.must_move).map(|task| task.id.as_str());
    assert_eq!(marked.collect::<Vec<_>>(), ["t1"]);
}

/// How many tasks of one node are on another one after one minute and after two. Marked tasks move
/// at once.
fn moved_by_minute(tasks: usize, per_minute: u32) -> [usize; 2] {
    let words: Vec<_> = (1..=tasks).map(|slot| format!("{slot}:running@n1")).collect();
    let service = replicated();
    let mut cluster = cluster(5);
    let settings = Arc::make_mut(&mut cluster.spec).orchestration.get_or_insert_default();
    settings.rebalance_per_minute = per_minute;
    let tasks = tasks_of(&service, &words.join(" ")).into_iter().map(Object::from);
    let view = view(tasks.chain([service.into(), cluster.into()]));
    run(async |tree| {
        let store = testing::start(tree, view);
        ControlLoop::start(tree, &store, &environment(), Rebalancer::new);
        let mut counts = [0; 2];
        for count in &mut counts {
            sleep(INTERVAL + Duration::from_secs(1)).await;
            let moved = store.transact(|tx| {
                let marked = tx.tasks().filter(|task| task.must_move);
                let marked: Vec<_> = marked.map(|task| task.id.to_string()).collect();
                for id in marked {
                    change(tx, &id, |task| {
                        (task.must_move, task.update_iteration) = (false, 1);
                        observe(task, "n2", "running");
                    });
                }
                Ok::<_, ()>(())
            });
            moved.await.unwrap();
            *count = store.view().tasks_on_node(&"n2".into()).count();
        }
        counts
    })
}

#[test]
fn tasks_move_to_an_empty_node_within_the_budget_of_each_minute() {
    assert_eq!(moved_by_minute(12, 0), [0, 0]);
    assert_eq!(moved_by_minute(12, 2), [2, 4]);
    assert_eq!(moved_by_minute(12, 100), [6, 6]);
    assert_eq!(moved_by_minute(TASKS_MAX + 1, 2), [0, 0], "the service is too large");
}
