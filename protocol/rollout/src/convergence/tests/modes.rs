//! Tests of waits for global services and for jobs.

use std::time::Duration;

use protocol::wire::{
    GlobalJob, GlobalService, ReplicatedJob, Service, ServiceSpec, Task,
    TaskState::{self, Complete, Failed, Pending, Running, Shutdown, Starting},
    service_spec::Mode,
};

use super::{
    super::{
        ServiceSnapshot,
        evaluate::{Blocker, ENDS_MAX, Slot, Verdict, WAIT_TIMEOUT, slots},
        progress::{ProgressTracker, STABLE_PERIOD, Step},
    },
    judge, progressing, runs, seen, task,
};

fn of_mode(mode: Mode, tasks: Vec<Task>) -> ServiceSnapshot {
    let spec = ServiceSpec { mode: Some(mode), ..ServiceSpec::default() };
    let service = Service { spec: Some(spec), ..Service::default() };
    ServiceSnapshot { service, desired: 0, ..seen(tasks) }
}

fn global(tasks: Vec<Task>) -> ServiceSnapshot {
    of_mode(Mode::Global(GlobalService {}), tasks)
}

fn job(total_completions: u64, tasks: Vec<Task>) -> ServiceSnapshot {
    of_mode(Mode::ReplicatedJob(ReplicatedJob { max_concurrent: 2, total_completions }), tasks)
}

fn on_node(node: &str, id: &str, desired: TaskState, state: TaskState) -> Task {
    Task { node_id: node.to_owned(), ..task(id, 0, desired, state, "") }
}

#[test]
fn global_service_needs_a_task_on_every_suitable_node() {
    let up = |node, id| on_node(node, id, Running, Running);
    assert_eq!(judge(&global(vec![up("n1", "a"), up("n2", "b")])), runs(&["a", "b"]));
    let text = "1 of 2 tasks run, task b on node n2 is STARTING";
    let starting = on_node("n2", "b", Running, Starting);
    assert_eq!(judge(&global(vec![up("n1", "a"), starting])), progressing(text));
    let stopped = on_node("n2", "b", Shutdown, Shutdown);
    assert_eq!(judge(&global(vec![up("n1", "a"), stopped])), runs(&["a"]), "the node is drained");
    let failed = judge(&global(vec![up("n1", "a"), on_node("n2", "b", Shutdown, Failed)]));
    let ended = Blocker::Ended("b".to_owned());
    assert!(matches!(failed, Verdict::Stuck { obstacle, .. } if obstacle == ended));
}

#[test]
fn tasks_on_different_nodes_are_no_crash_loop() {
    let mut tracker = ProgressTracker::default();
    for state in [Running, Failed] {
        let tasks = (0..=ENDS_MAX).map(|node| {
            let name = format!("n{node}");
            on_node(&name, &name, Running, state)
        });
        let step = tracker.update(&global(tasks.collect()), Duration::ZERO);
        assert!(matches!(step, Step::Wait(_)), "{step:?}");
    }
}

#[test]
fn new_global_service_is_not_complete_without_tasks() {
    let mut tracker = ProgressTracker::default();
    let none = || global(Vec::new());
    assert!(matches!(tracker.update(&none(), Duration::ZERO), Step::Wait(_)));
    assert_eq!(tracker.update(&none(), STABLE_PERIOD), Step::Done, "no node is suitable");
    let job = of_mode(Mode::GlobalJob(GlobalJob {}), Vec::new());
    assert!(matches!(ProgressTracker::default().update(&job, Duration::ZERO), Step::Wait(_)));
}

#[test]
fn global_service_that_has_failed_everywhere_fails_the_wait_with_its_counts() {
    let tasks = vec![on_node("n1", "a", Shutdown, Failed), on_node("n2", "b", Shutdown, Failed)];
    let failed = ServiceSnapshot { desired: 2, ..global(tasks) };
    let why = "0 of 2 tasks run: they have ended, and none follows".to_owned();
    let mut tracker = ProgressTracker::default();
    assert_eq!(tracker.update(&failed, Duration::ZERO), Step::Wait(why.clone()));
    assert_eq!(tracker.update(&failed, STABLE_PERIOD), Step::Failed(why));
}

#[test]
fn job_is_complete_after_all_completions() {
    let done = |id, slot| task(id, slot, Complete, Complete, "");
    let text = "1 of 3 completed, task b in slot 1 is RUNNING";
    let running = task("b", 1, Complete, Running, "");
    assert_eq!(judge(&job(3, vec![done("a", 0), running])), progressing(text));
    assert_eq!(judge(&job(2, vec![done("a", 0), done("b", 1)])), Verdict::Completed);
    let everywhere = vec![on_node("n1", "a", Complete, Complete)];
    assert_eq!(judge(&of_mode(Mode::GlobalJob(GlobalJob {}), everywhere)), Verdict::Completed);
}

#[test]
fn job_that_failed_before_the_wait_has_not_completed() {
    let result = |seen: ServiceSnapshot| {
        let mut tracker = ProgressTracker::default();
        let mut steps = (0..60).map(|now| tracker.update(&seen, Duration::from_secs(now)));
        steps.find(|step| !matches!(step, Step::Wait(_)))
    };
    let fails = |why: &str| Some(Step::Failed(why.to_owned()));
    let (done, failed) =
        (task("a", 0, Complete, Complete, ""), task("b", 1, Shutdown, Failed, "1"));
    let why = "task b in slot 1 has ended (FAILED: 1) and does not come back";
    assert_eq!(result(job(1, vec![failed.clone()])), fails(why));
    assert_eq!(result(job(2, vec![done.clone(), failed])), fails(why));
    assert_eq!(result(job(1, vec![done])), Some(Step::Done));
    let global = |tasks| of_mode(Mode::GlobalJob(GlobalJob {}), tasks);
    let tasks = vec![on_node("n1", "a", Complete, Complete), on_node("n2", "b", Shutdown, Failed)];
    let why = "task b on node n2 has ended (FAILED) and does not come back";
    assert_eq!(result(global(tasks)), fails(why));
    assert_eq!(result(global(Vec::new())), fails("the job has not completed on any node"));
}

#[test]
fn pending_task_of_a_job_is_a_blocker_only_if_no_other_runs() {
    let pending = || task("b", 1, Complete, Pending, "no room");
    let running = task("a", 0, Complete, Running, "");
    let text = "0 of 2 completed, task a in slot 0 is RUNNING";
    assert_eq!(judge(&job(2, vec![running, pending()])), progressing(text));
    let why = "task b in slot 1: no room".to_owned();
    let obstacle = Blocker::Unplaced("b".to_owned());
    let stuck = Verdict::Stuck { obstacle, why, patience: WAIT_TIMEOUT };
    assert_eq!(judge(&job(2, vec![pending()])), stuck);
}

#[test]
fn bars_omit_completed_tasks_and_number_nodes() {
    let slot = |number, state| Slot { number, state, error: Default::default() };
    let tasks = vec![task("a", 0, Complete, Complete, ""), task("b", 1, Complete, Running, "")];
    assert_eq!(slots(&job(2, tasks)), [slot(1, Running)]);
    let tasks = vec![on_node("n1", "a", Running, Running), on_node("n2", "b", Running, Starting)];
    assert_eq!(slots(&global(tasks)), [slot(1, Running), slot(2, Starting)]);
}
