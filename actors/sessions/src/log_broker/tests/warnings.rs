//! What clients learn of lost nodes, and of logs that an agent cannot read.

use super::*;

/// Sends the last message of an agent, which has only warnings.
async fn warn(rig: &Rig, node: &str, agent: &mut Agent, warnings: Vec<String>) {
    let subscription_id = asked(agent).await.id;
    let last = PublishLogsMessage { subscription_id, warnings, close: true, messages: Vec::new() };
    rig.broker.publish(node.into(), stream::iter([Ok(last)])).await.expect("taken");
}

#[test]
fn warnings_of_agents_are_reasons_at_the_end() {
    run(two_nodes(), async |rig| {
        let mut agent = rig.agent("n1").await;
        let mut client = rig.client(LogSubscriptionOptions::default()).await;
        warn(&rig, "n1", &mut agent, vec!["no log".to_owned()]).await;
        let reasons = "node n2 is not available, node n1: no log".to_owned();
        assert_eq!(client.next().await, Some(Err(Error::Incomplete(reasons))));
    });
}

#[test]
fn client_that_follows_gets_warnings_at_once() {
    run(two_nodes(), async |rig| {
        let mut agent = rig.agent("n1").await;
        let mut client = rig.client(following()).await;
        warn(&rig, "n1", &mut agent, vec!["no log".to_owned()]).await;
        let message = client.next().await.expect("a message").expect("no error");
        assert_eq!(message.warnings, ["node n1: no log"]);
    });
}

#[test]
fn number_and_length_of_warnings_are_limited() {
    run(two_nodes(), async |rig| {
        let (mut first, mut second) = (rig.agent("n1").await, rig.agent("n2").await);
        let mut client = rig.client(LogSubscriptionOptions::default()).await;
        let many = || (0..100).map(|number| format!("{number}{}", "ä".repeat(1000))).collect();
        warn(&rig, "n1", &mut first, many()).await;
        warn(&rig, "n2", &mut second, many()).await;
        let error = client.next().await.expect("an end").expect_err("warnings").to_string();
        assert!(error.len() < 2500 && error.ends_with(", further logs cannot be read"), "{error}");
    });
}

#[test]
fn client_that_follows_is_warned_once_each_time_a_node_is_lost() {
    run(two_nodes(), async |rig| {
        let (_first, mut second) = (rig.agent("n1").await, rig.agent("n2").await);
        let mut client = rig.client(following()).await;
        let mut next_warnings = async || {
            let message = timeout(60 * SECOND, client.next()).await.ok()?;
            Some(message.expect("a message").expect("no error").warnings.concat())
        };
        drop(second);
        sleep(10 * SECOND).await;
        second = rig.agent("n2").await;
        assert_eq!(next_warnings().await, None, "it was away for a moment only");
        for _ in 0..2 {
            drop(second);
            let lost = "node n2 is not available: its lines follow when it returns";
            assert_eq!(next_warnings().await.as_deref(), Some(lost));
            assert_eq!(next_warnings().await, None);
            second = rig.agent("n2").await;
            assert_eq!(next_warnings().await, None);
        }
    });
}

#[test]
fn client_that_follows_does_not_wait_for_a_removed_node() {
    run(with([task("a", "removed", TaskState::ORPHANED)]), async |rig| {
        let mut client = rig.client(following()).await;
        assert!(timeout(60 * SECOND, client.next()).await.is_err());
    });
}
