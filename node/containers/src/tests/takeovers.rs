//! A task takes over the container of its predecessor. The fake engine renames no container.

use std::{collections::BTreeSet, rc::Rc};

use actors_agent::agent::traits::{Controller, Executor, ExecutorError};
use protocol::{swarm::RestartPermit, wire};
use tokio::time::{sleep, timeout};

use super::{DockerNode, HOUR, run_node, task};

const FIRST_CONTAINER: &str = "web.1.old";

/// Returns a task of a project, which takes over the container of `predecessor` unless that is empty.
fn project_task(id: &str, predecessor: &str) -> wire::Task {
    let permit = RestartPermit { takes_over_task_id: predecessor.into(), ..Default::default() };
    let mut task = wire::Task { restart_permit: Some(Box::new(permit)), ..task(id) };

    let facts = task.compose_service.get_or_insert_default();
    facts.is_typed = true;
    facts.project = "shop".into();
    task
}

async fn started(node: &DockerNode, id: &str, predecessor: &str) -> Rc<dyn Controller> {
    let controller = node.controller(&project_task(id, predecessor));
    controller.prepare().await.unwrap();
    controller.start().await.unwrap();
    controller
}

async fn stopped_predecessor(node: &DockerNode) -> Rc<dyn Controller> {
    let old = started(node, "old", "").await;
    old.shutdown().await.unwrap();
    old
}

fn container_names(node: &DockerNode) -> Vec<String> {
    node.fake.containers().keys().cloned().collect()
}

#[test]
fn successor_starts_the_same_container_and_no_guard_kills_it() {
    run_node(async |node| {
        let _old = stopped_predecessor(&node).await;

        let new = started(&node, "new", "old").await;
        timeout(HOUR, new.wait()).await.expect_err("it runs");

        assert_eq!(container_names(&node), [FIRST_CONTAINER]);
        assert_eq!(node.state(FIRST_CONTAINER), "running");
    });
}

#[test]
fn successor_waits_while_the_container_runs() {
    run_node(async |node| {
        let _old = started(&node, "old", "").await;
        let new = node.controller(&project_task("new", "old"));
        new.prepare().await.unwrap();

        assert!(matches!(new.start().await, Err(ExecutorError::Temporary(_))));
        assert_eq!(container_names(&node), [FIRST_CONTAINER]);
    });
}

#[test]
fn container_outlasts_the_removal_of_all_tasks_but_its_last() {
    run_node(async |node| {
        let old = stopped_predecessor(&node).await;
        let middle = started(&node, "middle", "old").await;
        middle.shutdown().await.unwrap();
        let new = started(&node, "new", "middle").await;

        old.remove().await.unwrap();
        middle.remove().await.unwrap();
        assert_eq!(node.state(FIRST_CONTAINER), "running");

        new.remove().await.unwrap();
        assert!(container_names(&node).is_empty());
    });
}

#[test]
fn next_daemon_leaves_the_container_to_the_successor() {
    run_node(async |mut node| {
        drop(stopped_predecessor(&node).await);
        drop(started(&node, "new", "old").await);
        node.restart_daemon();

        // The agent ends every task that had ended before, and the leader deletes it later.
        let old = node.controller(&project_task("old", ""));
        old.shutdown().await.unwrap();
        sleep(HOUR).await;
        old.remove().await.unwrap();
        node.executor.retain(BTreeSet::from(["new".into()])).await.unwrap();

        assert_eq!(node.state(FIRST_CONTAINER), "running");
    });
}

#[test]
fn cleanup_removes_the_container_of_an_unknown_successor() {
    run_node(async |mut node| {
        drop(stopped_predecessor(&node).await);
        drop(started(&node, "new", "old").await);
        node.restart_daemon();

        node.executor.retain(BTreeSet::from(["old".into()])).await.unwrap();

        assert!(container_names(&node).is_empty());
    });
}

#[test]
fn successor_creates_a_container_if_that_of_its_predecessor_is_gone() {
    run_node(async |node| {
        let old = stopped_predecessor(&node).await;
        let new = node.controller(&project_task("new", "old"));
        new.prepare().await.unwrap();
        old.remove().await.unwrap();

        new.start().await.unwrap();

        assert_eq!(node.state("web.1.new"), "running");
    });
}

#[test]
fn successor_creates_a_container_if_the_leader_revokes_the_takeover() {
    run_node(async |node| {
        let _old = stopped_predecessor(&node).await;
        let new = node.controller(&project_task("new", "old"));
        new.prepare().await.unwrap();

        new.update(&project_task("new", "")).await.unwrap();
        new.start().await.unwrap();

        assert_eq!(node.state("web.1.new"), "running");
        assert_eq!(node.state(FIRST_CONTAINER), "exited");
    });
}

#[test]
fn next_daemon_creates_the_container_that_its_predecessor_has_postponed() {
    run_node(async |mut node| {
        drop(stopped_predecessor(&node).await);
        node.controller(&project_task("new", "old")).prepare().await.unwrap();
        node.restart_daemon();

        node.controller(&project_task("new", "")).start().await.unwrap();

        assert_eq!(node.state("web.1.new"), "running");
    });
}
