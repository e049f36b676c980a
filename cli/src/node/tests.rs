//! Tests of changes of nodes, of the errors for changes without effect, and of drains.

use std::{future::pending, time::Duration};

use clap::Parser;
use prost_types::Timestamp;
use protocol::wire::{
    GlobalService, Meta, NodeRole, NodeSpec, ReplicatedJob, ReplicatedService, RestartPolicy,
    Service, ServiceSpec, Task, TaskSpec, TaskState, TaskStatus, UpdateConfig, UpdateStatus,
    Version, node_spec::Availability, restart_policy::RestartCondition, service_spec::Mode,
    update_config::UpdateOrder, update_status::UpdateState,
};
use swarm_client::{Error, convergence::ChangeSignal, drain::effect};
use tokio::time::{Instant, sleep, timeout};

use super::{
    Command,
    change::{Change, NodeUpdate},
    drain::{DrainOptions, follow, why_it_stays},
};

#[derive(Parser)]
struct Typed {
    #[command(subcommand)]
    command: Command,
}

/// The change that the flags of `node update` ask for.
fn update(flags: &str) -> Result<Change, String> {
    let words = ["node", "update", "n1"].into_iter().chain(flags.split_whitespace());
    let typed = Typed::try_parse_from(words).map_err(|error| error.to_string())?;
    let Command::Update { flags, .. } = typed.command else { panic!("a node is updated") };
    NodeUpdate::of(flags).map(Change::Update).map_err(|error| error.to_string())
}

/// Applies a change twice: the second time, it has no effect and fails.
fn changed(change: &Change, mut spec: NodeSpec) -> (NodeSpec, String) {
    change.apply("n1", &mut spec).unwrap();
    let again = change.apply("n1", &mut spec).unwrap_err();
    (spec, again.to_string())
}

#[test]
fn availability_and_role_change_once() {
    let manager = || NodeSpec { desired_role: NodeRole::Manager.into(), ..NodeSpec::default() };
    let paused = NodeSpec { availability: Availability::Pause.into(), ..NodeSpec::default() };
    let (spec, again) = changed(&Change::Activate, paused);
    assert_eq!((spec.availability(), &*again), (Availability::Active, "Node n1 is already active"));
    let (spec, again) = changed(&Change::Pause, NodeSpec::default());
    assert_eq!((spec.availability(), &*again), (Availability::Pause, "Node n1 was already paused"));
    let (spec, again) = changed(&Change::Drain { deadline: None }, NodeSpec::default());
    assert_eq!(
        (spec.availability(), &*again),
        (Availability::Drain, "Node n1 was already drained")
    );
    let (spec, again) = changed(&Change::Promote, NodeSpec::default());
    assert_eq!((spec.desired_role(), &*again), (NodeRole::Manager, "Node n1 is already a manager"));
    let (spec, again) = changed(&Change::Demote, manager());
    assert_eq!((spec.desired_role(), &*again), (NodeRole::Worker, "Node n1 is already a worker"));
}

#[test]
fn labels_replace_all_others() {
    let change = update("--label a=b,c=d --label e=").unwrap();
    let (spec, again) = changed(&change, NodeSpec::default());
    let labels: Vec<_> = spec.annotations.as_ref().unwrap().labels.iter().collect();
    let text = |pairs: &[(&str, &str)]| format!("{pairs:?}");
    assert_eq!(format!("{labels:?}"), text(&[("a", "b"), ("c", "d"), ("e", "")]));
    assert_eq!(again, "No change for node n1");
    assert_eq!(
        update("--label a=1").unwrap().dropped_warning(&spec).unwrap(),
        "--label replaces the whole list and drops c, e: use --label-add to keep the other items"
    );
    assert_eq!(update("--label-add x=y").unwrap().dropped_warning(&spec), None);
    let (spec, _) = changed(&update("--label x=y").unwrap(), spec);
    assert_eq!(spec.annotations.unwrap().labels.len(), 1);
    assert_eq!(update("--label x").unwrap_err(), "malformed label for node x");
}

#[test]
fn update_has_the_flags_of_docker() {
    let (spec, _) = changed(&update("--label a=1,b=2").unwrap(), NodeSpec::default());
    let flags = "--label-rm a --label-add b=3,c=4 --availability drain --role manager";
    let (spec, again) = changed(&update(flags).unwrap(), spec);
    let labels = &spec.annotations.as_ref().unwrap().labels;
    assert_eq!((labels.len(), &*labels["b"], &*labels["c"]), (2, "3", "4"));
    let expected = (Availability::Drain, NodeRole::Manager);
    assert_eq!((spec.availability(), spec.desired_role()), expected);
    assert_eq!(again, "--label-rm a matches nothing: the list has b, c");
    let refused = update("--role boss").unwrap_err();
    assert!(refused.contains("must be one of manager, worker"), "{refused}");
    let refused = update("--availability x").unwrap_err();
    assert!(refused.contains("must be one of active, pause, drain"), "{refused}");
}

