//! Which tasks are replaced and when replacements start, as tables, and the actor on a paused clock.

mod backoff;
mod drains;
mod pinned;
mod rows;

use actors_runtime::{environment::testing::environment, supervision::Tree};
use actors_state::reconciler::ControlLoop;
use actors_state::store::Store;
use actors_state::store::testing;
use prost_types::Duration as Stored;
use protocol::{
    id::ServiceId,
    objects::{Kind, Node, Object, Task, TaskState},
    wire::{
        ContainerSpec, TaskSpec, node_spec::Availability, node_status::State,
        restart_policy::RestartCondition, task_spec::Runtime,
    },
};
use rand::{SeedableRng, rngs::StdRng};
use tokio::time::sleep;

use super::{
    super::{
        instance::Instance,
        testing::{
            GLOBAL, GLOBAL_JOB, JOB, at, change, change_node, commit, constrained, observe, run,
            runnable, served, service, service_in, set_availability, spec, view,
        },
    },
    logic::{
        IgnoreReason, UNTIL_STOPPED, affected_tasks, apply, decide_restart, delay, left_instance,
        starts_after,
    },
    *,
};

const ANY: RestartCondition = RestartCondition::Any;
const LEFT: fn(IgnoreReason) -> RestartDecision = RestartDecision::Ignore;

fn decided(view: &View, id: &str) -> RestartDecision {
    decide_restart(view, &id.into(), &at(200))
}

#[track_caller]
fn check(spec: &TaskSpec, tasks: &str, id: &str, expected: RestartDecision) {
    let view = served(&service(9, spec), tasks);
    assert_eq!(decided(&view, id), expected, "{id} of {tasks}");
}

#[test]
fn task_that_a_full_disk_kept_from_starting_is_replaced_under_every_policy() {
    let view = served(&service(1, &spec(RestartCondition::None, 0)), "1:rejected@n1");
    assert_eq!(decided(&view, "t1"), RestartDecision::Finish);
    let message = protocol::reason::DISK_REJECTION.into();
    let view = commit(&view, 0, |tx| change(tx, "t1", |task| task.status.message = message));
    assert_eq!(decided(&view, "t1"), RestartDecision::Replace);
}

#[test]
fn a_task_is_over_when_it_ended_or_lost_its_node() {
    let any = spec(ANY, 0);
    check(&any, "1:new", "t1", LEFT(IgnoreReason::Alive));
    check(&any, "1:running@n1", "t1", LEFT(IgnoreReason::Alive));
    for ended in ["1:complete@n1", "1:failed@n1", "1:rejected@n1", "1:shutdown@n1", "1:orphaned"] {
        check(&any, ended, "t1", RestartDecision::Replace);
    }
    for lost in ["1:running@down", "1:running@drained", "1:assigned@gone"] {
        check(&any, lost, "t1", RestartDecision::Replace);
    }
    check(&any, "1:failed>shutdown", "t1", LEFT(IgnoreReason::Stopping));
    check(&any, "1:rejected>ready", "t1", LEFT(IgnoreReason::NotStarted));
    check(&any, "1:running>ready@down", "t1", LEFT(IgnoreReason::NotStarted));
    check(&any, "1:failed", "t2", LEFT(IgnoreReason::Gone));
    check(&any, "1:failed 1:running", "t1", RestartDecision::Finish);
    check(&any, "1:failed 2:running", "t1", RestartDecision::Replace);
}

#[test]
fn the_restart_condition_determines_whether_a_task_is_replaced() {
    let (never, on_failure) =
        (spec(RestartCondition::None, 0), spec(RestartCondition::OnFailure, 0));
    check(&never, "1:failed", "t1", RestartDecision::Finish);
    check(&never, "1:running@down", "t1", RestartDecision::Finish);
    check(&on_failure, "1:complete", "t1", RestartDecision::Finish);
    check(&on_failure, "1:failed", "t1", RestartDecision::Replace);
    check(&on_failure, "1:running@down", "t1", RestartDecision::Replace);
    check(&TaskSpec::default(), "1:complete", "t1", RestartDecision::Replace);
}

