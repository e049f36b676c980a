//! The decisions of the restart supervisor as a table: what happens to a task, and when its replacement
//! starts.

use std::sync::Arc;

use actors_state::{reconciler::TransactionCapacity, store::View};
use prost_types::Duration as Stored;
use protocol::{
    objects::{Task, TaskState},
    wire::{
        ReplicatedService, RestartPolicy, TaskSpec, node_spec::Availability, node_status::State,
        restart_policy::RestartCondition, service_spec::Mode,
    },
};
use rand::{SeedableRng, rngs::StdRng};

use super::{
    super::{
        super::testing::node,
        logic::{RestartDecision, UNTIL_STOPPED, apply, decide_restart, delay, starts_after},
    },
    GLOBAL, GLOBAL_JOB, JOB, at, change, commit, served, service_in, waiting,
};

use RestartCondition::{Any, None as Never, OnFailure};

/// A test of the decision on the last task in `tasks`.
struct Row {
    /// What the row tests.
    name: &'static str,
    mode: Mode,
    policy: Option<RestartPolicy>,
    tasks: &'static str,
    /// A change of the last task that `tasks` cannot express.
    change: fn(&mut Task),
    expected: &'static str,
}

const fn policy(condition: RestartCondition, delay: Option<i64>) -> RestartPolicy {
    let delay = match delay {
        Some(seconds) => Some(Stored { seconds, nanos: 0 }),
        None => None,
    };
    RestartPolicy { condition: condition as i32, delay, max_attempts: 0, window: None }
}

const ANY: RestartPolicy = policy(Any, None);

const REPLICATED: Mode = Mode::Replicated(ReplicatedService { replicas: 9 });

const fn attempts(max_attempts: u64, window: Option<i64>) -> RestartPolicy {
    let window = match window {
        Some(seconds) => Some(Stored { seconds, nanos: 0 }),
        None => None,
    };
    RestartPolicy { max_attempts, window, ..ANY }
}

const fn row(
    name: &'static str,
    policy: RestartPolicy,
    tasks: &'static str,
    expected: &'static str,
) -> Row {
    Row { name, mode: REPLICATED, policy: Some(policy), tasks, change: |_| {}, expected }
}

const fn in_mode(
    mode: Mode,
    name: &'static str,
    tasks: &'static str,
    expected: &'static str,
) -> Row {
    Row { mode, ..row(name, ANY, tasks, expected) }
}

const fn changed(row: Row, change: fn(&mut Task)) -> Row {
    Row { change, ..row }
}

/// Three restarts, one second apart: task N is created and ends at second N.
const THRICE: &str = "1:failed>shutdown 1:failed>shutdown 1:failed>shutdown 1:failed";

/// One restart of a task of a job.
const TWICE: &str = "0:failed>shutdown@n1 0:failed@n1";

