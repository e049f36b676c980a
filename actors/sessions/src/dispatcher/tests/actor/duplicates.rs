//! Tests with two machines that use the identity of one node.

use std::net::IpAddr;

use super::*;

const FIRST: [u8; 4] = [10, 0, 0, 1];
const SECOND_ADDR: [u8; 4] = [10, 0, 0, 2];

type Opened = Result<mpsc::Receiver<Box<wire::SessionMessage>>, Error>;

async fn open(rig: &Rig, addr: [u8; 4], session_id: &str) -> Opened {
    let request = wire::SessionRequest { session_id: session_id.to_owned(), ..Default::default() };
    let addr = Some(IpAddr::from(addr));
    rig.dispatcher.send(OpenSession { node: "n".into(), addr, request }).await.expect("alive")
}

/// Registers an agent, and returns its session and the stream.
async fn connect(rig: &Rig, addr: [u8; 4]) -> (String, mpsc::Receiver<Box<wire::SessionMessage>>) {
    let mut messages = open(rig, addr, "").await.expect("registered");
    (messages.recv().await.expect("a message").session_id, messages)
}

/// Tries to register once per second, like an agent, until the result is final. Session `active` sends
/// heartbeats meanwhile. Returns the result, and the number of seconds until it came.
async fn insist(rig: &Rig, seconds: u32, active: Option<&str>) -> (Opened, u32) {
    for second in 0..seconds {
        let opened = open(rig, SECOND_ADDR, "").await;
        if !matches!(opened, Err(Error::SessionInUse(_))) {
            return (opened, second);
        }
        sleep(SECOND).await;
        if let Some(session) = active.filter(|_| second % 5 == 4) {
            rig.heartbeat(session).expect("the session is valid");
        }
    }
    panic!("no final result");
}

#[test]
fn copy_of_a_connected_node_is_refused_with_both_addresses() {
    run(two_nodes(), async |rig| {
        let (session, mut messages) = connect(&rig, FIRST).await;
        rig.heartbeat(&session).expect("valid");
        let (refused, after) = insist(&rig, 15, Some(&session)).await;
        let error = refused.expect_err("one machine is connected");
        assert!(matches!(error, Error::Duplicate { .. }) && after <= 10, "{error} after {after} s");
        let text = error.to_string();
        assert!(text.contains("from 10.0.0.1") && text.contains("at 10.0.0.2"), "{text}");
        rig.heartbeat(&session).expect("the first machine keeps its session");
        assert_eq!(messages.recv().now_or_never(), None, "and its stream");
        let again = open(&rig, SECOND_ADDR, "").await.expect_err("as before");
        assert!(matches!(again, Error::Duplicate { .. }), "{again}");
    });
}

#[test]
fn restarted_and_resumed_nodes_register_at_once() {
    run(two_nodes(), async |rig| {
        let (session, messages) = connect(&rig, FIRST).await;
        rig.heartbeat(&session).expect("valid");
        let resumed = open(&rig, SECOND_ADDR, &session).await;
        resumed.expect("an agent that presents its session is the same process");
        // The end of a process closes its stream.
        drop(messages);
        let (restarted, _messages) = connect(&rig, SECOND_ADDR).await;
        assert_ne!(restarted, session);
    });
}

#[test]
fn copy_does_not_take_the_place_of_a_node_that_restarts() {
    run(two_nodes(), async |rig| {
        let (session, messages) = connect(&rig, FIRST).await;
        rig.heartbeat(&session).expect("valid");
        drop(messages);
        let early = open(&rig, SECOND_ADDR, "").await.expect_err("the node has had no time");
        assert_eq!(early, Error::SessionInUse("n".into()));
        let (_, messages) = connect(&rig, FIRST).await;
        // A restarted node with another address waits for a heartbeat timeout.
        drop(messages);
        let (registered, after) = insist(&rig, 15, None).await;
        registered.expect("no other process has registered");
        assert!((1..=10).contains(&after), "after {after} s");
    });
}

#[test]
fn node_that_loses_its_power_twice_is_no_copy_of_itself() {
    run(two_nodes(), async |rig| {
        // Nothing closes the streams.
        let (_, _messages) = connect(&rig, FIRST).await;
        let mut messages = insist(&rig, 15, None).await.0.expect("the first process is silent");
        let session = messages.recv().await.expect("a message").session_id;
        sleep(SECOND * 2).await;
        rig.heartbeat(&session).expect("valid");
        let (registered, _) = insist(&rig, 15, None).await;
        registered.expect("the second process is silent");
    });
}

#[test]
fn node_whose_machine_lost_its_power_registers_within_a_heartbeat_timeout() {
    run(two_nodes(), async |rig| {
        // Nothing closes the stream.
        let (session, _messages) = connect(&rig, FIRST).await;
        rig.heartbeat(&session).expect("valid");
        let (registered, after) = insist(&rig, 15, None).await;
        registered.expect("the other process is silent");
        assert!((5..=10).contains(&after), "after {after} s");
    });
}

#[test]
fn earlier_copy_does_not_make_a_restarted_node_a_duplicate() {
    run(two_nodes(), async |rig| {
        let (session, _messages) = connect(&rig, FIRST).await;
        insist(&rig, 15, Some(&session)).await.0.expect_err("a copy");
        for _ in 0..4 {
            sleep(SECOND * 5).await;
            rig.heartbeat(&session).expect("valid");
        }
        let (registered, _) = insist(&rig, 15, None).await;
        registered.expect("the copy was there long before");
    });
}

#[test]
fn copy_does_not_take_the_place_of_a_node_when_the_leader_changes() {
    let status = wire::NodeStatus { addr: "10.0.0.1".to_owned(), ..Default::default() };
    let node = wire::Node { id: "n".to_owned(), status: Some(status), ..Default::default() };
    let view = with([Node::from(node).into()]);
    run(view.clone(), async |rig| {
        let early = open(&rig, SECOND_ADDR, "").await.expect_err("the node has had no time");
        assert_eq!(early, Error::SessionInUse("n".into()));
        let mut messages = open(&rig, FIRST, "session of before").await.expect("registered");
        let session = messages.recv().await.expect("a message").session_id;
        insist(&rig, 15, Some(&session)).await.0.expect_err("a copy");
    });
    // A node whose address changed while no manager was leader waits for a heartbeat timeout at most.
    run(view, async |rig| {
        let (registered, after) = insist(&rig, 16, None).await;
        registered.expect("no other process has registered");
        assert!(after <= 15, "after {after} s");
    });
}
