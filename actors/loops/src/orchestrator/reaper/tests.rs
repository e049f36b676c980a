//! Which tasks the reaper deletes, as tables, and the actor on a paused clock.

use actors_runtime::environment::testing::environment;
use actors_state::reconciler::ControlLoop;
use actors_state::store::Store;
use actors_state::store::{CHANGES_PER_TRANSACTION, TRANSACTION_BYTES_MAX, testing};
use protocol::{
    id::TaskId,
    objects::{Kind, Object, Service, Task, TaskState},
    wire::{
        ContainerSpec, TaskSpec, UpdateStatus, restart_policy::RestartCondition,
        service_spec::Mode, task_spec::Runtime, update_status::UpdateState,
    },
};
use tokio::time::sleep;

use super::{
    super::{
        instance::Instance,
        restart_policy::should_restart,
        testing::{
            GLOBAL, GLOBAL_JOB, JOB, at, change, cluster, commit, merged, observe, run, served,
            service, service_in, spec, tasks, view,
        },
    },
    logic::{affected_targets, affects_all, delete_tasks, reap, targets},
    *,
};

/// The tasks that a complete pass deletes.
fn reaped(view: &View) -> String {
    let places: BTreeSet<_> = view.tasks().flat_map(|task| targets(view, task)).collect();
    let tasks: BTreeSet<_> = places.iter().flat_map(|place| reap(view, place)).collect();
    tasks.iter().map(|task| task.as_str()).collect::<Vec<_>>().join(" ")
}

fn first_slot() -> ReapTarget {
    ReapTarget::Instance("s".into(), Instance::Slot(1))
}

fn with_limit(view: &View, limit: i64) -> View {
    commit(view, 0, |tx| tx.create(cluster(limit)).unwrap())
}

#[track_caller]
fn check(limit: i64, attempts: u64, tasks: &str, expected: &str) {
    let service = service(9, &spec(RestartCondition::Any, attempts));
    let view = with_limit(&served(&service, tasks), limit);
    assert_eq!(reaped(&view), expected, "{limit} of {tasks}");
}

#[test]
fn a_slot_keeps_as_many_tasks_as_the_cluster_says() {
    let ended = "1:failed>shutdown 1:complete>shutdown 1:rejected>shutdown 1:running";
    check(4, 0, ended, "");
    check(3, 0, ended, "t1");
    check(2, 0, ended, "t1 t2");
    check(0, 0, ended, "t1 t2 t3");
    check(-1, 0, ended, "");
    // Each slot has its own history.
    check(1, 0, "1:failed>shutdown 2:failed>shutdown 2:running", "t2");
}

#[test]
fn tasks_that_run_or_may_run_are_never_deleted() {
    check(0, 0, "1:running>shutdown 1:running>shutdown 1:running", "");
    check(0, 0, "1:assigned>shutdown 1:running", "");
    check(0, 0, "1:pending>shutdown 1:running", "t1");
    check(0, 0, "1:pending 1:running", "");
    check(1, 0, "1:running>shutdown 1:failed>shutdown 1:running", "t2");
}

#[test]
fn the_last_task_of_a_slot_stays() {
    check(0, 0, "1:complete>shutdown", "");
    check(0, 0, "1:failed>shutdown 1:complete>shutdown", "t1");
}

#[test]
fn an_evicted_task_stays_until_the_task_that_waits_for_it_starts() {
    let view = served(&service(1, &TaskSpec::default()), "1:rejected>shutdown 1:ready>ready");
    let view = with_limit(&view, 1);
    assert_eq!(reaped(&view), "t1", "it has never run");
    let view = commit(&view, 0, |tx| change(tx, "t1", |task| task.running_since = 1));
    assert_eq!(reaped(&view), "");
    let mut tx = Transaction::begin(&view);
    change(&mut tx, "t2", |task| task.desired_state = TaskState::RUNNING);
    let started = tx.seal(view.index() + 1, at(9));
    assert_eq!(affected_targets(&started.view, &started.changes), [first_slot()].into());
    assert_eq!(reaped(&started.view), "t1");
}

