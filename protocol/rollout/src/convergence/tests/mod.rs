//! Tests of the evaluation of single snapshots.

mod abandoned;
mod first_start;
mod group;
mod modes;
mod updates;
mod volumes;
mod waits;

use std::time::Duration;

use protocol::{
    defaults,
    http::readiness::obstacle,
    wire::{
        ContainerSpec, Meta, Placement, RestartPolicy, Service, ServiceSpec, Task, TaskSpec,
        TaskState, TaskStatus, restart_policy::RestartCondition, task_spec::Runtime,
    },
};

use super::{
    ServiceSnapshot,
    evaluate::{Blocker, Slot, Verdict, WAIT_TIMEOUT, slots},
    task_exits::TaskExits,
};

/// Evaluates a snapshot that follows an empty one.
fn judge(seen: &ServiceSnapshot) -> Verdict {
    let mut ends = TaskExits::default();
    ends.record_poll(&ServiceSnapshot {
        service: seen.service.clone(),
        ..ServiceSnapshot::default()
    });
    ends.record_poll(seen);
    super::evaluate::evaluate(seen, &ends)
}

fn runs(ids: &[&str]) -> Verdict {
    Verdict::Running(ids.iter().map(|id| (*id).to_owned()).collect())
}

fn progressing(text: &str) -> Verdict {
    Verdict::Progressing(text.to_owned())
}

fn task(id: &str, slot: u64, desired: TaskState, state: TaskState, err: &str) -> Task {
    let created_at = Some(prost_types::Timestamp { seconds: id.len() as i64, nanos: 0 });
    Task {
        id: id.to_owned(),
        meta: Some(Meta { created_at, ..Meta::default() }),
        slot,
        desired_state: desired.into(),
        status: Some(TaskStatus { state: state.into(), err: err.to_owned(), ..Default::default() }),
        ..Task::default()
    }
}

/// A service with two replicas and these tasks, which match the spec unless their ID starts with `o`.
fn seen(tasks: Vec<Task>) -> ServiceSnapshot {
    let up_to_date = tasks.iter().map(|task| task.id.clone()).filter(|id| !id.starts_with('o'));
    ServiceSnapshot {
        desired: 2,
        up_to_date: up_to_date.collect(),
        tasks,
        ..ServiceSnapshot::default()
    }
}

fn restarting(condition: RestartCondition, delay: i64) -> Service {
    let restart = Some(RestartPolicy {
        condition: condition.into(),
        delay: Some(prost_types::Duration { seconds: delay, nanos: 0 }),
        ..RestartPolicy::default()
    });
    let task = Some(TaskSpec { restart, ..TaskSpec::default() });
    Service { spec: Some(ServiceSpec { task, ..Default::default() }), ..Service::default() }
}

use TaskState::{Assigned, Failed, Pending, Preparing, Running, Shutdown, Starting};

#[test]
fn all_run_when_every_slot_runs_the_newest_task() {
    let running = |id, slot| task(id, slot, Running, Running, "");
    assert_eq!(judge(&seen(vec![running("a", 1), running("b", 2)])), runs(&["a", "b"]));
    let starting = task("b", 2, Running, Starting, "");
    let text = "1 of 2 tasks run, task b in slot 2 is STARTING";
    assert_eq!(judge(&seen(vec![running("a", 1), starting])), progressing(text));
    assert_eq!(judge(&seen(vec![running("a", 1)])), progressing("1 of 2 tasks run"));
    let text = "2 of 2 tasks run, 1 updated, task old in slot 2 is RUNNING in its old version";
    assert_eq!(judge(&seen(vec![running("a", 1), running("old", 2)])), progressing(text));
    let three = vec![running("a", 1), running("b", 2), running("c", 3)];
    assert_eq!(judge(&seen(three)), progressing("3 of 2 tasks run"), "one is still to be stopped");
    let ended = task("o", 2, Shutdown, Shutdown, "");
    let seen = seen(vec![running("a", 1), running("bb", 2), ended]);
    assert_eq!(judge(&seen), runs(&["a", "bb"]));
    assert_eq!(judge(&ServiceSnapshot::default()), runs(&[]), "nothing is wanted");
}

