//! The calls in which a node reports the statuses of many tasks.

use std::time::Duration;

use protocol::{id::TaskId, wire::TaskState};
use tokio::time::sleep;

use super::{
    actors::simulate,
    manager::{Node, task},
};
use crate::agent::traits::{ExecutorError, ManagerError};

/// A node without a daemon. Its tasks run, and the manager knows that.
async fn stopped_node() -> (Node, Vec<TaskId>) {
    let node = Node::default();
    let ids: Vec<_> = (0..50).map(|number| TaskId::from(format!("t{number:02}"))).collect();
    let tasks: Vec<_> = ids.iter().map(|id| task(id, TaskState::Running)).collect();
    node.manager.assign(&tasks);
    let tree = node.boot();
    for id in &ids {
        node.until_reported(id, TaskState::Running).await;
    }
    tree.abort();
    (node, ids)
}

/// How many statuses of each task the manager has accepted.
fn accepted(node: &Node, ids: &[TaskId]) -> Vec<usize> {
    ids.iter().map(|id| node.manager.reported(id).len()).collect()
}

/// The tasks of which the manager has accepted no further status since `before`.
fn missing(node: &Node, ids: &[TaskId], before: &[usize]) -> Vec<TaskId> {
    let counted = ids.iter().zip(before).zip(accepted(node, ids));
    let missing = counted.filter(|((_, before), now)| *before == now);
    missing.map(|((id, _), _)| id.clone()).collect()
}

#[test]
fn restarted_daemon_reports_all_tasks_in_a_few_calls() {
    simulate(async || {
        let (node, ids) = stopped_node().await;
        let (before, calls) = (accepted(&node, &ids), node.manager.status_calls());
        let _tree = node.boot();
        node.until("all reported", |node| missing(node, &ids, &before).is_empty()).await;
        sleep(Duration::from_secs(3)).await;
        let calls = node.manager.status_calls() - calls;
        assert!(calls <= 5, "{calls} calls for {} tasks", ids.len());
    });
}

/// Managers whose store was restored from a backup may have assigned the task to another node.
#[test]
fn refused_status_is_sent_again_only_in_the_next_session() {
    simulate(async || {
        let (node, ids) = stopped_node().await;
        let (before, sessions) = (accepted(&node, &ids), node.manager.sessions().len());
        let refusal = ManagerError::Refused("not assigned".to_owned());
        node.manager.refuse_statuses(ids[20].clone(), refusal);
        let _tree = node.boot();
        let others = |node: &Node| missing(node, &ids, &before) == [ids[20].clone()];
        node.until("the others are reported", others).await;
        sleep(Duration::from_secs(60)).await;
        assert_eq!(node.manager.sessions().len(), sessions + 1, "the session continues");
        node.manager.accept_statuses();
        node.manager.leave();
        node.manager.come_back();
        node.until("all are reported", |node| missing(node, &ids, &before).is_empty()).await;
    });
}

#[test]
fn failed_report_of_a_single_status_ends_sessions_until_its_task_is_unassigned() {
    simulate(async || {
        let (node, ids) = stopped_node().await;
        let error = ManagerError::Failed("connection reset".to_owned());
        node.manager.refuse_statuses(ids[0].clone(), error);
        let _tree = node.boot();
        node.until("a session ends", |node| node.manager.sessions().len() > 2).await;
        node.machine.fail_operations(&ids[0], ExecutorError::Temporary("busy".to_owned()));
        node.manager.assign(&[]);
        sleep(Duration::from_secs(60)).await;
        let sessions = node.manager.sessions().len();
        sleep(Duration::from_secs(60)).await;
        assert_eq!(node.manager.sessions().len(), sessions);
        assert_eq!(node.machine.running(), [ids[0].clone()], "its removal has not finished");
    });
}