#[test]
fn an_evicted_task_that_stays_displaces_no_newer_one() {
    let tasks = "1:rejected>shutdown 1:failed>shutdown 1:ready>ready";
    let view = with_limit(&served(&service(1, &TaskSpec::default()), tasks), 2);
    let view = commit(&view, 0, |tx| change(tx, "t1", |task| task.running_since = 1));
    assert_eq!(reaped(&view), "");
}

#[test]
fn a_late_status_report_does_not_make_a_task_the_newest() {
    let view = served(&service(1, &TaskSpec::default()), "1:orphaned>shutdown 1:complete>shutdown");
    let view = commit(&with_limit(&view, 0), 0, |tx| {
        change(tx, "t1", |task| task.status.applied_at = Some(at(100)));
    });
    assert_eq!(reaped(&view), "t1");
}

#[test]
fn restart_attempts_do_not_lengthen_the_history() {
    let ended = "1:failed>shutdown 1:failed>shutdown 1:failed>shutdown 1:failed";
    check(1, 1440, ended, "t1 t2 t3");
    check(9, 1, ended, "");
}

#[test]
fn deleted_tasks_count_as_restart_attempts() {
    let place = first_slot();
    for (attempts, limit) in [(2, 0), (3, 0), (3, 2), (7, 5), (20, 3)] {
        let service = service(1, &spec(RestartCondition::Any, attempts));
        let mut view = with_limit(&served(&service, "1:failed"), limit);
        let mut restarts = 0;
        let is_replaced = |view: &View, id: &TaskId| {
            should_restart(view.task(id).unwrap(), view.tasks_in_slot(&"s".into(), 1))
        };
        let mut last = TaskId::from("t1");
        while is_replaced(&view, &last) {
            restarts += 1;
            let next = TaskId::from(format!("u{restarts:03}").as_str());
            view = commit(&view, 10 + restarts, |tx| {
                let mut task = tx.task(&last).unwrap().as_ref().clone();
                (task.id, task.deleted_attempts) = (next.clone(), None);
                task.meta.created_at = None;
                tx.create(task).unwrap();
            });
            view = reap_slot(&view, &place).0;
            last = next;
        }
        assert_eq!(u64::try_from(restarts).unwrap(), attempts, "with a limit of {limit}");
        assert_eq!(i64::try_from(view.tasks().count()).unwrap(), limit.max(1).min(restarts + 1));
    }
}

#[test]
fn a_new_spec_version_starts_without_attempts() {
    let service = service(1, &spec(RestartCondition::Any, 3));
    let old = "1~:failed>shutdown 1~:failed>shutdown 1~:failed>shutdown 1:failed";
    let view = with_limit(&served(&service, old), 1);
    let (view, _) = reap_slot(&view, &first_slot());
    assert_eq!(view.tasks().map(|task| task.deleted_attempts.clone()).collect::<Vec<_>>(), [None]);
}

#[test]
fn five_tasks_are_kept_by_default() {
    let tasks = "1:failed>shutdown ".repeat(7);
    assert_eq!(reaped(&served(&service(1, &TaskSpec::default()), &tasks)), "t1 t2");
}

#[test]
fn tasks_marked_remove_are_deleted_once_they_have_stopped() {
    let words = "1:new>remove 2:assigned>remove 3:running>remove 4:complete>remove \
                 5:failed>remove 6:orphaned>remove 7:running";
    check(9, 0, words, "t1 t4 t5 t6");
    let alone = tasks(words, &TaskSpec::default());
    assert_eq!(reaped(&view(alone.into_iter().map(Object::from))), "t1 t4 t5 t6");
}

#[test]
fn orphaned_tasks_without_a_service_are_deleted() {
    let mut alone = tasks("0:orphaned 0:failed 0:running", &TaskSpec::default());
    for task in &mut alone {
        task.service_id = "".into();
    }
    assert_eq!(reaped(&view(alone.into_iter().map(Object::from))), "t1");
}