#[test]
fn attempts_are_counted_by_slot_and_version() {
    let twice = spec(ANY, 2);
    check(&twice, "1:failed", "t1", RestartDecision::Replace);
    check(&twice, "1:failed>shutdown 1:failed", "t2", RestartDecision::Replace);
    check(&twice, "1:failed>shutdown 1:failed>shutdown 1:failed", "t3", RestartDecision::Finish);
    check(&twice, "1:failed>shutdown 2:failed>shutdown 1:failed", "t3", RestartDecision::Replace);
    check(&twice, "1!:failed>shutdown 1!:failed>shutdown 1:failed", "t3", RestartDecision::Replace);
    // First attempts do not count, however many there are.
    check(&twice, "1+:failed>shutdown 1:failed>shutdown 1:failed", "t3", RestartDecision::Finish);
    check(&twice, "1+:failed>shutdown 1+:failed>shutdown 1:failed", "t3", RestartDecision::Replace);
}

#[test]
fn only_the_replacements_of_ended_and_lost_tasks_are_restarts() {
    let mut random = StdRng::seed_from_u64(1);
    for (tasks, is_restart) in [
        ("1:failed@n1", true),
        ("1:failed@drained", true),
        ("1:running@down", true),
        ("1:running@gone", true),
        ("1:running@drained", false),
        // The constraint enforcer has rejected a task that ran.
        ("1:rejected@n1", false),
        // The replacement has another spec version.
        ("1~:failed@n1", false),
    ] {
        let view = served(&service(1, &spec(ANY, 2)), tasks);
        let view = commit(&view, 200, |tx| change(tx, "t1", |task| task.running_since = 1));
        let view = commit(&view, 200, |tx| {
            let mut capacity = TransactionCapacity::new();
            assert!(apply(tx, &"t1".into(), &mut capacity, at(200), &mut random).unwrap());
        });
        assert_eq!(waiting(&view).first_attempt, !is_restart, "{tasks}");
    }
}

#[test]
fn only_restarts_within_the_window_count() {
    // The tasks are created and end one second apart.
    let tasks = "1:failed>shutdown 1:failed>shutdown 1:failed>shutdown 1:failed";
    for (seconds, expected) in [
        (0, RestartDecision::Finish),
        (1, RestartDecision::Replace),
        (2, RestartDecision::Replace),
        (3, RestartDecision::Finish),
    ] {
        let mut twice = spec(ANY, 2);
        let restart = twice.restart.as_mut().unwrap();
        restart.window = Some(Stored { seconds, nanos: 0 });
        check(&twice, tasks, "t4", expected);
    }
}

#[test]
fn global_tasks_are_replaced_where_the_constraints_hold() {
    for mode in [GLOBAL, GLOBAL_JOB] {
        let service = service_in(mode, &constrained("node.id == n1"));
        let view = served(&service, "0:failed@n1 0:failed@n2");
        assert_eq!(decided(&view, "t1"), RestartDecision::Replace, "{mode:?}");
        assert_eq!(decided(&view, "t2"), RestartDecision::Finish, "{mode:?}");
    }
}

#[test]
fn tasks_of_deleted_services_are_ignored() {
    let any = spec(ANY, 0);
    let mut leaving = service(1, &any);
    leaving.pending_delete = true;
    assert_eq!(decided(&served(&leaving, "1:failed"), "t1"), LEFT(IgnoreReason::Gone));
    let alone = super::super::testing::tasks("1:failed", &any);
    let alone = view(alone.into_iter().map(Object::from));
    assert_eq!(decided(&alone, "t1"), LEFT(IgnoreReason::Gone));
}

#[test]
fn a_task_is_replaced_once() {
    let mut random = StdRng::seed_from_u64(1);
    let before = served(&service(1, &spec(ANY, 0)), "1:failed@n1");
    let mut restart = |view: &View| {
        commit(view, 200, |tx| {
            let mut capacity = TransactionCapacity::new();
            assert!(apply(tx, &"t1".into(), &mut capacity, at(200), &mut random).unwrap());
        })
    };
    let once = restart(&before);
    let states: Vec<_> = once.tasks().map(|task| task.desired_state).collect();
    assert_eq!((states.len(), runnable(&once)), (2, 1));
    assert!(states.contains(&TaskState::READY) && states.contains(&TaskState::SHUTDOWN));
    assert_eq!(restart(&once).tasks().count(), 2);
}

