//! Containers that their routes cannot reach, which is true of every container of the fake engine.

use std::{rc::Rc, time::Duration};

use actors_agent::agent::traits::{Controller, ExecutorError};
use tokio::time::sleep;

use super::{DockerNode, run_node, task};

/// Starts a container with a route, and checks that it does not count as running yet.
async fn starting_container(node: &DockerNode) -> Rc<dyn Controller> {
    let mut task = task("t");
    task.spec.as_mut().unwrap().http_targets = vec![80];
    let controller = node.controller(&task);
    controller.prepare().await.unwrap();

    let result = controller.start().await;

    assert!(matches!(result, Err(ExecutorError::Temporary(_))), "{result:?}");
    controller
}

#[test]
fn container_that_has_crashed_before_its_engine_notices_never_runs() {
    run_node(async |node: DockerNode| {
        let controller = starting_container(&node).await;

        node.fake.exit("web.1.t", 1);

        assert_eq!(controller.start().await, Err(ExecutorError::Exit { code: 1, reason: None }));
    });
}

#[test]
fn unreachable_container_runs_after_a_minute_with_its_obstacle() {
    run_node(async |node: DockerNode| {
        let controller = starting_container(&node).await;

        sleep(Duration::from_secs(50)).await;
        controller.start().await.unwrap_err();

        sleep(Duration::from_secs(10)).await;
        assert_eq!(controller.start().await, Ok(()));
        assert!(controller.obstacle().unwrap().contains("has not joined the ingress network"));
    });
}