#[test]
fn only_changes_that_may_make_tasks_deletable_are_examined() {
    let service = service(1, &TaskSpec::default());
    let before = with_limit(&served(&service, "1:assigned@n1"), 5);
    let places = |write: &dyn Fn(&mut Transaction)| {
        let mut transaction = Transaction::begin(&before);
        write(&mut transaction);
        let sealed = transaction.seal(before.index() + 1, at(9));
        affected_targets(&sealed.view, &sealed.changes).len()
    };
    let observed = |state| places(&|tx| change(tx, "t1", |task| observe(task, "n1", state)));
    assert_eq!(observed("running"), 0);
    assert_eq!(observed("failed"), 1);
    let created_in = |slot| {
        let task = Task { id: "new".into(), service_id: "s".into(), slot, ..Default::default() };
        places(&|tx| tx.create(task.clone()).unwrap())
    };
    assert_eq!(created_in(1), 1);
    assert_eq!(created_in(2), 0, "the slot has no history");
    assert_eq!(places(&|tx| tx.remove(Kind::Node, &"n1".into()).unwrap()), 0);
}

#[test]
fn a_changed_history_limit_affects_every_slot() {
    let before = with_limit(&served(&service(1, &TaskSpec::default()), "1:running"), 5);
    let changes = |limit| {
        let mut transaction = Transaction::begin(&before);
        let stored = transaction.cluster(&"c".into()).unwrap().meta;
        let mut cluster = cluster(limit);
        cluster.meta = stored;
        transaction.update(cluster).unwrap();
        let sealed = transaction.seal(before.index() + 1, at(9));
        affects_all(&sealed.view, &sealed.changes)
    };
    assert!(!changes(5));
    assert!(changes(4));
    run(async |tree| {
        let ended = "1:failed>shutdown 1:failed>shutdown 1:failed>shutdown 1:running";
        let store = with_limit(&served(&service(1, &TaskSpec::default()), ended), 5);
        let store = testing::start(tree, store);
        ControlLoop::start(tree, &store, &environment(), |_| TaskReaper::default());
        sleep(Duration::from_secs(1)).await;
        assert_eq!(store.view().tasks().count(), 4);
        let limited = store.transact(|tx| {
            let meta = tx.cluster(&"c".into()).unwrap().meta;
            let mut cluster = cluster(2);
            cluster.meta = meta;
            tx.update(cluster)
        });
        limited.await.unwrap();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(store.view().tasks().count(), 2);
    });
}

/// Deletes the tasks of a target that fit into one transaction. Returns whether all are deleted.
fn reap_slot(view: &View, place: &ReapTarget) -> (View, bool) {
    let mut done = false;
    let after = commit(view, 0, |tx| {
        done = delete_tasks(tx, place, &mut TransactionCapacity::new()).unwrap();
    });
    (after, done)
}

#[test]
fn a_transaction_is_bounded() {
    let tasks = "1:failed>shutdown ".repeat(CHANGES_PER_TRANSACTION + 9);
    let before = served(&service(1, &TaskSpec::default()), &tasks);
    let place = first_slot();
    let (after, done) = reap_slot(&before, &place);
    assert_eq!((done, after.tasks().count()), (false, 9));
    let (after, done) = reap_slot(&after, &place);
    assert_eq!((done, after.tasks().count()), (true, 5));
}

#[test]
fn large_tasks_are_deleted_in_several_transactions() {
    for (bytes, attempts) in [(320_000, 0), (320_000, 9), (700_000, 0), (700_000, 9)] {
        let container = ContainerSpec { dir: "x".repeat(bytes), ..Default::default() };
        let runtime = Some(Runtime::Container(container));
        let large = TaskSpec { runtime, ..spec(RestartCondition::Any, attempts) };
        let words = "1:failed>shutdown ".repeat(5);
        let mut view = with_limit(&served(&service(1, &large), &words), 1);
        let mut is_done = false;
        while !is_done {
            let mut transaction = Transaction::begin(&view);
            let mut capacity = TransactionCapacity::new();
            is_done = delete_tasks(&mut transaction, &first_slot(), &mut capacity).unwrap();
            let sealed = transaction.seal(view.index() + 1, at(9));
            let written = sealed.encode(1).len();
            assert!(written <= TRANSACTION_BYTES_MAX, "{written} for tasks of {bytes}");
            assert!(sealed.view.tasks().count() < view.tasks().count(), "each deletes a task");
            view = sealed.view;
        }
        assert_eq!(view.tasks().count(), 1, "{bytes}, {attempts} attempts");
    }
}