#[test]
fn an_update_without_flags_changes_nothing() {
    let error = update("").unwrap().apply("n1", &mut NodeSpec::default()).unwrap_err();
    assert_eq!(error.to_string(), "No change for node n1");
}

fn at(seconds: i64) -> Timestamp {
    Timestamp { seconds, nanos: 900_000_000 }
}

#[test]
fn only_the_current_drain_has_a_deadline() {
    let drain = |deadline| Change::Drain { deadline };
    let mut spec = NodeSpec::default();
    let mut apply = |change: &Change| {
        let is_changed = change.apply("n1", &mut spec).is_ok();
        (is_changed, spec.drain_deadline)
    };
    assert_eq!(apply(&drain(Some(at(1)))), (true, Some(at(1))));
    assert_eq!(apply(&drain(Some(at(2)))), (true, Some(at(2))), "it can be changed");
    assert_eq!(apply(&drain(None)), (false, Some(at(2))));
    assert_eq!(apply(&Change::Pause), (true, None));
    assert_eq!(apply(&drain(Some(at(3)))), (true, Some(at(3))));
    assert_eq!(apply(&Change::Activate), (true, None));
    assert_eq!(apply(&drain(Some(at(4)))), (true, Some(at(4))));
    assert_eq!(apply(&update("--availability active").unwrap()), (true, None));
}

#[test]
fn a_drain_asks_for_the_pace_of_updates() {
    let mut spec = NodeSpec::default();
    Change::Drain { deadline: None }.apply("n1", &mut spec).unwrap();
    assert!(spec.paced_drain);
    Change::Activate.apply("n1", &mut spec).unwrap();
    assert!(!spec.paced_drain);
}

fn options(flags: &str) -> DrainOptions {
    let words = ["node", "drain", "n1"].into_iter().chain(flags.split_whitespace());
    let Command::Drain { options, .. } = Typed::try_parse_from(words).unwrap().command else {
        panic!("a node is drained")
    };
    options
}

#[test]
fn a_drain_waits_only_if_asked_and_longer_than_its_deadline() {
    let seconds = |seconds| Some(Duration::from_secs(seconds));
    for (flags, limit) in [
        ("", None),
        ("--deadline 1m", None),
        ("--wait", seconds(600)),
        ("--wait --deadline 1m", seconds(660)),
        ("--wait-timeout 5s --deadline 1m", seconds(5)),
        ("--wait-timeout 0s", Some(Duration::MAX)),
    ] {
        assert_eq!(options(flags).limit(), limit, "{flags}");
    }
    assert_eq!(options("").deadline(), None);
    // The leader adds it to its own time.
    let expected = Timestamp { seconds: 2, nanos: 200_000_000 };
    assert_eq!(options("--deadline 2200ms").deadline(), Some(expected));
    for refused in ["--deadline=-1s", "--deadline=365d"] {
        assert!(Typed::try_parse_from(["node", "drain", "n1", refused]).is_err(), "{refused}");
    }
}

/// A service with a spec version, whose update has this state.
fn service(mode: Mode, order: UpdateOrder, state: UpdateState) -> Service {
    let update = Some(UpdateConfig { order: order.into(), ..UpdateConfig::default() });
    Service {
        spec: Some(ServiceSpec { mode: Some(mode), update, ..ServiceSpec::default() }),
        spec_version: Some(Version { index: 7 }),
        update_status: Some(UpdateStatus { state: state.into(), ..UpdateStatus::default() }),
        ..Service::default()
    }
}

/// A task in slot 1, created at this second.
fn task(id: &str, second: i64, state: TaskState, err: &str) -> Task {
    Task {
        id: id.to_owned(),
        slot: 1,
        spec_version: Some(Version { index: 7 }),
        desired_state: TaskState::Running.into(),
        meta: Some(Meta { created_at: Some(at(second)), ..Meta::default() }),
        status: Some(TaskStatus {
            state: state.into(),
            err: err.to_owned(),
            ..TaskStatus::default()
        }),
        ..Task::default()
    }
}

