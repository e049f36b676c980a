//! An agent whose task database cannot be written.

use std::time::Duration;

use protocol::{
    id::TaskId,
    reason::DISK_REJECTION,
    wire::{self, TaskState},
};
use tokio::time::sleep;

use super::{
    actors::simulate,
    manager::{Node, task},
};
use crate::agent::traits::ExecutorError;

/// The error of the disk in the last description that the manager has received.
fn disk_error(node: &Node) -> Option<String> {
    node.manager.sessions().pop()?.description?.disk_error().map(str::to_owned)
}

fn stored_state(node: &Node, task: &TaskId) -> Option<TaskState> {
    node.database.stored(task)?.status.as_ref().map(wire::TaskStatus::state)
}

#[test]
fn idle_node_reports_its_full_disk_and_its_recovery_in_one_session_each() {
    simulate(async || {
        let node = Node::default();
        let _tree = node.boot();
        node.until("registered", |node| node.manager.heartbeats() > 0).await;
        node.database.set_full(true);
        sleep(Duration::from_secs(3)).await;
        assert_eq!(disk_error(&node).as_deref(), Some("no space left"));
        sleep(Duration::from_secs(60)).await;
        node.database.set_full(false);
        sleep(Duration::from_secs(3)).await;
        assert_eq!((disk_error(&node), node.manager.sessions().len()), (None, 3));
    });
}

#[test]
fn short_failure_only_delays_a_start() {
    simulate(async || {
        let (node, a) = (Node::default(), TaskId::from("a"));
        node.manager.assign(&[task(&a, TaskState::Running)]);
        node.database.set_full(true);
        let _tree = node.boot();
        sleep(Duration::from_secs(3)).await;
        assert!(node.machine.present().is_empty());
        node.database.set_full(false);
        node.until_reported(&a, TaskState::Running).await;
        assert!(node.database.stored(&a).is_some_and(|one| one.assigned && one.task.is_some()));
    });
}

#[test]
fn tasks_without_a_process_are_rejected_and_never_start() {
    simulate(async || {
        let node = Node::default();
        let ids = ["running", "preparing", "new"].map(TaskId::from);
        let tasks = ids.each_ref().map(|id| task(id, TaskState::Running));
        let [running, preparing, new] = &ids;
        node.machine.fail_operations(preparing, ExecutorError::Temporary("no space".to_owned()));
        node.manager.assign(&tasks[..2]);
        let _tree = node.boot();
        node.until_reported(running, TaskState::Running).await;
        node.database.set_full(true);
        node.manager.assign(&tasks);
        for id in [preparing, new] {
            node.until_reported(id, TaskState::Rejected).await;
            let status = node.manager.statuses(id).pop().expect("reported");
            assert_eq!((&*status.message, &*status.err), (DISK_REJECTION, "no space left"));
        }
        node.machine.allow(preparing);
        node.database.set_full(false);
        sleep(Duration::from_secs(60)).await;
        assert_eq!(node.machine.running(), std::slice::from_ref(running));
        assert_eq!(stored_state(&node, new), Some(TaskState::Rejected));
    });
}

#[test]
fn tasks_stop_end_and_are_removed_and_the_database_catches_up() {
    simulate(async || {
        let node = Node::default();
        let ids = ["stopped", "ending", "removed"].map(TaskId::from);
        let ([stopped, ending, removed], new) = (&ids, &TaskId::from("new"));
        node.manager.assign(&ids.each_ref().map(|id| task(id, TaskState::Running)));
        let _tree = node.boot();
        node.until_reported(removed, TaskState::Running).await;
        node.database.set_full(true);
        node.machine.exit(ending, 0);
        node.manager.assign(&[
            task(stopped, TaskState::Shutdown),
            task(ending, TaskState::Running),
            task(new, TaskState::Shutdown),
        ]);
        node.until_reported(stopped, TaskState::Shutdown).await;
        node.until_reported(new, TaskState::Shutdown).await;
        node.until_reported(ending, TaskState::Complete).await;
        node.until("removed", |node| !node.machine.present().contains(removed)).await;
        assert!(node.machine.running().is_empty());
        node.database.set_full(false);
        node.until("recovered", |node| node.database.stored(removed).is_none()).await;
        let states = [stopped, ending].map(|id| stored_state(&node, id));
        assert_eq!(states, [Some(TaskState::Shutdown), Some(TaskState::Complete)]);
    });
}