#[test]
fn a_task_marked_remove_is_deleted_when_its_node_reports_the_stop() {
    run(async |tree| {
        let view = served(&service(9, &TaskSpec::default()), "1:running>remove@n1 2:new>remove");
        let store = testing::start(tree, view);
        ControlLoop::start(tree, &store, &environment(), |_| TaskReaper::default());
        sleep(Duration::from_secs(1)).await;
        let left = |store: &Store| store.view().tasks().count();
        assert_eq!(left(&store), 1);
        let stopped = store.transact(|tx| {
            change(tx, "t1", |task| observe(task, "n1", "shutdown"));
            Ok::<_, ()>(())
        });
        stopped.await.unwrap();
        sleep(Duration::from_millis(200)).await;
        assert_eq!(left(&store), 1, "places are gathered first");
        sleep(Duration::from_millis(100)).await;
        assert_eq!(left(&store), 0);
    });
}

/// Ends a task in this state and removes its service. Checks how many tasks are left halfway through a batch.
fn check_removal(state: &'static str, expected_tasks: usize) {
    run(async |tree| {
        let service = service(1, &TaskSpec::default());
        let store = testing::start(tree, served(&service, "1:running>remove@n1"));
        ControlLoop::start(tree, &store, &environment(), |_| TaskReaper::default());
        sleep(Duration::from_secs(1)).await;

        let removed = store.transact(move |tx| {
            let service_id = tx.services().next().unwrap().id.clone();
            change(tx, "t1", |task| observe(task, "n1", state));
            tx.remove(Kind::Service, service_id.as_id())
        });
        removed.await.unwrap();
        sleep(BATCHING_DELAY / 2).await;

        assert_eq!(store.view().tasks().count(), expected_tasks, "{state}");
    });
}

#[test]
fn finished_task_of_a_removed_service_waits_for_no_batch() {
    check_removal("complete", 0);
    check_removal("failed", 0);
}

#[test]
fn task_that_a_removal_has_stopped_stays_for_clients_that_poll() {
    check_removal("shutdown", 1);
}

#[track_caller]
fn check_mode(mode: Mode, limit: i64, tasks: &str, expected: &str) {
    let service = service_in(mode, &TaskSpec::default());
    let view = with_limit(&served(&service, tasks), limit);
    assert_eq!(reaped(&view), expected, "{limit} of {tasks}");
}

#[test]
fn every_node_of_a_global_service_has_a_history() {
    let ended = "0:failed>shutdown@n1 0:failed>shutdown@n1 0:running@n1 \
                 0:failed>shutdown@n2 0:failed>shutdown@n2";
    check_mode(GLOBAL, 1, ended, "t1 t2 t4");
    check_mode(GLOBAL_JOB, 2, ended, "t1");
    let alone = tasks(ended, &TaskSpec::default()).into_iter().map(Object::from);
    assert_eq!(reaped(&with_limit(&view(alone), 1)), "", "the service is gone");
}

#[test]
fn ended_global_tasks_are_deleted_with_their_node() {
    let left_behind = "0:complete@n1 0:orphaned@n1 0:running@n1 0:orphaned>shutdown@n1";
    for (mode, expected) in [(GLOBAL, "t1 t2 t4"), (GLOBAL_JOB, "t2 t4")] {
        let before = served(&service_in(mode, &TaskSpec::default()), left_behind);
        assert_eq!(reaped(&before), "", "the node exists");
        let mut transaction = Transaction::begin(&before);
        transaction.remove(Kind::Node, &"n1".into()).unwrap();
        let sealed = transaction.seal(before.index() + 1, at(9));
        assert_eq!(reaped(&sealed.view), expected, "{mode:?}");
        assert_eq!(affected_targets(&sealed.view, &sealed.changes).len(), 1, "{mode:?}");
    }
}

#[test]
fn the_completed_tasks_of_a_job_stay_until_its_next_iteration() {
    let tasks = "1:failed>shutdown 1:complete 1:failed>shutdown 1:shutdown>shutdown";
    check_mode(JOB, 0, tasks, "t1 t3");
    check_mode(JOB, 0, "1#1:failed>shutdown 1#1:complete 1:running", "t1 t2");
    check_mode(JOB, 0, "1:pending 1:running", "");
}

