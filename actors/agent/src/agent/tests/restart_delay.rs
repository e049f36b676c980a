//! When a container that has crashed starts again.

use std::time::Duration;

use protocol::{
    id::TaskId,
    wire::{self, RestartPolicy, TaskState, restart_policy::RestartCondition},
};
use tokio::time::sleep;

use super::{
    actors::simulate,
    manager::{Node, task},
};

fn task_with_delay(id: &TaskId, seconds: i64) -> wire::Task {
    let policy = RestartPolicy {
        condition: RestartCondition::Any.into(),
        delay: Some(prost_types::Duration { seconds, nanos: 0 }),
        ..Default::default()
    };

    wire::Task {
        spec: Some(wire::TaskSpec { restart: Some(policy), ..Default::default() }),
        restart_permit: Some(Box::default()),
        ..task(id, TaskState::Running)
    }
}

#[test]
fn delay_counts_from_the_exit() {
    simulate(async || {
        let id = TaskId::from("crashing");
        let node = Node::default();
        node.manager.assign(&[task_with_delay(&id, 10)]);
        let _tree = node.boot();
        node.until_reported(&id, TaskState::Running).await;

        node.machine.backdate_exits(Duration::from_secs(4));
        node.machine.exit(&id, 1);

        sleep(Duration::from_secs(5)).await;
        assert_eq!(node.machine.starts(&id), 1);

        sleep(Duration::from_secs(2)).await;
        assert_eq!(node.machine.starts(&id), 2);
    });
}
