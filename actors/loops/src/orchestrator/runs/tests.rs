//! Tests of what becomes of due times, and of when a schedule counts as failing. The simulation tests runs together
//! with the other loops.
//!
//! Times are seconds, and the job is due at 10, 20, 30 and so on. Runs are listed by due time and
//! state, as in `20 failed` or `20-40 skipped`: unfinished runs first, then the run that ended last. A
//! job owes a success at `success_due_at`, from when its schedule counts as failing. The deadline is
//! how late a run may start.

use std::sync::Arc;

use actors_state::{
    reconciler::TransactionCapacity,
    store::{Transaction, View},
};
use protocol::{
    objects::{Node, Service, Task, TaskState},
    release::Release,
    wire::{self, node_status::State, service_spec::Mode},
    workload::SCHEDULE,
};

use super::{apply, follow_schedule};
use crate::orchestrator::task::job_iteration;

const JOB_ID: &str = "j";

/// The default deadline of a schedule.
const DEADLINE_SECONDS: i64 = 3600;

/// No change in these tests needs more passes of the loop to take full effect.
const PASSES: usize = 3;

/// A job in a store of its own. No orchestrator runs, so it has only the tasks that a test ends.
struct ScheduledJob {
    tx: Transaction,
    now: i64,
}

impl ScheduledJob {
    /// Creates a job with one task per run, which is first due at second 10.
    fn every_ten_seconds() -> Self {
        let single_task = wire::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
        let mut spec = wire::ServiceSpec {
            mode: Some(Mode::ReplicatedJob(single_task)),
            ..Default::default()
        };
        SCHEDULE.set_text(&mut spec, "*/10 * * * * *").unwrap();

        let now = 1;
        let mut job = Service::from(wire::Service {
            id: JOB_ID.into(),
            spec: Some(spec),
            ..Default::default()
        });
        follow_schedule(None, &mut job, now);

        let mut tx = Transaction::begin(&View::default());
        tx.create(job).unwrap();
        Self { tx, now }
    }

    fn stored(&self) -> &Service {
        self.tx.service(&JOB_ID.into()).unwrap()
    }

    /// Jumps to a time, forwards or backwards. The loop sees none of the seconds between.
    fn set_clock(&mut self, now: i64) {
        self.now = now;
        self.reconcile();
    }

    /// Changes one option of the schedule, as the control service does.
    fn set_option(&mut self, key: &str, value: &str) {
        let mut changed = self.stored().clone();
        Arc::make_mut(&mut changed.spec).schedule.insert(key.into(), value.into());
        follow_schedule(Some(self.stored()), &mut changed, self.now);

        self.tx.update(changed).unwrap();
        self.reconcile();
    }

    /// Gives the active run a task that has ended in `state`, and is not restarted.
    fn end_task(&mut self, state: TaskState) {
        self.add_task(TaskState::SHUTDOWN, state, "");
    }

    /// Gives the active run a task that is not restarted.
    fn add_task(&mut self, desired_state: TaskState, state: TaskState, error: &str) {
        let run_number = job_iteration(self.stored());
        // An empty restart policy has the condition NONE.
        let never_restarted =
            wire::TaskSpec { restart: Some(Default::default()), ..Default::default() };
        let mut task = Task {
            id: run_number.to_string().into(),
            service_id: JOB_ID.into(),
            job_iteration: Some(run_number.into()),
            desired_state,
            spec: never_restarted.into(),
            ..Default::default()
        };
        task.status.state = state;
        task.status.err = error.into();
        task.meta.created_at = Some(prost_types::Timestamp { seconds: self.now, nanos: 0 });

        self.tx.create(task).unwrap();
        self.reconcile();
    }

    /// Changes the spec of the tasks, as the control service does.
    fn update_task_spec(&mut self) {
        let mut changed = self.stored().clone();
        changed.previous_spec = Some(changed.spec.clone());
        changed.previous_spec_version = changed.spec_version;
        changed.spec_version = Some(changed.spec_version.unwrap_or_default() + 1);
        Arc::make_mut(&mut changed.spec).task.get_or_insert_default().force_update += 1;

        self.tx.update(changed).unwrap();
        self.reconcile();
    }

    /// Lets the loop write all that follows from the last change.
    fn reconcile(&mut self) {
        for _ in 0..PASSES {
            let mut capacity = TransactionCapacity::new();
            let has_fitted = apply(&mut self.tx, &JOB_ID.into(), &mut capacity, self.now).unwrap();
            assert!(has_fitted);
        }
    }

    /// Lists the due times and the state of each run: the unfinished runs, then the newest result first.
    fn listed_runs(&self) -> Vec<String> {
        let runs = self.stored().runs().unwrap().all();
        let described = runs.map(|run| {
            let is_range = run.due_until != 0;
            if is_range {
                format!("{}-{} {}", run.due_at, run.due_until, run.state())
            } else {
                format!("{} {}", run.due_at, run.state())
            }
        });
        described.collect()
    }

