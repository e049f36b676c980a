//! Tests of suspected partitions, with simulated time.

use std::time::{Duration, Instant};

use protocol::id::NodeId;

use super::registry::{LOOK, PERIOD, origin, seconds, session};
use crate::dispatcher::logic::registry::{HeartbeatRecord, NodeExpiry, NodeRegistry, NodeSession};

/// A registry with nodes that send heartbeats until they are silenced.
struct Nodes {
    registry: NodeRegistry,
    origin: Instant,
    period: Duration,
    at: Duration,
    speaking: Vec<NodeId>,
}

fn name(number: usize) -> NodeId {
    format!("n{number}").as_str().into()
}

/// `count` registered nodes, which send their heartbeats one after the other.
fn nodes(count: usize) -> Nodes {
    nodes_every(PERIOD, count)
}

/// The same with another heartbeat period.
fn nodes_every(period: Duration, count: usize) -> Nodes {
    let origin = origin();
    let mut registry = NodeRegistry::new(period, origin);
    for number in 0..count {
        register(&mut registry, &name(number), origin);
    }
    let speaking = (0..count).map(name).collect();
    Nodes { registry, origin, period, at: Duration::ZERO, speaking }
}

/// `count` nodes that have not registered since a change of leader.
fn awaited(count: usize) -> Nodes {
    let origin = origin();
    let mut registry = NodeRegistry::new(PERIOD, origin);
    (0..count).for_each(|number| registry.expect_node(name(number), origin));
    Nodes { registry, origin, period: PERIOD, at: Duration::ZERO, speaking: Vec::new() }
}

fn register(registry: &mut NodeRegistry, node: &NodeId, at: Instant) {
    registry.register(node, &session("old"), &session("s"), at).expect("registered");
}

impl Nodes {
    /// Stops the heartbeats of the first `count` nodes that still send them.
    fn silence(&mut self, count: usize) {
        self.speaking.drain(..count);
    }

    /// Advances the time. Every node that is not silent sends one heartbeat per period. Returns what expired.
    fn pass(&mut self, time: Duration) -> Vec<NodeExpiry> {
        let (mut expired, until) = (Vec::new(), self.at + time);
        while self.at < until {
            self.at += LOOK;
            let now = self.origin + self.at;
            let turns = self.period.as_millis() / LOOK.as_millis();
            let turn = (self.at.as_millis() / LOOK.as_millis()) % turns;
            for (number, node) in self.speaking.iter().enumerate() {
                if number as u128 % turns == turn {
                    self.registry
                        .record_heartbeat(node, HeartbeatRecord { at: now, period: self.period });
                }
            }
            expired.extend(self.registry.expire(LOOK, now));
        }
        expired
    }

    fn come_back(&mut self, numbers: impl IntoIterator<Item = usize>) {
        for node in numbers.into_iter().map(name) {
            register(&mut self.registry, &node, self.origin + self.at);
            self.speaking.push(node);
        }
    }

    fn present(&self) -> Option<(usize, usize)> {
        self.registry
            .partition(self.origin + self.at)
            .map(|counts| (counts.responding, counts.ready))
    }
}

fn count(expired: &[NodeExpiry], is_meant: impl Fn(&NodeId) -> NodeExpiry) -> usize {
    let meant = expired.iter().filter(|expiry| match expiry {
        NodeExpiry::Down(node)
        | NodeExpiry::Suspended(node)
        | NodeExpiry::NotReturned(node)
        | NodeExpiry::Orphaned(node) => **expiry == is_meant(node),
    });
    meant.count()
}

#[test]
fn silence_of_most_nodes_is_a_suspected_partition() {
    for (all, silent, held) in [
        (1, 1, 0),
        (2, 2, 0),
        (3, 3, 3),
        (4, 2, 0),
        (5, 3, 3),
        (6, 3, 0),
        (20, 10, 0),
        (20, 11, 11),
    ] {
        let mut nodes = nodes(all);
        assert_eq!(nodes.pass(seconds(20)), []);
        nodes.silence(silent);
        let expired = nodes.pass(seconds(30));
        assert_eq!(expired.len(), silent, "{silent} of {all}");
        assert_eq!(
            count(&expired, |node| NodeExpiry::Suspended(node.clone())),
            held,
            "{silent} of {all}"
        );
        let counts = (held > 0).then_some((all - silent, all));
        assert_eq!(nodes.present(), counts, "{silent} of {all}");
    }
}