const ROWS: &[Row] = &[
    row("in its own delay", ANY, "1:rejected>ready@n1", "left: NotStarted"),
    row("in its own delay, node lost", ANY, "1:running>ready@down", "left: NotStarted"),
    row("desired state SHUTDOWN", ANY, "1:failed>shutdown@n1", "left: Stopping"),
    row("desired state REMOVE", ANY, "1:failed>remove@n1", "left: Stopping"),
    row("running", ANY, "1:running@n1", "left: Alive"),
    row("no node yet", ANY, "1:pending", "left: Alive"),
    row("NONE, failed", policy(Never, None), "1:failed@n1", "ended"),
    row("replacement in the same slot", ANY, "7:failed@n1", "slot 7 after 5s"),
    row("delay of the policy", policy(Any, Some(9)), "1:failed@n1", "slot 1 after 9s"),
    row("delay 0", policy(Any, Some(0)), "1:failed@n1", "slot 1 after 0ns"),
    row("negative delay", policy(Any, Some(-1)), "1:failed@n1", "slot 1 after 5s"),
    row("ended on a drained node", ANY, "1:failed@drained", "slot 1 after 0ns"),
    row("on a drained node", ANY, "1:running@drained", "slot 1 after 0ns, once it has stopped"),
    row("node DOWN", ANY, "1:running@down", "slot 1 after 5s"),
    row("node deleted", ANY, "1:running@gone", "slot 1 after 5s"),
    row("NONE, complete", policy(Never, None), "1:complete@n1", "ended"),
    row("NONE, node lost", policy(Never, None), "1:running@down", "ended"),
    row("ON_FAILURE, complete", policy(OnFailure, None), "1:complete@n1", "ended"),
    row("ON_FAILURE, failed", policy(OnFailure, None), "1:failed@n1", "slot 1 after 5s"),
    row("ON_FAILURE, rejected", policy(OnFailure, None), "1:rejected@n1", "slot 1 after 5s"),
    row("ON_FAILURE, stopped", policy(OnFailure, None), "1:shutdown@n1", "slot 1 after 5s"),
    row("ON_FAILURE, node lost", policy(OnFailure, None), "1:running@down", "slot 1 after 5s"),
    row("ANY, complete", ANY, "1:complete@n1", "slot 1 after 5s"),
    Row { policy: None, ..row("no policy", ANY, "1:complete@n1", "slot 1 after 5s") },
    row("unlimited attempts", attempts(0, None), THRICE, "slot 1 after 5s"),
    row("no history", attempts(1, None), "1:failed", "slot 1 after 5s"),
    row("attempts left", attempts(4, None), THRICE, "slot 1 after 5s"),
    row("attempts used up", attempts(3, None), THRICE, "ended"),
    row(
        "history of another slot",
        attempts(1, None),
        "2:failed>shutdown 2:failed>shutdown \
        1:failed",
        "slot 1 after 5s",
    ),
    row(
        "history of another version",
        attempts(1, None),
        "1~:failed>shutdown \
        1~:failed>shutdown 1:failed",
        "slot 1 after 5s",
    ),
    row(
        "first task of a new version is no restart",
        attempts(1, None),
        "1~:failed>shutdown \
        1:failed>shutdown 1:failed",
        "ended",
    ),
    row("window 0 is none", attempts(3, Some(0)), THRICE, "ended"),
    row("all within the window", attempts(2, Some(3)), THRICE, "ended"),
    row("created at the start of the window", attempts(2, Some(2)), THRICE, "slot 1 after 5s"),
    row("created at the end of the window", attempts(1, Some(1)), THRICE, "slot 1 after 5s"),
    changed(
        row(
            "the leader's time has priority over the node's",
            attempts(1, Some(50)),
            THRICE,
            "slot 1 \
            after 5s",
        ),
        |task| task.status.applied_at = Some(at(100)),
    ),
    changed(row("no time: all attempts count", attempts(3, Some(1)), THRICE, "ended"), |task| {
        task.status.timestamp = None
    }),
    row("another task has the slot", ANY, "1:running 1:failed", "ended"),
    row(
        "a stopping task does not have the slot",
        ANY,
        "1:running>shutdown@n1 1:failed",
        "slot 1 after 5s, once it has stopped",
    ),
    changed(
        row(
            "rejected one second ago although it ran",
            ANY,
            "1:rejected@n1",
            "slot 1 after 5s, at 9s if it runs on",
        ),
        |task| (task.running_since, task.status.applied_at) = (1, Some(at(199))),
    ),
    changed(
        row(
            "rejected one second ago although it ran before the upgrade",
            ANY,
            "1:rejected@n1",
            "slot 1 after 5s, at 9s if it runs on",
        ),
        |task| {
            task.status.message = "task rejected by constraint enforcer".into();
            task.status.container = Some(Arc::default());
            task.status.applied_at = Some(at(199));
        },
    ),
    changed(row("failed before it moved", ANY, "1:failed@n1", "slot 1 after 5s"), |task| {
        task.must_move = true
    }),
    in_mode(GLOBAL, "global, failed", "0:failed@n1", "node n1 after 5s"),
    in_mode(GLOBAL, "global, runs on another node", "0:running@n2 0:failed@n1", "node n1 after 5s"),
    in_mode(GLOBAL, "global, runs on the same node", "0:running@n1 0:failed@n1", "ended"),
    in_mode(GLOBAL, "global, node DOWN", "0:running@down", "ended"),
    in_mode(GLOBAL, "global, node drained", "0:running@drained", "ended"),
    in_mode(GLOBAL, "global, node deleted", "0:running@gone", "ended"),
    in_mode(GLOBAL, "global, running on a paused node", "0:running@paused", "left: Alive"),
    in_mode(GLOBAL, "global, ended on a paused node", "0:failed@paused", "ended"),
    Row {
        mode: GLOBAL,
        ..row(
            "global, history of another node",
            attempts(1, None),
            "0:failed>shutdown@n2 0:failed>shutdown@n2 0:failed@n1",
            "node n1 after 5s",
        )
    },
    Row {
        mode: GLOBAL,
        ..row(
            "global, attempts used up",
            attempts(1, None),
            "0:failed>shutdown@n1 0:failed@n1",
            "ended",
        )
    },
    in_mode(JOB, "job, complete", "0:complete@n1", "left: Done"),
    in_mode(JOB, "job, complete on a lost node", "0:complete@down", "left: Done"),
    in_mode(JOB, "job, failed", "0:failed@n1", "slot 0 after 5s"),
    in_mode(JOB, "job, node lost", "0:running@down", "slot 0 after 5s"),
    in_mode(JOB, "job, earlier iteration", "0#1:failed@n1", "left: Gone"),
    in_mode(JOB, "job, beside an earlier one", "0#1:running@n1 0:failed@n1", "slot 0 after 5s"),
    Row { mode: JOB, ..row("job, NONE, failed", policy(Never, None), "0:failed@n1", "ended") },
    Row { mode: JOB, ..row("job, attempts left", attempts(2, None), TWICE, "slot 0 after 5s") },
    Row { mode: JOB, ..row("job, attempts used up", attempts(1, None), TWICE, "ended") },
    in_mode(GLOBAL_JOB, "global job, complete", "0:complete@n1", "left: Done"),
    in_mode(GLOBAL_JOB, "global job, failed", "0:failed@n1", "node n1 after 5s"),
    in_mode(GLOBAL_JOB, "global job, node drained", "0:running@drained", "ended"),
    Row {
        mode: GLOBAL_JOB,
        ..row("global job, attempts left", attempts(2, None), TWICE, "node n1 after 5s")
    },
    Row {
        mode: GLOBAL_JOB,
        ..row("global job, attempts used up", attempts(1, None), TWICE, "ended")
    },
];