#[track_caller]
fn check_delay(delay_stored: Option<Stored>, tasks: &str, expected: Duration) {
    let mut any = spec(ANY, 0);
    any.restart.as_mut().unwrap().delay = delay_stored;
    let view = served(&service(1, &any), tasks);
    assert_eq!(delay(&view, waiting(&view)), expected, "{tasks}");
}

fn waiting(view: &View) -> &Task {
    view.tasks().find(|task| task.desired_state == TaskState::READY).unwrap()
}

#[test]
fn the_delay_depends_on_the_previous_task() {
    let seconds = |seconds| Some(Stored { seconds, nanos: 0 });
    let failed = "1:failed>shutdown@n1 1:new>ready";
    check_delay(None, failed, Duration::from_secs(5));
    check_delay(seconds(-1), failed, Duration::from_secs(5));
    check_delay(seconds(0), failed, Duration::ZERO);
    check_delay(seconds(9), failed, Duration::from_secs(9));
    check_delay(None, "1:running>shutdown@down 1:new>ready", Duration::from_secs(5));
    check_delay(None, "1:running>shutdown@drained 1:new>ready", Duration::ZERO);
    check_delay(None, "1!:running>shutdown@n1 1:new>ready", Duration::ZERO);
    check_delay(None, "1~:failed>shutdown@n1 1:new>ready", Duration::from_secs(5));
    // The newest previous task counts. Without one the reason is unknown.
    check_delay(None, "1!:failed>shutdown 1:failed>shutdown 1:new>ready", Duration::from_secs(5));
    check_delay(None, "2!:failed>shutdown 1:new>ready", Duration::from_secs(5));
    // An update can start the new task first. If that fails, the next attempt has a delay.
    check_delay(None, "1!:running@n1 1:new>ready", Duration::ZERO);
    check_delay(None, "1!:running@n1 1:failed>shutdown 1:new>ready", Duration::from_secs(5));
    let view = served(&service_in(JOB, &spec(ANY, 0)), "0#1:failed>remove@n1 0:new>ready");
    assert_eq!(delay(&view, waiting(&view)), Duration::ZERO, "another iteration of a job");
}

/// A task spec with a stop grace period.
fn stopped_within(seconds: i64) -> TaskSpec {
    let stop_grace_period = Some(Stored { seconds, nanos: 0 });
    let container = ContainerSpec { stop_grace_period, ..Default::default() };
    TaskSpec { runtime: Some(Runtime::Container(container)), ..spec(ANY, 0) }
}

#[track_caller]
fn check_start(tasks: &str, waited: u64, expected: Option<Duration>) {
    let view = served(&service(1, &stopped_within(120)), tasks);
    let (delay, waited) = (Duration::from_secs(5), Duration::from_secs(waited));
    assert_eq!(starts_after(&view, waiting(&view), delay, waited), expected, "{tasks}");
}

#[test]
fn a_replacement_waits_for_its_delay_and_for_the_previous_task() {
    let delay = Some(Duration::from_secs(5));
    check_start("1:failed>shutdown@n1 1:new>ready", 4, delay);
    check_start("1:failed>shutdown@n1 1:new>ready", 5, None);
    check_start("1:running>shutdown@n1 1:new>ready", 4, delay);
    let stopped = Some(UNTIL_STOPPED);
    check_start("1:running>shutdown@n1 1:new>ready", 5, stopped);
    check_start("1:running>shutdown@n1 1:new>ready", 86_400, stopped);
    check_start("1:pending>shutdown 1:new>ready", 5, None);
    check_start("1:pending>shutdown@n1 1:new>ready", 5, None);
    check_start("1:running>shutdown@down 1:new>ready", 5, None);
    check_start("1:running>shutdown@gone 1:new>ready", 5, None);
    check_start("2:running>shutdown@n1 1:new>ready", 5, None);
}