#[test]
fn lost_nodes_count_for_one_grace_period() {
    let mut quick = nodes(8);
    let mut expired = quick.pass(seconds(10));
    for _ in 0..5 {
        quick.silence(1);
        expired.extend(quick.pass(seconds(2)));
    }
    expired.extend(quick.pass(seconds(30)));
    assert!(count(&expired, |node| NodeExpiry::Suspended(node.clone())) > 0, "{expired:?}");
    let mut slow = nodes(8);
    let mut expired = slow.pass(seconds(10));
    for _ in 0..5 {
        slow.silence(1);
        expired.extend(slow.pass(seconds(20)));
    }
    expired.extend(slow.pass(seconds(30)));
    assert_eq!(count(&expired, |node| NodeExpiry::Down(node.clone())), 5, "{expired:?}");
}

#[test]
fn suspected_partition_ends_when_half_of_the_nodes_respond() {
    let mut nodes = nodes(6);
    nodes.pass(seconds(10));
    nodes.silence(6);
    assert_eq!(nodes.pass(seconds(120)).len(), 6);
    nodes.come_back(0..2);
    assert_eq!(nodes.pass(seconds(60)), [], "two of six are not enough");
    nodes.come_back(2..3);
    assert_eq!(nodes.pass(seconds(10)), []);
    assert_eq!(nodes.present(), None);
    nodes.come_back(3..4);
    let lost = nodes.pass(seconds(60));
    assert_eq!(lost, [4, 5].map(|number| NodeExpiry::NotReturned(name(number))));
}

#[test]
fn held_nodes_have_fifteen_seconds_to_return_with_a_short_period() {
    let mut nodes = nodes_every(seconds(1), 6);
    nodes.pass(seconds(10));
    nodes.silence(6);
    assert_eq!(nodes.pass(seconds(60)).len(), 6);
    nodes.come_back(0..3);
    assert_eq!(nodes.pass(seconds(14)), []);
    assert_eq!(nodes.present(), None);
    assert_eq!(nodes.pass(seconds(2)).len(), 3);
}

#[test]
fn suspected_partition_ends_after_ten_minutes() {
    let mut nodes = nodes(4);
    nodes.pass(seconds(10));
    nodes.silence(4);
    assert_eq!(nodes.pass(seconds(600)).len(), 4);
    assert_eq!(nodes.present(), Some((0, 4)));
    let lost = nodes.pass(seconds(30));
    assert_eq!(count(&lost, |node| NodeExpiry::NotReturned(node.clone())), 4);
    assert_eq!(nodes.present(), None);
}

#[test]
fn suspected_partition_ends_when_an_operator_confirms_the_loss() {
    let mut nodes = nodes(4);
    nodes.pass(seconds(10));
    nodes.silence(4);
    nodes.pass(seconds(60));
    nodes.registry.confirm_loss(nodes.origin + nodes.at);
    assert_eq!(nodes.present(), None);
    assert_eq!(nodes.pass(LOOK).len(), 4);
}

#[test]
fn nodes_that_never_return_after_a_change_of_leader_count_as_silent() {
    for (all, back, all_fail, held) in [
        (10, 5, true, 10),
        (10, 0, true, 10),
        (3, 0, true, 3),
        (2, 0, true, 0),
        (5, 2, false, 3),
        (6, 3, false, 0),
        (20, 18, false, 0),
    ] {
        let mut nodes = awaited(all);
        nodes.come_back(0..back);
        let mut expired = nodes.pass(seconds(3));
        if all_fail {
            nodes.silence(back);
        }
        expired.extend(nodes.pass(seconds(60)));
        let silent = if all_fail { all } else { all - back };
        assert_eq!(expired.len(), silent, "{back} of {all}");
        assert_eq!(
            count(&expired, |node| NodeExpiry::Suspended(node.clone())),
            held,
            "{back} of {all}"
        );
        let counts = (held > 0).then_some((all - silent, all));
        assert_eq!(nodes.present(), counts, "{back} of {all}");
    }
}

