//! Containers that end, or run on, while their engine is stopped or hangs.

use std::{fs, process::Command, rc::Rc, time::Duration};

use actors_agent::agent::traits::{Controller, Executor, ExecutorError};
use futures_util::FutureExt;
use node_shim::ProcessIdentity;
use protocol::wire;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::{DockerNode, HOUR, run_node, task};
use crate::observed_container::process::{ContainerProcess, own_pid_namespace};

const NAME: &str = "web.1.t";
const SOON: Duration = Duration::from_secs(10);
const MINUTE: Duration = Duration::from_secs(60);

fn job() -> wire::Task {
    wire::Task { job_iteration: Some(wire::Version::default()), ..task("t") }
}

fn living_process() -> ContainerProcess {
    ContainerProcess {
        container_id: format!("id-of-{NAME}"),
        identity: ProcessIdentity::current().unwrap(),
        pid_namespace: own_pid_namespace().unwrap(),
    }
}

/// A process whose PID belongs to another one now.
fn dead_process() -> ContainerProcess {
    let mut process = living_process();
    process.identity.start_ticks -= 1;
    process
}

async fn started(node: &DockerNode, task: &wire::Task) -> Rc<dyn Controller> {
    let controller = node.controller(task);
    controller.prepare().await.unwrap();
    controller.start().await.unwrap();
    controller
}

/// Returns a new controller for a started container whose process is on record.
async fn adopted(
    node: &DockerNode,
    task: &wire::Task,
    process: &ContainerProcess,
) -> Rc<dyn Controller> {
    started(node, task).await;
    node.fake.set_state(NAME, json!({ "Pid": process.identity.pid }));
    process.save(&node.executor.node.records.process_path("t")).unwrap();
    node.controller(task)
}

fn blames_engine(result: &Result<(), ExecutorError>) -> bool {
    matches!(result, Err(ExecutorError::Failed(text)) if text.contains("its Docker engine"))
}

/// Waits for the end of a task, past reports of progress and temporary errors.
async fn outcome(controller: &Rc<dyn Controller>) -> Result<(), ExecutorError> {
    loop {
        match controller.wait().await {
            Err(ExecutorError::InProgress(_) | ExecutorError::Temporary(_)) => {}
            result => return result,
        }
    }
}

#[test]
fn task_fails_without_its_engine_only_once_its_process_has_ended() {
    run_node(async |node: DockerNode| {
        let mut child = Command::new("sleep").arg("600").spawn().unwrap();
        let identity = ProcessIdentity::of(i32::try_from(child.id()).unwrap()).unwrap();
        let process = ContainerProcess { identity, ..living_process() };
        let controller = adopted(&node, &task("t"), &process).await;
        node.fake.stop();

        let mut ended = controller.wait();
        let while_running = timeout(HOUR, &mut ended).await;
        child.kill().unwrap();
        child.wait().unwrap();

        assert!(while_running.is_err());
        assert!(blames_engine(&timeout(MINUTE, ended).await.unwrap()));
    });
}

#[test]
fn dead_container_fails_under_a_hung_engine() {
    run_node(async |node: DockerNode| {
        let controller = adopted(&node, &task("t"), &dead_process()).await;
        node.fake.delay("GET /", HOUR);

        assert!(blames_engine(&timeout(4 * SOON, controller.wait()).await.unwrap()));
    });
}

#[test]
fn condition_of_a_hung_engine_precedes_the_failure_of_a_task() {
    run_node(async |node: DockerNode| {
        let controller = adopted(&node, &task("t"), &dead_process()).await;
        node.fake.delay("GET /", HOUR);

        let (reported_at, failed_at) = tokio::join!(
            node.executor.description_changed().map(|()| Instant::now()),
            controller.wait().map(|_| Instant::now()),
        );

        assert!(failed_at >= reported_at + Duration::from_secs(1));
    });
}

#[test]
fn dead_job_says_that_it_waits_for_its_exit_code_and_then_fails() {
    run_node(async |node: DockerNode| {
        let controller = adopted(&node, &job(), &dead_process()).await;
        node.fake.stop();

        let awaited = "the container has ended, waiting for its exit code".to_owned();
        let first = timeout(SOON, controller.wait()).await.unwrap();
        assert_eq!(first, Err(ExecutorError::Temporary(awaited)));

        // An interruption does not begin the five minutes again.
        assert!(timeout(4 * MINUTE, controller.wait()).await.is_err());
        assert!(blames_engine(&timeout(2 * MINUTE, controller.wait()).await.unwrap()));
    });
}