#[test]
fn the_next_iteration_of_a_global_job_deletes_its_tasks_on_deleted_nodes() {
    run(async |tree| {
        let job = service_in(GLOBAL_JOB, &TaskSpec::default());
        let store = testing::start(tree, served(&job, "0:complete@gone"));
        ControlLoop::start(tree, &store, &environment(), |_| TaskReaper::default());
        let left = || store.view().tasks().count();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(left(), 1);
        let updated = store.transact(|tx| {
            let mut job = Service::clone(tx.service(&"s".into()).unwrap());
            job.job_status = None;
            tx.update(job)
        });
        updated.await.unwrap();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(left(), 0);
    });
}

fn in_update(state: UpdateState) -> Service {
    let status = UpdateStatus { state: state.into(), ..Default::default() };
    let service = service(1, &TaskSpec::default());
    Service { update_iteration: 3, update_status: Some(status), ..service }
}

#[test]
fn the_task_by_which_the_updater_counts_failures_stays_during_the_update() {
    let tasks = "1#2:failed>shutdown 1#3:failed>shutdown 1#3:failed>shutdown \
                 1:failed>shutdown 1:running";
    for (state, expected) in [
        (UpdateState::Updating, "t1 t2 t4"),
        (UpdateState::RollbackStarted, "t1 t2 t4"),
        (UpdateState::Paused, "t1 t2 t3 t4"),
        (UpdateState::Completed, "t1 t2 t3 t4"),
    ] {
        let view = with_limit(&served(&in_update(state), tasks), 1);
        assert_eq!(reaped(&view), expected, "{state:?}");
    }
}

#[test]
fn the_end_of_an_update_affects_every_slot_if_the_limit_is_low() {
    for (limit, expected) in [(0, true), (1, true), (2, false), (-1, false)] {
        let before = with_limit(&served(&in_update(UpdateState::Updating), "1:running"), limit);
        let mut transaction = Transaction::begin(&before);
        let meta = transaction.service(&"s".into()).unwrap().meta;
        transaction.update(Service { meta, ..in_update(UpdateState::Completed) }).unwrap();
        let sealed = transaction.seal(before.index() + 1, at(9));
        assert_eq!(affects_all(&sealed.view, &sealed.changes), expected, "{limit}");
    }
}

#[test]
fn limit_or_update_that_is_undone_within_one_event_affects_every_slot() {
    let before = with_limit(&served(&in_update(UpdateState::Paused), "1:running"), 1);
    let limit = |limit| {
        move |tx: &mut Transaction| {
            let mut cluster = cluster(limit);
            cluster.meta = tx.cluster(&"c".into()).unwrap().meta;
            tx.update(cluster).unwrap();
        }
    };
    let update = |state| {
        move |tx: &mut Transaction| {
            let meta = tx.service(&"s".into()).unwrap().meta;
            tx.update(Service { meta, ..in_update(state) }).unwrap();
        }
    };
    let (view, changes) = merged(&before, limit(10), limit(1));
    assert!(affects_all(&view, &changes));
    let (view, changes) =
        merged(&before, update(UpdateState::Updating), update(UpdateState::Paused));
    assert!(affects_all(&view, &changes));
}

#[test]
fn more_than_a_thousand_targets_are_processed_immediately() {
    run(async |tree| {
        let count = TARGETS_MAX + 1;
        let words: Vec<_> = (1..=count).map(|slot| format!("{slot}:running>remove@n1")).collect();
        let store =
            testing::start(tree, served(&service(1, &TaskSpec::default()), &words.join(" ")));
        ControlLoop::start(tree, &store, &environment(), |_| TaskReaper::default());
        sleep(Duration::from_secs(1)).await;
        let stopped = store.transact(move |tx| {
            for number in 1..=count {
                change(tx, &format!("t{number}"), |task| observe(task, "n1", "shutdown"));
            }
            Ok::<_, ()>(())
        });
        stopped.await.unwrap();
        sleep(BATCHING_DELAY / 2).await;
        assert_eq!(store.view().tasks().count(), 0);
    });
}
