//! Which executor runs a task, and what it removes of an earlier daemon.

use actors_agent::agent::simulated::SimulatedExecutor;

use super::*;

fn task(id: &str, image: &str) -> wire::Task {
    let container = wire::ContainerSpec { image: image.to_owned(), ..Default::default() };
    let runtime = Some(Runtime::Container(container));
    let spec = Some(wire::TaskSpec { runtime, ..Default::default() });
    wire::Task { id: id.to_owned(), spec, ..Default::default() }
}

/// Returns an executor with tasks that an earlier daemon has prepared.
async fn with_tasks(ids: &[&str]) -> SimulatedExecutor {
    let executor = SimulatedExecutor::default();
    for id in ids {
        let controller = executor.controller(&task(id, ""), &Payloads::default()).unwrap();
        controller.prepare().await.unwrap();
    }
    executor
}

#[test]
fn setting_and_image_select_the_executor() {
    for (kind, image, is_process) in [
        (ExecutorKind::Auto, "host", true),
        (ExecutorKind::Auto, "redis", false),
        // This executor refuses it.
        (ExecutorKind::Docker, "host", false),
        (ExecutorKind::Docker, "redis", false),
        (ExecutorKind::Process, "host", true),
    ] {
        let (processes, containers) = (SimulatedExecutor::default(), SimulatedExecutor::default());
        let node = NodeExecutor::new(kind, processes.clone(), containers.clone());
        assert!(node.controller(&task("t", image), &Payloads::default()).is_ok());
        let is_used = |executor: SimulatedExecutor| !executor.operations(&"t".into()).is_empty();
        let used = (is_used(processes), is_used(containers));
        assert_eq!(used, (is_process, !is_process), "{kind:?}: {image}");
    }
}

#[test]
fn node_for_processes_refuses_other_images() {
    let folder = tempfile::tempdir().unwrap();
    let processes = ProcessExecutor::new(Config::new(folder.path().to_owned()));
    let node = NodeExecutor::new(ExecutorKind::Process, processes, SimulatedExecutor::default());
    let refused = node.controller(&task("t", "redis"), &Payloads::default()).err().unwrap();
    let text = "no node can run image redis: the process executor only supports image \"host\"";
    assert_eq!(refused, ExecutorError::Failed(text.to_owned()));
}

#[tokio::test(start_paused = true)]
async fn tasks_that_another_setting_has_started_are_removed() {
    for (kind, processes_left, containers_left) in [
        (ExecutorKind::Auto, &["p"][..], &["c"][..]),
        (ExecutorKind::Docker, &[], &["c"]),
        (ExecutorKind::Process, &["p"], &[]),
    ] {
        let processes = with_tasks(&["p", "x"]).await;
        let containers = with_tasks(&["c", "y"]).await;
        let node = NodeExecutor::new(kind, processes.clone(), containers.clone());
        for (id, image) in [("p", "host"), ("c", "redis")] {
            node.controller(&task(id, image), &Payloads::default()).unwrap();
        }
        node.retain(["p", "c"].map(TaskId::from).into()).await.unwrap();
        let left = |ids: &[&str]| ids.iter().map(|id| TaskId::from(*id)).collect::<Vec<_>>();
        assert_eq!(processes.present(), left(processes_left), "{kind:?}");
        assert_eq!(containers.present(), left(containers_left), "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn failed_removal_does_not_stop_the_other_executor() {
    let (processes, containers) = (with_tasks(&["x"]).await, with_tasks(&["y"]).await);
    let error = ExecutorError::Failed("no".to_owned());
    processes.fail_operations(&"x".into(), error.clone());
    let node = NodeExecutor::new(ExecutorKind::Auto, processes, containers.clone());
    assert_eq!(node.retain(BTreeSet::new()).await, Err(error));
    assert!(containers.present().is_empty());
}

#[tokio::test]
async fn node_for_processes_does_not_describe_its_engine() {
    for (kind, expected) in [(ExecutorKind::Auto, 1), (ExecutorKind::Process, 0)] {
        let engine = SimulatedExecutor::default();
        let node = NodeExecutor::new(kind, SimulatedExecutor::default(), engine.clone());
        node.describe().await.unwrap();
        assert_eq!(engine.describe_count(), expected, "{kind:?}");
    }
}