#[test]
fn a_stopped_task_enqueues_the_replacement_that_waits_for_it() {
    for (service, words) in [
        (service(1, &spec(ANY, 0)), "1:running>shutdown@n1 1:new>ready"),
        (service_in(GLOBAL, &spec(ANY, 0)), "0:running>shutdown@n1 0:new>ready@n1"),
    ] {
        let before = served(&service, words);
        let after = |write: &dyn Fn(&mut Transaction)| {
            let mut transaction = Transaction::begin(&before);
            write(&mut transaction);
            let sealed = transaction.seal(before.index() + 1, at(9));
            affected_tasks(&sealed.view, &sealed.changes).contains(&"t2".into())
        };
        assert!(after(&|tx| change(tx, "t1", |task| observe(task, "n1", "shutdown"))));
        assert!(after(&|tx| tx.remove(Kind::Task, &"t1".into()).unwrap()));
        assert!(after(&|tx| tx.remove(Kind::Node, &"n1".into()).unwrap()));
        assert!(!after(&|tx| tx.remove(Kind::Node, &"n2".into()).unwrap()));
    }
}

#[test]
fn nothing_waits_for_the_tasks_of_a_deleted_service() {
    let view = served(&service_in(GLOBAL, &spec(ANY, 0)), "0:running>shutdown@n1");
    let left = |view: &View| left_instance(view, view.task(&"t1".into()).unwrap());
    assert_eq!(left(&view), Some(Instance::Node("n1".into())));
    let deleted = commit(&view, 0, |tx| tx.remove(Kind::Service, &"s".into()).unwrap());
    assert_eq!(left(&deleted), None);
}

/// Starts the actor on a store whose commits take `commits_after`.
fn start(tree: &Tree, view: View, commits_after: Duration) -> Store {
    let store = testing::start_slow(tree, view, commits_after);
    ControlLoop::start(tree, &store, &environment(), RestartSupervisor::new);
    store
}

async fn write(store: &Store, write: impl FnOnce(&mut Transaction) + Send + 'static) {
    let written = store.transact(|tx| {
        write(tx);
        Ok::<_, ()>(())
    });
    written.await.unwrap();
}

fn desired(store: &Store) -> Vec<TaskState> {
    let service = ServiceId::from("s");
    let mut tasks: Vec<_> = store.view().tasks_of_service(&service).cloned().collect();
    tasks.sort_by_key(|task| task.meta.created_at.as_ref().map(time::nanos));
    tasks.iter().map(|task| task.desired_state).collect()
}

#[test]
fn the_replacement_of_a_failed_task_starts_after_the_delay() {
    let any = spec(ANY, 0);
    for (service, started) in [
        (service(1, &any), TaskState::RUNNING),
        (service_in(GLOBAL, &any), TaskState::RUNNING),
        (service_in(JOB, &any), TaskState::COMPLETE),
        (service_in(GLOBAL_JOB, &any), TaskState::COMPLETE),
    ] {
        run(async |tree| {
            let store = start(tree, served(&service, "1:running@n1"), Duration::ZERO);
            sleep(Duration::from_secs(2)).await;
            assert_eq!(desired(&store), [started]);
            write(&store, |tx| change(tx, "t1", |task| observe(task, "n1", "failed"))).await;
            sleep(Duration::from_millis(4_900)).await;
            assert_eq!(desired(&store), [TaskState::SHUTDOWN, TaskState::READY]);
            sleep(Duration::from_millis(200)).await;
            assert_eq!(desired(&store), [TaskState::SHUTDOWN, started]);
        });
    }
}

#[test]
fn slow_commits_replace_each_task_once() {
    run(async |tree| {
        let words: Vec<_> = (1..=300).map(|slot| format!("{slot}:running@n1")).collect();
        let view = served(&service(300, &spec(ANY, 0)), &words.join(" "));
        let store = start(tree, view, Duration::from_millis(500));
        sleep(Duration::from_secs(1)).await;
        // More status reports arrive while replacements are in flight.
        for half in 0..2 {
            write(&store, move |tx| {
                for number in (1..=300).filter(|number| number % 2 == half) {
                    let id = format!("t{number}");
                    change(tx, &id, |task| observe(task, "n1", "failed"));
                }
            })
            .await;
        }
        sleep(Duration::from_secs(30)).await;
        let states = desired(&store);
        assert_eq!(states.len(), 600);
        assert_eq!(states.iter().filter(|state| **state == TaskState::RUNNING).count(), 300);
    });
}