#[test]
fn service_has_not_converged_while_a_task_has_to_stop() {
    let running = |id, slot| task(id, slot, Running, Running, "");
    let leaving = task("c", 3, Shutdown, Running, "");
    let why = "task c in slot 3 has not stopped".to_owned();
    let stuck = Verdict::Stuck {
        obstacle: Blocker::Stopping("c".to_owned()),
        why,
        patience: WAIT_TIMEOUT
            + protocol::stop::WITHDRAWAL_TIMEOUT
            + 2 * defaults::STOP_GRACE_PERIOD,
    };
    let mut seen = seen(vec![running("a", 1), running("b", 2), leaving]);
    assert_eq!(judge(&seen), stuck);
    seen.lost_nodes.insert("n1".to_owned());
    assert_eq!(judge(&seen), stuck, "its node is another one");
    seen.tasks[2].node_id = "n1".to_owned();
    assert_eq!(judge(&seen), runs(&["a", "b"]), "its stop cannot be reported");
}

#[test]
fn service_has_not_converged_while_a_constrained_task_waits_for_its_node() {
    let placement = Placement { constraints: vec!["node.id==n1".to_owned()], ..Default::default() };
    let pinned = Task {
        node_id: "n1".to_owned(),
        spec: Some(TaskSpec { placement: Some(placement), ..Default::default() }),
        ..task("b", 2, Running, Running, "")
    };
    let mut seen = seen(vec![task("a", 1, Running, Running, ""), pinned]);
    assert_eq!(judge(&seen), runs(&["a", "b"]));

    seen.lost_nodes.insert("n1".to_owned());

    let Verdict::Stuck { why, .. } = judge(&seen) else { panic!("it counts as running") };
    assert_eq!(why, "task b waits for its node, which is down");
}

#[test]
fn wait_fails_for_a_container_that_listens_elsewhere_but_not_for_a_slow_one() {
    let verdict = |listeners| {
        let error = obstacle(&[80], listeners).unwrap();
        judge(&seen(vec![task("a", 1, Running, Starting, &error)]))
    };
    let elsewhere = ["0.0.0.0:3000".parse().unwrap()];

    assert!(matches!(verdict(&elsewhere), Verdict::Stuck { .. }));
    assert!(matches!(verdict(&[]), Verdict::Progressing(_)));
}

#[test]
fn container_that_has_yet_to_listen_has_started() {
    let error = obstacle(&[80], &[]).unwrap();
    let starting = |id, slot| task(id, slot, Running, Starting, &error);

    assert!(super::wait::has_started(&seen(vec![starting("a", 1), starting("b", 2)])));
}

#[test]
fn waiting_replacement_names_the_task_that_has_not_stopped() {
    let check = |previous, text| {
        let replacement = task("bb", 1, TaskState::Ready, TaskState::Ready, "");
        let seen = seen(vec![task("o", 1, Shutdown, previous, ""), replacement]);
        assert_eq!(judge(&seen), progressing(text));
    };
    check(Running, "0 of 2 tasks run, task bb in slot 1 is READY and task o has not stopped");
    check(Shutdown, "0 of 2 tasks run, task bb in slot 1 is READY");
}

#[test]
fn stopping_task_is_waited_for_from_assigned_to_running() {
    let running = |id, slot| task(id, slot, Running, Running, "");
    let check = |state, is_waited_for| {
        let leaving = task("c", 3, Shutdown, state, "");
        let verdict = judge(&seen(vec![running("a", 1), running("b", 2), leaving]));
        assert_eq!(verdict != runs(&["a", "b"]), is_waited_for, "{state:?}");
    };
    check(Pending, false);
    for state in [Assigned, TaskState::Accepted, Preparing, TaskState::Ready, Starting, Running] {
        check(state, true);
    }
    for state in [TaskState::Complete, Shutdown, Failed, TaskState::Orphaned] {
        check(state, false);
    }
}