/// The view, and the ID of the last task.
fn before(row: &Row) -> (View, String) {
    let spec = TaskSpec { restart: row.policy, ..TaskSpec::default() };
    let view = served(&service_in(row.mode, &spec), row.tasks);
    let id = format!("t{}", row.tasks.split_whitespace().count());
    let view = commit(&view, 200, |tx| {
        tx.create(node("paused", State::Ready, Availability::Pause)).unwrap();
        change(tx, &id, row.change);
    });
    (view, id)
}

fn outcome(row: &Row) -> String {
    let (before, id) = before(row);
    let verdict = decide_restart(&before, &id.as_str().into(), &at(200));
    if let RestartDecision::Ignore(reason) = verdict {
        return format!("left: {reason:?}");
    }
    let mut random = StdRng::seed_from_u64(1);
    let view = commit(&before, 200, |tx| {
        apply(tx, &id.as_str().into(), &mut TransactionCapacity::new(), at(200), &mut random)
            .unwrap();
    });
    let old = view.task(&id.as_str().into()).unwrap();
    assert_eq!(old.desired_state, TaskState::SHUTDOWN, "old task of {}", row.name);
    let made = view.tasks().count() - before.tasks().count();
    assert_eq!(made, usize::from(verdict == RestartDecision::Replace), "{}", row.name);
    if verdict == RestartDecision::Finish {
        return "ended".to_owned();
    }
    let new = waiting(&view);
    let delay = delay(&view, new);
    let place = match new.node_id.as_str() {
        "" => format!("slot {}", new.slot),
        node => format!("node {node}"),
    };
    let started = format!("{place} after {delay:?}");
    match starts_after(&view, new, delay, delay) {
        Some(UNTIL_STOPPED) => format!("{started}, once it has stopped"),
        Some(at_last) => format!("{started}, at {at_last:?} if it runs on"),
        None => started,
    }
}

#[test]
fn restart_decisions_match_the_table() {
    for row in ROWS {
        assert_eq!(outcome(row), row.expected, "{}", row.name);
    }
}
