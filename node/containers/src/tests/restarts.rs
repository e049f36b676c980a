//! Why a container with a restart permit has ended.

use std::{rc::Rc, time::Duration};

use actors_agent::agent::traits::{Controller, ExecutorError, LogOptions};
use futures_util::StreamExt;
use protocol::{facts::labels::COMPOSE_LABEL, swarm::container_exit::Cause, wire};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{DockerNode, HOUR, run_node, task};

const CONTAINER: &str = "web.1.t";

fn permitted_task() -> wire::Task {
    let mut task = wire::Task { restart_permit: Some(Box::default()), ..task("t") };
    task.service_annotations
        .get_or_insert_default()
        .labels
        .insert(COMPOSE_LABEL.into(), "true".into());
    task
}

async fn running(node: &DockerNode) -> Rc<dyn Controller> {
    let controller = node.controller(&permitted_task());
    controller.prepare().await.unwrap();
    controller.start().await.unwrap();

    timeout(HOUR, controller.wait()).await.expect_err("it runs");
    controller
}

#[test]
fn only_a_recent_signal_makes_an_exit_the_stop_of_an_operator() {
    for (pause, cause) in [(Duration::from_secs(1), None), (HOUR, Some(Cause::Crash))] {
        run_node(async |node| {
            let controller = running(&node).await;

            node.fake.emit(CONTAINER, "kill");
            sleep(pause).await;
            node.fake.exit(CONTAINER, 1);

            controller.wait().await.expect_err("it has ended");
            assert_eq!(controller.exit_cause(), cause);
        });
    }
}

#[test]
fn engine_with_a_wrong_clock_takes_at_most_a_second_off_the_restart_delay() {
    for (finished_at, seconds) in [("2020-01-01T00:00:00Z", 1), ("2200-01-01T00:00:00Z", 0)] {
        run_node(async |node| {
            let controller = running(&node).await;

            node.fake.exit(CONTAINER, 1);
            node.fake.set_state(CONTAINER, json!({ "FinishedAt": finished_at }));

            controller.wait().await.expect_err("it has ended");
            assert_eq!(controller.time_since_exit(), Duration::from_secs(seconds));
        });
    }
}

#[test]
fn stop_right_after_the_start_of_the_daemon_is_no_crash() {
    run_node(async |mut node| {
        drop(running(&node).await);
        node.restart_daemon();

        let controller = node.controller(&permitted_task());
        let first_look = timeout(HOUR, controller.wait()).await;
        assert!(matches!(first_look, Ok(Err(ExecutorError::InProgress(_)))), "{first_look:?}");
        sleep(Duration::from_secs(1)).await;

        node.fake.emit(CONTAINER, "kill");
        node.fake.exit(CONTAINER, 1);
        sleep(Duration::from_secs(1)).await;

        controller.wait().await.expect_err("it has ended");
        assert_eq!(controller.exit_cause(), None);
    });
}

#[test]
fn exit_before_the_start_of_the_daemon_is_unobserved() {
    run_node(async |mut node| {
        drop(running(&node).await);
        node.fake.exit(CONTAINER, 255);
        node.restart_daemon();

        let controller = node.controller(&permitted_task());
        controller.wait().await.expect_err("it has ended");

        assert_eq!(controller.exit_cause(), Some(Cause::Unobserved));
    });
}

#[test]
fn followed_log_goes_on_with_the_next_run() {
    run_node(async |node| {
        let controller = running(&node).await;
        node.fake.exit(CONTAINER, 1);
        controller.wait().await.expect_err("it has ended");
        let mut log = controller.logs(LogOptions { follow: true, ..Default::default() });
        timeout(HOUR, log.next()).await.expect_err("it stays open");

        controller.restart().await.unwrap();

        assert!(matches!(log.next().await, Some(Err(ExecutorError::InProgress(_)))));
    });
}

#[test]
fn exit_after_a_revoked_permit_ends_the_task() {
    run_node(async |node| {
        let controller = running(&node).await;
        controller.update(&wire::Task { restart_permit: None, ..permitted_task() }).await.unwrap();

        node.fake.exit(CONTAINER, 1);

        controller.wait().await.expect_err("it has ended");
        assert_eq!(controller.exit_cause(), None);
    });
}
