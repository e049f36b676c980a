//! When a node reports that its engine is stopped or hung.

use protocol::condition::ConditionKind;

use super::*;

/// Describes the node whenever the executor asks for it, as the agent does. Returns the kinds of the
/// conditions after this many seconds.
async fn conditions_after(node: &DockerNode, seconds: u64) -> Vec<ConditionKind> {
    let mut conditions = Vec::new();
    let follow = async {
        loop {
            conditions = node.executor.describe().await.expect("a description").conditions();
            node.executor.description_changed().await;
        }
    };
    tokio::select! {
        biased;
        () = sleep(Duration::from_secs(seconds)) => {}
        () = follow => {}
    }
    conditions.iter().map(|condition| condition.kind).collect()
}

#[test]
fn stopped_engine_is_noticed_within_seconds() {
    run_node(async |node: DockerNode| {
        assert!(conditions_after(&node, 10).await.is_empty());

        node.fake.stop();
        let changed = timeout(Duration::from_secs(5), node.executor.description_changed());
        changed.await.expect("the agent is woken");
        assert_eq!(conditions_after(&node, 1).await, [ConditionKind::EngineStopped]);
    });
}

#[test]
fn condition_ends_when_the_engine_returns() {
    run_node(async |node: DockerNode| {
        conditions_after(&node, 10).await;
        node.fake.stop();
        assert_eq!(conditions_after(&node, 10).await, [ConditionKind::EngineStopped]);

        node.fake.restart();
        assert!(conditions_after(&node, 15).await.is_empty());
    });
}

#[test]
fn silent_engine_is_hung_after_half_a_minute() {
    run_node(async |node: DockerNode| {
        conditions_after(&node, 10).await;

        node.fake.delay("GET /", HOUR);
        assert!(conditions_after(&node, 25).await.is_empty());
        assert_eq!(conditions_after(&node, 15).await, [ConditionKind::EngineHung]);
    });
}

#[test]
fn engine_that_answers_only_pings_is_hung() {
    run_node(async |node: DockerNode| {
        conditions_after(&node, 10).await;

        node.fake.delay("GET /info", HOUR);
        assert_eq!(conditions_after(&node, 70).await, [ConditionKind::EngineHung]);
    });
}

#[test]
fn slow_engine_has_no_condition() {
    run_node(async |node: DockerNode| {
        conditions_after(&node, 10).await;

        node.fake.delay("GET /", Duration::from_secs(20));
        for _ in 0..20 {
            assert!(conditions_after(&node, 10).await.is_empty());
        }
    });
}

#[test]
fn absent_engine_is_no_condition() {
    run_node(async |node: DockerNode| {
        node.fake.stop();
        assert!(conditions_after(&node, 100).await.is_empty());
    });
}

#[test]
fn restarted_daemon_misses_an_engine_that_once_answered() {
    run_node(async |mut node: DockerNode| {
        conditions_after(&node, 10).await;

        node.fake.stop();
        node.restart_daemon();
        assert_eq!(conditions_after(&node, 10).await, [ConditionKind::EngineStopped]);
    });
}

#[test]
fn known_engine_has_a_condition_until_its_late_first_answer() {
    run_node(async |mut node: DockerNode| {
        conditions_after(&node, 10).await;

        node.fake.delay("GET /info", Duration::from_secs(10));
        node.restart_daemon();
        assert_eq!(conditions_after(&node, 4).await, [ConditionKind::EngineHung]);
        assert!(conditions_after(&node, 15).await.is_empty());
    });
}
