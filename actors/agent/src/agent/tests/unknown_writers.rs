//! After the loss of its task database, a node does not know which data its old tasks write to.

use std::time::Duration;

use protocol::{
    id::TaskId,
    wire::{self, TaskState, mount, task_spec::Runtime},
};

use super::{
    actors::simulate,
    manager::{Node, task},
};
use crate::agent::{simulated::MemoryDatabase, traits::ExecutorError};

fn old() -> TaskId {
    TaskId::from("old")
}

fn new() -> TaskId {
    TaskId::from("new")
}

/// Returns the task `new` with a writable volume.
fn writer() -> wire::Task {
    let mut volume = wire::Mount { source: "data".into(), ..Default::default() };
    volume.set_type(mount::Type::Volume);
    let container = wire::ContainerSpec { mounts: vec![volume], ..Default::default() };
    let runtime = Some(Runtime::Container(container));

    wire::Task {
        spec: Some(wire::TaskSpec { runtime, ..Default::default() }),
        service_annotations: Some(wire::Annotations::default()),
        ..task(&new(), TaskState::Running)
    }
}

/// Returns a node without an agent and without records, on which the task `old` still runs and is slow to stop.
async fn node_with_unknown_task() -> Node {
    let node = Node::default();
    node.manager.assign(&[task(&old(), TaskState::Running)]);
    let killed = node.boot();
    node.until_reported(&old(), TaskState::Running).await;
    killed.abort();

    node.machine.stop_slowly(Duration::from_secs(10));
    Node { database: MemoryDatabase::default(), ..node }
}

/// Starts the agent, and returns the tasks that run at the moment when `new` has started.
async fn running_at_start(node: &Node) -> Vec<TaskId> {
    let _tree = node.boot();
    node.until("the new task starts", |node| node.machine.starts(&new()) > 0).await;
    node.machine.running()
}

#[test]
fn writer_waits_for_the_end_of_unknown_tasks() {
    simulate(async || {
        let node = node_with_unknown_task().await;
        node.manager.assign(&[writer()]);

        assert_eq!(running_at_start(&node).await, [new()]);
    });
}

#[test]
fn task_without_volumes_does_not_wait_for_unknown_tasks() {
    simulate(async || {
        let node = node_with_unknown_task().await;
        node.manager.assign(&[task(&new(), TaskState::Running)]);

        assert_eq!(running_at_start(&node).await, [new(), old()]);
    });
}

#[test]
fn failing_cleanup_does_not_block_a_writer_for_ever() {
    simulate(async || {
        let node = node_with_unknown_task().await;
        node.machine.fail_operations(&old(), ExecutorError::Temporary("busy".to_owned()));
        node.manager.assign(&[writer()]);

        assert_eq!(running_at_start(&node).await, [new(), old()]);
    });
}