    /// From when the schedule counts as failing; 0 for never.
    fn success_due_at(&self) -> i64 {
        self.stored().runs().unwrap().success_due_at
    }
}

#[test]
fn nothing_runs_before_the_first_due_time() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_clock(9);

    assert!(job.listed_runs().is_empty());
}

#[test]
fn due_time_runs_once_although_the_clock_is_set_back() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_clock(10);
    job.end_task(TaskState::COMPLETE);
    job.set_clock(10);
    job.set_clock(5);
    job.set_clock(10);
    job.set_clock(20);
    job.end_task(TaskState::FAILED);

    assert_eq!(job.listed_runs(), ["20 failed", "10 succeeded"]);
}

#[test]
fn times_during_an_active_run_are_skipped_as_one_result() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_clock(10);
    job.set_clock(20);
    job.set_clock(30);
    job.set_clock(40);
    job.end_task(TaskState::COMPLETE);

    assert_eq!(job.listed_runs(), ["10 succeeded", "20-40 skipped"]);
}

#[test]
fn overlap_queue_lets_one_run_wait_and_skips_the_next() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_option("overlap", "queue");
    job.set_clock(10);
    job.set_clock(20);
    job.set_clock(30);
    job.end_task(TaskState::COMPLETE);

    assert_eq!(job.listed_runs(), ["20 running", "10 succeeded", "30 skipped"]);
}

#[test]
fn overlap_replace_fails_the_active_run() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_option("overlap", "replace");
    job.set_clock(10);
    job.set_clock(20);

    assert_eq!(job.listed_runs(), ["20 running", "10 failed"]);
}

#[test]
fn only_the_newest_of_many_due_times_runs() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_clock(1_000_000_005);

    assert_eq!(job.listed_runs(), ["1000000000 running", "10-999999990 missed"]);
}

/// At second 24, the due time 20 is 4 seconds old, which is too late. At second 33, the due time 30 is just
/// in time.
#[test]
fn due_times_past_the_deadline_are_missed() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_option("deadline", "3s");
    job.set_clock(24);
    job.set_clock(33);

    assert_eq!(job.listed_runs(), ["30 running", "10-20 missed"]);
}

/// No orchestrator runs in these tests, so the run of second 10 still has no task 4 seconds later.
#[test]
fn run_without_a_task_fails_after_the_deadline() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_option("deadline", "3s");
    job.set_clock(10);
    job.set_clock(14);

    assert_eq!(job.listed_runs(), ["10 failed"]);
}

#[test]
fn run_that_cannot_start_gives_way_when_its_job_is_corrected() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_clock(10);
    job.add_task(TaskState::COMPLETE, TaskState::PREPARING, "cannot pull the image");
    assert_eq!(job.listed_runs(), ["10 running"]);

    job.update_task_spec();
    job.set_clock(20);

    assert_eq!(job.listed_runs(), ["20 running", "10 failed"]);
}

#[test]
fn run_that_pulls_or_runs_outlasts_an_update_of_its_job() {
    for (state, error) in [(TaskState::PREPARING, ""), (TaskState::RUNNING, "unhealthy")] {
        let mut job = ScheduledJob::every_ten_seconds();
        job.set_clock(10);
        job.add_task(TaskState::COMPLETE, state, error);

        job.update_task_spec();

        assert_eq!(job.listed_runs(), ["10 running"], "{state}");
    }
}

#[test]
fn run_goes_on_in_the_last_second_of_its_timeout() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_option("timeout", "3s");
    job.set_clock(10);
    job.set_clock(13);

    assert_eq!(job.listed_runs(), ["10 running"]);
}

#[test]
fn run_fails_after_its_timeout() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_option("timeout", "3s");
    job.set_clock(10);
    job.set_clock(14);

    assert_eq!(job.listed_runs(), ["10 failed"]);
}

#[test]
fn times_during_a_pause_never_become_due() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_option("paused", "true");
    job.set_clock(35);
    job.set_option("paused", "false");
    job.set_clock(39);
    job.set_clock(40);

    assert_eq!(job.listed_runs(), ["40 running"]);
}

#[test]
fn pause_skips_the_waiting_run_and_lets_the_active_one_end() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_option("overlap", "queue");
    job.set_clock(10);
    job.set_clock(20);
    job.set_option("paused", "true");
    job.end_task(TaskState::COMPLETE);

    assert_eq!(job.listed_runs(), ["10 succeeded", "20 skipped"]);
}

#[test]
fn changed_schedule_repeats_no_time_after_the_clock_is_set_back() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_clock(10);
    job.end_task(TaskState::COMPLETE);
    job.set_clock(5);
    // A new time zone makes the job compute its next due time again, while the clock is before the finished
    // run.
    job.set_option("timezone", "Asia/Tokyo");
    job.set_clock(10);

    assert_eq!(job.listed_runs(), ["10 succeeded"]);
}

