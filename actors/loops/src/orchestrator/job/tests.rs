//! Which slots of a job get a task, as tables; the cache of slots; and the actor on a paused clock.

use std::{cell::RefCell, rc::Rc, time::Duration};

use actix::Actor;
use actix::Context;
use actix::Handler;
use actors_runtime::environment::Environment;
use actors_runtime::{environment::testing::environment, supervision::Tree};
use actors_state::reconciler::ControlLoop;
use actors_state::store::Store;
use actors_state::store::StoreEvent;
use actors_state::store::{CHANGES_PER_TRANSACTION, Changes, testing};
use protocol::{
    objects::{Kind, Service, TaskState},
    wire::{ReplicatedJob, restart_policy::RestartCondition, service_spec::Mode},
};
use rand::{SeedableRng, rngs::StdRng};
use tokio::time::sleep;

use super::{
    super::{
        restart::RestartSupervisor,
        task::is_wanted,
        testing::{GLOBAL_JOB, at, change, observe, run, served, service, service_in, spec},
    },
    logic::{InstanceUse, affected_keys, decide, replicated_job, usage},
    *,
};

const ANY: RestartCondition = RestartCondition::Any;

/// The job `s` in its second iteration.
fn job(max_concurrent: u64, total_completions: u64, condition: RestartCondition) -> Service {
    let mode = Mode::ReplicatedJob(ReplicatedJob { max_concurrent, total_completions });
    service_in(mode, &spec(condition, 0))
}