#[test]
fn no_partition_is_suspected_right_after_a_confirmed_loss() {
    let mut nodes = nodes(6);
    nodes.pass(seconds(10));
    nodes.silence(6);
    while nodes.present().is_none() {
        nodes.pass(LOOK);
    }
    nodes.registry.confirm_loss(nodes.origin + nodes.at);
    let lost = nodes.pass(LOOK);
    assert_eq!(lost.len(), 6, "late ones among them");
    assert_eq!(count(&lost, |node| NodeExpiry::Suspended(node.clone())), 0, "{lost:?}");
    // Other nodes register within the grace period and fall silent.
    nodes.come_back(0..4);
    nodes.pass(seconds(3));
    nodes.silence(4);
    let lost = nodes.pass(seconds(11));
    assert_eq!((lost.len(), nodes.present()), (0, None));
    assert_eq!(count(&nodes.pass(seconds(20)), |node| NodeExpiry::Suspended(node.clone())), 4);
}

#[test]
fn new_nodes_do_not_end_a_suspected_partition() {
    let suspected = || {
        let mut nodes = nodes(5);
        nodes.pass(seconds(20));
        nodes.silence(3);
        nodes.pass(seconds(30));
        assert_eq!(nodes.present(), Some((2, 5)));
        nodes
    };
    let mut joined = suspected();
    joined.come_back(7..9);
    joined.pass(seconds(10));
    assert_eq!(joined.present(), Some((2, 5)), "two new ones");
    let mut removed = suspected();
    (0..3).for_each(|number| removed.registry.remove(&name(number)));
    assert_eq!(removed.pass(LOOK), []);
    assert_eq!(removed.present(), None, "no node is held any more");
}

#[test]
fn held_node_has_no_valid_session() {
    let mut nodes = nodes(4);
    nodes.registry.take_changed();
    nodes.silence(3);
    assert_eq!(nodes.pass(seconds(30)).len(), 3);
    let held = (0..3).map(|number| (name(number), NodeSession::Expected)).collect::<Vec<_>>();
    assert_eq!(nodes.registry.take_changed(), held);
}

#[test]
fn late_check_counts_earlier_heartbeats() {
    let mut nodes = nodes(6);
    nodes.pass(seconds(10));
    let late = nodes.origin + seconds(60);
    for number in 0..6 {
        let at = late - seconds(number as u64);
        nodes.registry.record_heartbeat(&name(number), HeartbeatRecord { at, period: PERIOD });
    }
    // The check was planned for this time, so no pause is excluded.
    assert_eq!(nodes.registry.expire(seconds(50), late), []);
    nodes.at = seconds(60);
    assert_eq!((nodes.present(), nodes.pass(seconds(60))), (None, vec![]));
}

#[test]
fn no_node_is_lost_while_many_are_still_returning() {
    let mut nodes = awaited(1501);
    for first in (0..1500).step_by(25) {
        nodes.come_back(first..first + 25);
        assert_eq!(nodes.pass(seconds(1)), [], "after {first} nodes");
    }
    assert_eq!(nodes.pass(seconds(13)), []);
    assert_eq!(nodes.pass(seconds(1)), [NodeExpiry::NotReturned(name(1500))]);
}

#[test]
fn few_or_early_returns_delay_no_loss() {
    let mut nodes = awaited(1004);
    nodes.come_back(0..1000);
    assert_eq!(nodes.pass(seconds(29)), []);
    nodes.come_back(1000..1003);
    assert_eq!(nodes.pass(seconds(1)), [NodeExpiry::NotReturned(name(1003))]);
}

#[test]
fn returns_outlast_the_timeout_of_a_partition_but_not_an_operator() {
    for is_confirmed in [false, true] {
        let mut nodes = awaited(300);
        nodes.pass(seconds(628));
        nodes.come_back(0..100);
        if is_confirmed {
            nodes.registry.confirm_loss(nodes.origin + nodes.at);
        } else {
            assert_eq!(nodes.pass(seconds(9)), []);
        }
        assert_eq!(nodes.pass(seconds(1)).len(), 200);
    }
}