#[test]
fn schedule_begins_again_after_a_clock_was_over_a_day_ahead() {
    let mut job = ScheduledJob::every_ten_seconds();
    // The wrong clock is 25 hours ahead, and is then corrected to second 15.
    job.set_clock(90_000);
    job.end_task(TaskState::COMPLETE);
    job.set_clock(15);
    job.set_clock(20);

    assert_eq!(job.listed_runs(), ["20 running", "90000 succeeded", "10-89990 missed"]);
}

#[test]
fn hanging_run_owes_its_success_a_deadline_after_the_next_due_time() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_clock(10);
    job.set_clock(20);
    job.set_clock(30);

    // The run of second 10 never ends. It had until second 20, and the skipped times do not extend
    // that.
    assert_eq!(job.success_due_at(), 20 + DEADLINE_SECONDS);
}

#[test]
fn success_is_overdue_from_the_first_failure() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_clock(10);
    job.set_clock(11);
    job.end_task(TaskState::FAILED);
    job.set_clock(20);
    job.end_task(TaskState::FAILED);

    assert_eq!(job.success_due_at(), 11);
}

#[test]
fn run_after_a_success_owes_its_success_a_deadline_after_the_following_due_time() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_clock(10);
    job.end_task(TaskState::FAILED);
    job.set_clock(20);
    job.end_task(TaskState::COMPLETE);

    // After the success at second 20, the next run is due at 30 and may take until 40.
    assert_eq!(job.success_due_at(), 40 + DEADLINE_SECONDS);
}

#[test]
fn paused_schedule_owes_no_success() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_clock(10);
    job.end_task(TaskState::FAILED);
    job.set_option("paused", "true");

    let never = 0;
    assert_eq!(job.success_due_at(), never);
}

#[test]
fn failing_schedule_stays_failing_when_its_time_zone_changes() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_clock(10);
    job.end_task(TaskState::FAILED);
    job.set_option("timezone", "UTC");

    assert_eq!(job.success_due_at(), 10);
}

#[test]
fn run_with_a_timeout_owes_its_success_a_deadline_after_that_timeout() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_option("timeout", "1h");

    // The first run is due at second 10, and may take the hour of its timeout.
    assert_eq!(job.success_due_at(), 10 + 3600 + DEADLINE_SECONDS);
}

#[test]
fn run_is_blocked_while_the_node_of_its_singleton_is_down() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_clock(10);
    let singleton = wire::Placement { singleton: true, ..Default::default() };
    let mut task = Task {
        id: "t".into(),
        service_id: JOB_ID.into(),
        node_id: "n".into(),
        job_iteration: Some(job_iteration(job.stored()).into()),
        desired_state: TaskState::SHUTDOWN,
        spec: wire::TaskSpec { placement: Some(singleton), ..Default::default() }.into(),
        ..Default::default()
    };
    task.status.state = TaskState::RUNNING;
    job.tx.create(task).unwrap();
    job.tx.create(Node::from(wire::Node { id: "n".into(), ..Default::default() })).unwrap();

    for (state, expected) in [(State::Down, "10 blocked"), (State::Ready, "10 running")] {
        let mut node = Node::clone(job.tx.node(&"n".into()).unwrap());
        node.status.set_state(state);
        job.tx.update(node).unwrap();
        job.reconcile();

        assert_eq!(job.listed_runs(), [expected]);
    }
}

#[test]
fn global_run_waits_for_a_node_whose_stored_release_may_be_outdated() {
    let mut job = ScheduledJob::every_ten_seconds();
    let mut global = job.stored().clone();
    Arc::make_mut(&mut global.spec).mode = Some(Mode::GlobalJob(Default::default()));
    job.tx.update(global).unwrap();
    let description = Some(wire::NodeDescription::of_swarmd(Release::of("0.5.0")));
    job.tx
        .create(Node::from(wire::Node { id: "n".into(), description, ..Default::default() }))
        .unwrap();

    job.set_clock(10);
    job.end_task(TaskState::COMPLETE);
    assert_eq!(job.listed_runs(), ["10 running"]);

    let mut reported = Node::clone(job.tx.node(&"n".into()).unwrap());
    reported.status.set_state(State::Ready);
    job.tx.update(reported).unwrap();
    job.reconcile();
    assert_eq!(job.listed_runs(), ["10 succeeded"]);
}

#[test]
fn run_ends_although_the_stored_schedule_cannot_be_read() {
    let mut job = ScheduledJob::every_ten_seconds();
    job.set_clock(10);
    let mut unreadable = job.stored().clone();
    Arc::make_mut(&mut unreadable.spec).schedule.insert("cron".into(), "nonsense".into());
    job.tx.update(unreadable).unwrap();

    job.set_clock(20);
    job.end_task(TaskState::COMPLETE);

    assert_eq!(job.listed_runs(), ["10 succeeded"]);
}