/// The changes that the slots of the job `s` get, found by reading `reads_left` tasks at a time: the
/// slots of new tasks, and the tasks with a higher desired state.
fn plan(view: &View, reads_left: usize) -> String {
    let job = replicated_job(view, &"s".into()).expect("the job exists");
    let (mut slots, mut planned) = (JobSlots::new(job), BTreeSet::new());
    let mut left = 0;
    while left == 0 {
        left = reads_left;
        planned.extend(slots.plan(view, job, &mut left));
    }
    let mut tx = Transaction::begin(view);
    let mut random = StdRng::seed_from_u64(1);
    let left = apply(&mut tx, planned, decide, at(200), &mut random);
    assert_eq!(left, Ok(BTreeSet::new()));
    let changes = tx.seal(view.index() + 1, at(200)).changes;
    let words = changes.tasks.values().map(|change| {
        let after = change.after.as_ref().expect("no task is deleted");
        let slot = after.slot.to_string();
        let name = change.before.as_ref().map_or(slot, |before| before.id.to_string());
        format!("{name}>{}", after.desired_state).to_lowercase()
    });
    let words: BTreeSet<_> = words.collect();
    words.into_iter().collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn check(job: &Service, tasks: &str, expected: &str) {
    let view = served(job, tasks);
    for reads_left in [1, 2, 5, usize::MAX] {
        assert_eq!(plan(&view, reads_left), expected, "{tasks}, {reads_left} reads at a time");
    }
}

#[test]
fn the_lowest_free_slots_get_tasks_while_few_enough_run() {
    check(&job(2, 5, ANY), "", "0>complete 1>complete");
    check(&job(0, 3, ANY), "", "0>complete 1>complete 2>complete");
    check(&job(9, 2, ANY), "", "0>complete 1>complete");
    check(&job(2, 0, ANY), "", "");
    check(&job(2, 5, ANY), "0:running 1:assigned", "");
    check(&job(2, 5, ANY), "0:complete 1:running", "2>complete");
    check(&job(9, 5, ANY), "1:running 3:complete", "0>complete 2>complete 4>complete");
    check(&job(2, 2, ANY), "0:complete 1:complete", "");
}

#[test]
fn another_limit_stops_no_task_and_may_start_more() {
    check(&job(1, 5, ANY), "0:running 1:running 2:running", "");
    check(&job(4, 5, ANY), "0:running 1:running 2:running", "3>complete");
}

#[test]
fn a_failed_task_keeps_its_slot_until_the_restart_supervisor_replaces_it() {
    check(&job(2, 5, ANY), "0:failed 1:running", "");
    check(&job(2, 5, ANY), "0:failed>shutdown 0:new>ready 1:running", "");
    // Nothing has replaced it.
    check(&job(2, 5, ANY), "0:failed>shutdown 1:running", "0>complete");
}

#[test]
fn a_slot_that_has_failed_for_good_gets_no_other_task() {
    check(&job(1, 3, RestartCondition::None), "0:failed>shutdown", "1>complete");
    check(&job(1, 3, RestartCondition::OnFailure), "0:failed>shutdown", "0>complete");
}

#[test]
fn a_slot_completes_once() {
    // A task on a lost node completes after its replacement was created, or even after that
    // completed.
    check(&job(2, 3, ANY), "0:complete>shutdown 0:running 1:running", "2>complete t2>remove");
    check(&job(1, 1, ANY), "0:complete>shutdown 0:complete", "t2>remove");
    // The lost task may still complete.
    check(&job(1, 1, ANY), "0:running>shutdown 0:complete", "t1>remove");
    check(&job(1, 1, ANY), "0:complete>remove 0:complete", "");
}

#[test]
fn a_new_iteration_starts_over_and_removes_the_tasks_that_have_not_ended() {
    let old = "0#1:complete 1#1:failed>shutdown 2#1:running 3#1:assigned";
    check(&job(2, 4, ANY), old, "0>complete 1>complete t3>remove t4>remove");
    check(&job(1, 4, ANY), "0#1:running", "0>complete t1>remove");
}

#[test]
fn a_completion_costs_no_look_at_the_other_tasks() {
    let words = |complete: u64| {
        let states = (0..1_007).map(|slot| if slot < complete { "complete" } else { "running" });
        let words = states.zip(0..).map(|(state, slot)| format!("{slot}:{state}"));
        words.collect::<Vec<_>>().join(" ")
    };
    let job = job(7, 5_000, ANY);
    let before = served(&job, &words(1_000));
    let mut slots = JobSlots::new(&job);
    assert!(slots.plan(&before, &job, &mut 2_000).is_empty());
    let after = served(&job, &words(1_001));
    let tasks = Instance::Slot(1_000).tasks(&after, &job.id);
    slots.record(1_000, usage(&job, &tasks));
    let mut reads_left = 2;
    let planned = slots.plan(&after, &job, &mut reads_left);
    assert_eq!(planned, [PlannedInstance::filled(&job, Instance::Slot(1_007))]);
    assert_eq!(reads_left, 1);
    assert!(slots.plan(&after, &job, &mut reads_left).is_empty(), "it is planned once");
}

#[test]
fn slots_that_change_during_the_scan_are_read_once() {
    let job = job(1, 9, ANY);
    let view = served(&job, "0:complete 1:running 2:complete");
    let mut slots = JobSlots::new(&job);
    assert!(slots.plan(&view, &job, &mut 1).is_empty());
    slots.record(0, InstanceUse::Free);
    slots.record(2, InstanceUse::Free);
    assert!(slots.plan(&view, &job, &mut 9).is_empty(), "slot 1 is active");
    slots.record(1, InstanceUse::Over);
    let planned = slots.plan(&view, &job, &mut 9);
    assert_eq!(planned, [PlannedInstance::filled(&job, Instance::Slot(0))]);
}

#[test]
fn only_changes_that_may_affect_slots_are_examined() {
    let keys = |service: &Service, state: &str| {
        let before = served(service, "3:assigned");
        let mut transaction = Transaction::begin(&before);
        change(&mut transaction, "t1", |task| observe(task, "n1", state));
        let sealed = transaction.seal(before.index() + 1, at(9));
        affected_keys(&sealed.view, &sealed.changes)
    };
    assert_eq!(keys(&job(1, 9, ANY), "complete"), [JobKey::Slot("s".into(), 3)].into());
    assert_eq!(keys(&job(1, 9, ANY), "running"), BTreeSet::new());
    assert_eq!(keys(&service_in(GLOBAL_JOB, &Default::default()), "complete"), BTreeSet::new());
    assert_eq!(keys(&service(9, &Default::default()), "complete"), BTreeSet::new());
}

/// Starts the actor on a store whose commits take `commits_after`.
fn start(tree: &Tree, view: View, commits_after: Duration) -> Store {
    start_in(environment(), tree, view, commits_after)
}

fn start_in(environment: Environment, tree: &Tree, view: View, commits_after: Duration) -> Store {
    let store = testing::start_slow(tree, view, commits_after);
    ControlLoop::start(tree, &store, &environment, |_| JobOrchestrator::default());
    store
}

/// The environment of one of several leaders. Each generates other IDs.
fn environment_of(leader: usize) -> Environment {
    let environment = environment();
    let entropy = environment.entropy.branch("leader", leader as u64);
    Environment { entropy, ..environment }
}

async fn write(store: &Store, write: impl FnOnce(&mut Transaction) + Send + 'static) {
    let written = store.transact(|tx| {
        write(tx);
        Ok::<_, ()>(())
    });
    written.await.unwrap();
}

/// The IDs of the tasks that should run and have not ended.
fn active(view: &View) -> Vec<String> {
    let tasks = view.tasks().filter(|task| is_wanted(task));
    let tasks = tasks.filter(|task| task.status.state <= TaskState::RUNNING);
    tasks.map(|task| task.id.to_string()).collect()
}

/// Ends all started tasks. In rounds that are not divisible by three, every third one fails.
fn end_tasks(tx: &mut Transaction, round: usize) {
    for (id, number) in active(tx).into_iter().zip(0..) {
        let fails = !round.is_multiple_of(3) && (round + number).is_multiple_of(3);
        let state = if fails { TaskState::FAILED } else { TaskState::COMPLETE };
        change(tx, &id, |task| {
            if task.desired_state == TaskState::COMPLETE {
                task.status.state = state;
            }
        });
    }
}

#[test]
fn a_job_completes_each_slot_once_despite_failures_and_new_leaders() {
    let total = 100;
    let mut view = served(&job(7, total, ANY), "");
    let completed = |view: &View| {
        view.tasks().filter(|task| task.status.state == TaskState::COMPLETE).count() as u64
    };
    for round in 0..100 {
        // Each leader continues from the store of the previous one, in the middle of its work.
        view = run(async |tree| {
            let environment = environment_of(round);
            let commits_after = Duration::from_millis(20);
            let store = start_in(environment.clone(), tree, view.clone(), commits_after);
            ControlLoop::start(tree, &store, &environment, RestartSupervisor::new);
            for part in 0..2 {
                sleep(Duration::from_secs(6)).await;
                assert!(active(&store.view()).len() <= 7);
                write(&store, move |tx| end_tasks(tx, 2 * round + part)).await;
            }
            sleep(Duration::from_millis(30)).await;
            store.view()
        });
        if completed(&view) == total {
            break;
        }
    }
    let slots: BTreeSet<_> = view.tasks().map(|task| task.slot).collect();
    assert_eq!((completed(&view), slots), (total, (0..total).collect()));
    assert_eq!(active(&view), [""; 0]);
}

#[test]
fn a_large_job_gets_each_task_once_and_starts_over_after_an_update() {
    let total = 5 * CHANGES_PER_TRANSACTION as u64;
    run(async |tree| {
        let store = start(tree, served(&job(0, total, ANY), ""), Duration::from_millis(50));
        sleep(Duration::from_secs(5)).await;
        let current = |iteration| {
            let view = store.view();
            let tasks: Vec<_> = view.tasks().filter(|task| is_wanted(task)).collect();
            assert!(tasks.iter().all(|task| task.job_iteration.as_deref() == Some(&iteration)));
            tasks.len() as u64
        };
        assert_eq!(current(2), total);
        write(&store, |tx| {
            let mut job = tx.service(&"s".into()).unwrap().as_ref().clone();
            let status = job.job_status.as_mut().unwrap();
            status.job_iteration.as_mut().unwrap().index += 1;
            tx.update(job).unwrap();
        })
        .await;
        sleep(Duration::from_secs(20)).await;
        assert_eq!(current(3), total);
        assert_eq!(store.view().tasks().count() as u64, 2 * total, "none was created in vain");
    });
}

/// Receives the events of a subscriber that is busy, and merges them as the store does.
struct MissedEvents {
    changes: Rc<RefCell<Changes>>,
}

impl Actor for MissedEvents {
    type Context = Context<Self>;
}

supervised!(MissedEvents, mailbox = 4);

impl Handler<StoreEvent> for MissedEvents {
    type Result = ();

    fn handle(&mut self, event: StoreEvent, _: &mut Self::Context) {
        if let StoreEvent::Committed { changes, .. } = event {
            self.changes.borrow_mut().then(&changes);
        }
    }
}

/// Ends or deletes a task.
type Loss = fn(&mut Transaction, &str);

#[test]
fn a_job_continues_although_a_task_is_created_and_lost_within_one_store_event() {
    let moment = Duration::from_millis(100);
    let resync = Duration::from_secs(301);
    let losses: [(Loss, Duration); 2] = [
        (|tx, id| change(tx, id, |task| task.desired_state = TaskState::SHUTDOWN), moment),
        (|tx, id| tx.remove(Kind::Task, &id.into()).unwrap(), resync),
    ];
    run(async |tree| {
        let store = testing::start_slow(tree, served(&job(1, 9, ANY), ""), moment / 2);
        testing::wait_for_leader(&store).await;
        let orchestrator =
            ControlLoop::start(tree, &store, &environment(), |_| JobOrchestrator::default());
        sleep(moment / 4).await;
        assert_eq!(active(&store.view()), [""; 0], "its first task is not committed yet");
        let missed = Rc::<RefCell<Changes>>::default();
        let changes = missed.clone();
        let busy = tree.child("busy", move |_| MissedEvents { changes: changes.clone() });
        store.subscribe("job", busy.recipient());
        sleep(moment).await;
        for (lose, wait) in losses {
            let id = active(&store.view()).pop().expect("a task");
            write(&store, move |tx| lose(tx, &id)).await;
            sleep(moment).await;
            assert_eq!(active(&store.view()), [""; 0]);
            let (view, changes) = (store.view(), missed.take().into());
            orchestrator.send(StoreEvent::Committed { view, changes }).await.unwrap();
            sleep(wait).await;
            assert_eq!(active(&store.view()).len(), 1, "after {wait:?}");
        }
    });
}

#[test]
fn a_higher_limit_starts_more_tasks_at_once() {
    run(async |tree| {
        let store = start(tree, served(&job(2, 9, ANY), ""), Duration::ZERO);
        for (concurrent, expected) in [(2, 2), (5, 5), (1, 5)] {
            sleep(Duration::from_secs(1)).await;
            write(&store, move |tx| {
                let meta = tx.service(&"s".into()).unwrap().meta;
                tx.update(Service { meta, ..job(concurrent, 9, ANY) }).unwrap();
            })
            .await;
            sleep(Duration::from_millis(100)).await;
            assert_eq!(active(&store.view()).len(), expected, "{concurrent} at once");
        }
    });
}
