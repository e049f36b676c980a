//! The behavior of a node whose session is refused permanently.

use std::time::Duration;

use protocol::{id::TaskId, wire::TaskState};
use tokio::time::sleep;

use super::{
    actors::simulate,
    manager::{Node, task},
};
use crate::agent::traits::{ExecutorError, ManagerError, SessionUpdate};

fn removed() -> ManagerError {
    ManagerError::Removed("node n was removed from swarm".to_owned())
}

/// A node with two tasks that are assigned to run.
fn busy() -> (Node, [TaskId; 2]) {
    let (node, tasks) = (Node::default(), [TaskId::from("a"), TaskId::from("b")]);
    node.manager.assign(&tasks.each_ref().map(|id| task(id, TaskState::Running)));
    (node, tasks)
}

fn said(node: &Node, update: &SessionUpdate) -> usize {
    node.manager.heard().iter().filter(|received| *received == update).count()
}

#[test]
fn removed_node_stops_its_tasks_and_then_says_so() {
    simulate(async || {
        let (node, tasks) = busy();
        let _tree = node.boot();
        for id in &tasks {
            node.until_reported(id, TaskState::Running).await;
        }
        node.machine.fail_operations(&tasks[0], ExecutorError::Temporary("busy".to_owned()));
        node.manager.refuse(removed());
        node.until("one is stopped", |node| node.machine.running() == [tasks[0].clone()]).await;
        sleep(Duration::from_secs(30)).await;
        assert_eq!(said(&node, &SessionUpdate::Removed), 0, "a task runs");
        node.machine.allow(&tasks[0]);
        node.until("the end", |node| said(node, &SessionUpdate::Removed) == 1).await;
        assert!(node.machine.present().is_empty());
        assert!(tasks.iter().all(|id| node.database.stored(id).is_none()));
        let sessions = node.manager.sessions().len();
        sleep(Duration::from_secs(60)).await;
        assert_eq!(node.manager.sessions().len(), sessions, "no session follows");
    });
}

#[test]
fn daemon_killed_while_its_removed_node_stops_tasks_finishes_that() {
    simulate(async || {
        let (node, tasks) = busy();
        let killed = node.boot();
        node.until("all run", |node| node.machine.running() == tasks).await;
        node.machine.fail_operations(&tasks[0], ExecutorError::Temporary("busy".to_owned()));
        node.manager.refuse(removed());
        node.until("one is stopped", |node| node.machine.running() == [tasks[0].clone()]).await;
        killed.abort();
        node.machine.allow(&tasks[0]);
        let _tree = node.boot();
        node.until("the end", |node| said(node, &SessionUpdate::Removed) == 1).await;
        assert!(node.machine.present().is_empty());
    });
}

#[test]
fn refusals_that_do_not_name_the_removal_stop_no_task() {
    simulate(async || {
        for refusal in ["node not found", "Permission denied"] {
            let (node, tasks) = busy();
            let _tree = node.boot();
            node.until("all run", |node| node.machine.running() == tasks).await;
            node.manager.refuse(ManagerError::Failed(refusal.to_owned()));
            sleep(Duration::from_secs(60)).await;
            assert_eq!(node.machine.running(), tasks);
            assert_eq!(said(&node, &SessionUpdate::Removed), 0);
        }
    });
}

#[test]
fn duplicate_node_says_so_and_stops_no_task() {
    simulate(async || {
        let (node, tasks) = busy();
        let _tree = node.boot();
        node.until("all run", |node| node.machine.running() == tasks).await;
        let text = "node n is connected from 10.0.0.1".to_owned();
        node.manager.refuse(ManagerError::Duplicate(text.clone()));
        node.until("the end", |node| said(node, &SessionUpdate::Duplicate(text.clone())) == 1)
            .await;
        sleep(Duration::from_secs(60)).await;
        assert_eq!(node.machine.running(), tasks);
        assert_eq!(said(&node, &SessionUpdate::Removed), 0);
    });
}