#[test]
fn a_replacement_waits_as_long_as_the_node_of_the_previous_task_answers() {
    let ends: [fn(&mut Transaction); 4] = [
        |tx| change(tx, "t1", |task| observe(task, "n1", "shutdown")),
        |tx| tx.remove(Kind::Task, &"t1".into()).unwrap(),
        |tx| change_node(tx, "n1", |node| node.status.set_state(State::Down)),
        |tx| tx.remove(Kind::Node, &"n1".into()).unwrap(),
    ];
    for end in ends {
        run(async |tree| {
            let tasks = "1:running>shutdown@n1 1:new>ready";
            let view = served(&service(1, &stopped_within(120)), tasks);
            let store = start(tree, view, Duration::ZERO);
            sleep(Duration::from_secs(3_601)).await;
            assert!(!desired(&store).contains(&TaskState::RUNNING));
            write(&store, end).await;
            sleep(Duration::from_millis(100)).await;
            assert!(desired(&store).contains(&TaskState::RUNNING));
        });
    }
}

#[test]
fn a_new_leader_begins_the_wait_for_an_evicted_task_again() {
    run(async |tree| {
        let tasks = "1:rejected>shutdown@n1 1:new>ready";
        let view = served(&service(1, &stopped_within(120)), tasks);
        // The clock of this leader may be ahead of that of the previous one.
        let before = Some(at(-10_000));
        let view = commit(&view, 0, |tx| {
            change(tx, "t1", |task| (task.running_since, task.status.applied_at) = (1, before));
            change(tx, "t2", |task| task.meta.created_at = before);
        });
        let store = start(tree, view, Duration::ZERO);
        sleep(Duration::from_secs(119)).await;
        assert!(!desired(&store).contains(&TaskState::RUNNING));
        sleep(Duration::from_secs(2)).await;
        assert!(desired(&store).contains(&TaskState::RUNNING));
    });
}

#[test]
fn a_new_leader_waits_for_the_rest_of_the_delay() {
    run(async |tree| {
        let view = served(&service(1, &spec(ANY, 0)), "1:failed>shutdown@n1 1:new>ready");
        let view = commit(&view, 0, |tx| {
            change(tx, "t2", |task| task.meta.created_at = Some(at(-3)));
        });
        // The previous task determines the delay only when the waiting task is first seen.
        let store = start(tree, view, Duration::ZERO);
        sleep(Duration::from_millis(1_900)).await;
        assert!(desired(&store).contains(&TaskState::READY));
        sleep(Duration::from_millis(200)).await;
        assert!(!desired(&store).contains(&TaskState::READY));
    });
}

#[test]
fn a_replacement_that_fails_early_is_replaced_after_its_own_delay() {
    run(async |tree| {
        let view = served(&service(1, &spec(ANY, 0)), "1:failed>shutdown@n1 1:rejected>ready@n1");
        let view = commit(&view, 0, |tx| {
            change(tx, "t2", |task| task.meta.created_at = Some(at(0)));
        });
        let store = start(tree, view, Duration::ZERO);
        sleep(Duration::from_secs(4)).await;
        assert_eq!(desired(&store).len(), 2);
        sleep(Duration::from_secs(2)).await;
        let (stopped, ready) = (TaskState::SHUTDOWN, TaskState::READY);
        assert_eq!(desired(&store), [stopped, stopped, ready]);
    });
}

#[test]
fn tasks_of_a_drained_node_are_replaced_without_a_delay() {
    run(async |tree| {
        let view = served(&service(2, &spec(ANY, 0)), "1:running@n1 2:running@n2");
        let store = start(tree, view, Duration::ZERO);
        sleep(Duration::from_secs(1)).await;
        let drain = |node: &mut Node| set_availability(node, Availability::Drain);
        write(&store, move |tx| change_node(tx, "n1", drain)).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(desired(&store).len(), 3, "its replacement waits for it to stop");
        write(&store, |tx| change(tx, "t1", |task| observe(task, "n1", "shutdown"))).await;
        sleep(Duration::from_millis(100)).await;
        assert_eq!(runnable(&store.view()), 2);
        assert!(!desired(&store).contains(&TaskState::READY), "and for nothing else");
    });
}