#[test]
fn a_dry_run_tells_what_happens_to_each_task() {
    let replicated = Mode::Replicated(ReplicatedService::default());
    let job = Mode::ReplicatedJob(ReplicatedJob::default());
    let (first, last) = (UpdateOrder::StartFirst, UpdateOrder::StopFirst);
    let (completed, paused) = (UpdateState::Completed, UpdateState::Paused);
    let running = task("a", 1, TaskState::Running, "");
    let outdated = Task { spec_version: None, ..running.clone() };
    let restart =
        Some(RestartPolicy { condition: RestartCondition::None.into(), ..Default::default() });
    let spec = Some(TaskSpec { restart, ..TaskSpec::default() });
    let once = Task { spec, ..running.clone() };
    let starting = task("a", 1, TaskState::Starting, "");
    for (task, service, expected) in [
        (&running, service(replicated, first, completed), "MOVE"),
        (&running, service(replicated, first, paused), "MOVE"),
        (&outdated, service(replicated, first, paused), "KEEP"),
        (&once, service(replicated, first, completed), "MOVE"),
        (&starting, service(replicated, first, completed), "REPLACE"),
        (&running, service(replicated, last, completed), "REPLACE"),
        (&once, service(replicated, last, completed), "STOP"),
        (&running, service(Mode::Global(GlobalService {}), first, completed), "STOP"),
        (&running, service(job, first, completed), "REPLACE"),
    ] {
        assert_eq!(
            effect(task, &service, false).0.as_str_name(),
            expected,
            "{task:?} of {service:?}"
        );
    }
    let moved = service(replicated, first, completed);
    assert_eq!(effect(&running, &moved, true).0.as_str_name(), "REPLACE", "the deadline is 0");
    assert_eq!(effect(&once, &moved, true).0.as_str_name(), "STOP");
    let mut paced = service(replicated, last, paused);
    let stops = |service: &Service, is_immediate| effect(&outdated, service, is_immediate).1;
    assert!(stops(&paced, false).contains("at once"), "the parallelism is 0");
    paced.spec.as_mut().unwrap().update.as_mut().unwrap().parallelism = 2;
    assert!(stops(&paced, false).contains("in its turn"));
    assert!(stops(&paced, true).contains("at once"));
}

#[test]
fn a_wait_tells_why_a_task_runs_on() {
    let (mode, order) = (Mode::Replicated(ReplicatedService::default()), UpdateOrder::StartFirst);
    let old = task("old", 5, TaskState::Running, "");
    let earlier = task("earlier", 1, TaskState::Failed, "an earlier error");
    let pending = task("new", 6, TaskState::Pending, "no suitable node");
    let desired_state = TaskState::Shutdown.into();
    let failed = Task { desired_state, ..task("new", 6, TaskState::Failed, "out of memory") };
    let outdated = Task { spec_version: None, ..old.clone() };
    let paused = service(mode, order, UpdateState::Paused);
    for (task, others, expected) in [
        (&old, vec![], ".1 waits for its turn"),
        (&old, vec![pending], ".1 runs until task new runs elsewhere (PENDING: no suitable node)"),
        (&old, vec![failed], ".1 runs on, because task new has ended (FAILED: out of memory)"),
        (&outdated, vec![], ".1 runs on, because the update of its service is paused"),
    ] {
        let slot = [vec![earlier.clone(), old.clone()], others].concat();
        assert_eq!(why_it_stays(task, &slot, Some(&paused)), expected);
    }
}

/// The result of a poll that finds a task, after which the manager reports a change.
fn changes_after(millis: u64) -> (String, ChangeSignal) {
    ("web.1 stops".to_owned(), Box::pin(sleep(Duration::from_millis(millis))))
}

#[tokio::test(start_paused = true)]
async fn a_wait_polls_after_changes_and_every_few_seconds() {
    let (start, mut times) = (Instant::now(), Vec::new());
    let mut changes = [0, 1_200, 3_600_000].into_iter();
    let poll = async |_: bool| {
        times.push(start.elapsed().as_millis());
        Ok(changes.next().map(changes_after))
    };
    follow(poll, &mut String::new()).await.unwrap();
    assert_eq!(times, [0, 500, 1_700, 5_200]);
}

/// A suspended daemon answers nothing, and its connections stay open.
#[tokio::test(start_paused = true)]
async fn a_wait_ends_if_the_daemon_hangs() {
    let mut polls = 0;
    let poll = async |_: bool| {
        polls += 1;
        if polls > 3 {
            pending::<()>().await;
        }
        Ok(Some(changes_after(0)))
    };
    let ended = timeout(Duration::from_secs(60), follow(poll, &mut String::new())).await;
    let error = ended.expect("it ends within a minute").unwrap_err();
    assert_eq!(error.to_string(), "cluster not available: no answer within 10 s");
}

#[tokio::test(start_paused = true)]
async fn a_wait_replaces_a_lost_connection() {
    let mut replaced = Vec::new();
    let poll = async |is_cut: bool| {
        replaced.push(is_cut);
        match replaced.len() {
            1 => Err(Error::Connection("it was closed".to_owned())),
            2 => Ok(Some(changes_after(0))),
            _ => Ok(None),
        }
    };
    follow(poll, &mut String::new()).await.unwrap();
    assert_eq!(replaced, [false, true, false]);
}

#[test]
fn list_and_page_name_a_condition() {
    use protocol::condition::{ConditionKind, NodeCondition};

    let mut node = protocol::wire::Node::default();
    let condition = NodeCondition::new(ConditionKind::EngineStopped, "no such socket");
    node.description.get_or_insert_default().set_condition(condition);

    assert!(
        super::page::page(&node)
            .contains("engine stopped: no such socket; start the Docker engine")
    );
    assert!(super::page::listing(&[node], false).contains("engine stopped"));
}