#[test]
fn stopping_task_has_time_for_its_connections_and_its_grace_period() {
    let check = |seconds, nanos, expected| {
        let stop_grace_period = Some(prost_types::Duration { seconds, nanos });
        let container = ContainerSpec { stop_grace_period, ..ContainerSpec::default() };
        let runtime = Some(Runtime::Container(container));
        let spec = Some(TaskSpec { runtime, ..TaskSpec::default() });
        let seen = ServiceSnapshot {
            tasks: vec![Task { spec, ..task("a", 1, Shutdown, Running, "") }],
            ..ServiceSnapshot::default()
        };
        let Verdict::Stuck { patience, .. } = judge(&seen) else { panic!("it is waited for") };
        assert_eq!(
            patience,
            WAIT_TIMEOUT + protocol::stop::WITHDRAWAL_TIMEOUT + expected,
            "{seconds} s"
        );
    };
    check(90, 500_000_000, Duration::from_millis(90_500) + Duration::from_secs(30));
    check(0, 0, Duration::ZERO);
    check(-1, 0, Duration::ZERO);
}

#[test]
fn task_without_a_node_is_a_blocker() {
    let waiting = |err| task("b", 2, Running, Pending, err);
    let text = "0 of 2 tasks run, task b in slot 2 is PENDING";
    assert_eq!(judge(&seen(vec![waiting("")])), progressing(text));
    let why = "task b in slot 2: no suitable node".to_owned();
    let obstacle = Blocker::Unplaced("b".to_owned());
    let stuck = Verdict::Stuck { obstacle, why, patience: WAIT_TIMEOUT };
    assert_eq!(judge(&seen(vec![waiting("no suitable node")])), stuck);
    let stopping = task("a", 1, Shutdown, Running, "");
    let waits = judge(&seen(vec![waiting("port in use"), stopping]));
    let is_longer = matches!(waits, Verdict::Stuck { patience, .. } if patience > WAIT_TIMEOUT);
    assert!(is_longer, "the port may be free after the stop");
}

#[test]
fn ended_task_without_replacement_is_an_error() {
    let ended = |service, state| ServiceSnapshot {
        service,
        ..seen(vec![task("a", 1, Shutdown, state, "exit")])
    };
    let reason = |state: TaskState| {
        let state = state.as_str_name();
        format!("task a in slot 1 has ended ({state}: exit) and does not come back")
    };
    let complete = TaskState::Complete;
    let never = ended(restarting(RestartCondition::None, 0), Failed);
    assert_eq!(judge(&never), Verdict::Failed(reason(Failed)));
    let done = ended(restarting(RestartCondition::OnFailure, 0), complete);
    assert_eq!(judge(&done), Verdict::Failed(reason(complete)));
    let back = |state, delay| Verdict::Stuck {
        obstacle: Blocker::Ended("a".to_owned()),
        why: reason(state),
        patience: WAIT_TIMEOUT + Duration::from_secs(delay),
    };
    let later = ended(restarting(RestartCondition::Any, 7), Failed);
    assert_eq!(judge(&later), back(Failed, 7));
    let later = ended(Service::default(), complete);
    assert_eq!(judge(&later), back(complete, 5), "without a policy it comes back after a while");
    let given_up = seen(vec![task("a", 1, TaskState::Remove, Failed, "exit")]);
    assert_eq!(judge(&given_up), progressing("0 of 2 tasks run"), "its slot is to go");
}

#[test]
fn bars_show_the_newest_task_of_each_slot() {
    let seen = seen(vec![
        task("a", 1, Shutdown, Failed, "exit 1"),
        task("aa", 1, Running, Starting, ""),
        task("b", 2, Running, Running, ""),
        task("c", 3, Shutdown, Running, ""),
    ]);
    let slot = |number, state| Slot { number, state, error: Default::default() };
    assert_eq!(slots(&seen), [slot(1, Starting), slot(2, Running)]);
}

#[test]
fn task_with_a_health_check_has_started_before_it_runs() {
    let check = |has_check: bool, second: &str, state| {
        let mut seen =
            seen(vec![task("a", 1, Running, Running, ""), task(second, 2, Running, state, "")]);
        let container =
            ContainerSpec { healthcheck: has_check.then(Default::default), ..Default::default() };
        let task = TaskSpec { runtime: Some(Runtime::Container(container)), ..TaskSpec::default() };
        seen.service.spec = Some(ServiceSpec { task: Some(task), ..ServiceSpec::default() });
        super::wait::has_started(&seen)
    };
    assert!(check(true, "b", Starting) && check(false, "b", Running));
    assert!(!check(false, "b", Starting) && !check(true, "b", Preparing));
    assert!(!check(false, "old", Running), "it has an earlier spec");
}