#[test]
fn starting_container_fails_after_a_reboot_without_an_engine() {
    run_node(async |node: DockerNode| {
        let mut process = living_process();
        process.identity.boot_id = "earlier".to_owned();
        let controller = adopted(&node, &task("t"), &process).await;
        node.fake.stop();

        assert!(blames_engine(&timeout(SOON, controller.start()).await.unwrap()));
    });
}

#[test]
fn busy_engine_still_tells_the_exit_code() {
    run_node(async |node: DockerNode| {
        let controller = adopted(&node, &task("t"), &dead_process()).await;
        node.fake.exit(NAME, 3);
        node.fake.delay("GET /containers/id-of", 2 * SOON);
        node.fake.delay("GET /_ping", 2 * SOON);

        assert_eq!(controller.wait().await, Err(ExecutorError::Exit { code: 3, reason: None }));
    });
}

#[test]
fn surviving_process_keeps_the_task_from_ending() {
    run_node(async |node: DockerNode| {
        // The path of every cgroup contains this ID.
        let process = ContainerProcess { container_id: "/".to_owned(), ..dead_process() };
        let controller = adopted(&node, &task("t"), &process).await;
        node.fake.stop();

        assert!(timeout(2 * MINUTE, controller.shutdown()).await.is_err());
    });
}

#[test]
fn process_of_another_pid_namespace_proves_nothing() {
    run_node(async |node: DockerNode| {
        let process = ContainerProcess { pid_namespace: 0, ..dead_process() };
        let controller = adopted(&node, &task("t"), &process).await;
        node.fake.stop();

        assert!(timeout(HOUR, controller.shutdown()).await.is_err());
    });
}

#[test]
fn incomplete_record_of_a_process_counts_as_none() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for content in ["", "[]", r#"{"pid":"#, r#"{"pid":1}"#] {
        fs::write(file.path(), content).unwrap();
        assert_eq!(ContainerProcess::load(file.path()), None, "{content}");
    }
}

#[test]
fn container_that_was_shut_down_without_its_engine_is_not_revived() {
    run_node(async |node: DockerNode| {
        let controller = adopted(&node, &task("t"), &dead_process()).await;
        node.fake.stop();
        assert_eq!(timeout(SOON, controller.shutdown()).await.unwrap(), Ok(()));

        node.fake.restart();
        node.fake.start_container(NAME);
        sleep(2 * MINUTE).await;

        assert_eq!(node.state(NAME), "exited");
    });
}

/// Lets the container exit with 0 while the engine is away for a minute.
async fn exit_during_outage(node: &DockerNode) {
    sleep(MINUTE).await;
    node.fake.stop();
    node.fake.exit(NAME, 0);
    sleep(MINUTE).await;
    node.fake.restart();
}

#[test]
fn server_that_exits_with_zero_during_an_outage_has_failed() {
    run_node(async |node: DockerNode| {
        let controller = started(&node, &task("t")).await;

        let (result, ()) = tokio::join!(outcome(&controller), exit_during_outage(&node));

        assert!(blames_engine(&result), "{result:?}");
    });
}

#[test]
fn job_that_completes_during_an_outage_is_complete() {
    run_node(async |node: DockerNode| {
        let controller = adopted(&node, &job(), &dead_process()).await;

        let (result, ()) = tokio::join!(outcome(&controller), exit_during_outage(&node));

        assert_eq!(result, Ok(()));
    });
}

#[test]
fn job_that_its_stopping_engine_ends_with_zero_has_failed() {
    run_node(async |node: DockerNode| {
        let controller = started(&node, &job()).await;
        let engine_stop = async {
            sleep(MINUTE).await;
            node.fake.emit(NAME, "kill");
            node.fake.emit(NAME, "die");
            exit_during_outage(&node).await;
        };

        let (result, ()) = tokio::join!(outcome(&controller), engine_stop);

        assert!(blames_engine(&result), "{result:?}");
    });
}
