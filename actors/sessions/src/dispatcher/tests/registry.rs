//! Tests of the node registry: sessions, deadlines and rate limits, with simulated time.

use std::time::{Duration, Instant};

use protocol::defaults::HEARTBEAT_PERIOD;
use protocol::{
    defaults::HEARTBEAT_PERIOD_MIN,
    id::{NodeId, SessionId},
    objects::{Cluster, Object},
    wire,
};

use super::{View, with};
use crate::dispatcher::{
    Error,
    logic::registry::{
        HeartbeatRecord, NodeExpiry, NodeRegistry, NodeSession, Registration, add_jitter,
    },
    period,
};

pub(super) const PERIOD: Duration = Duration::from_secs(5);
pub(super) const LOOK: Duration = Duration::from_millis(500);

#[expect(clippy::disallowed_methods, reason = "any moment does: only differences count")]
pub(super) fn origin() -> Instant {
    Instant::now()
}

pub(super) fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn n() -> NodeId {
    NodeId::from("n")
}

pub(super) fn session(id: &str) -> SessionId {
    SessionId::from(id)
}

/// A registry in which `n` has the session `s1` since `origin`.
fn registered(origin: Instant) -> NodeRegistry {
    let mut registry = NodeRegistry::new(PERIOD, origin);
    let found = registry.register(&n(), &session(""), &session("s1"), origin);
    assert_eq!(found, Ok(Registration::New));
    registry
}

/// Checks the deadlines as often as the dispatcher, until `to` after `origin`. Returns all expiries
/// with their times.
fn watch(
    registry: &mut NodeRegistry,
    origin: Instant,
    to: Duration,
) -> Vec<(Duration, NodeExpiry)> {
    let mut expired = Vec::new();
    let mut at = Duration::ZERO;
    while at < to {
        at += LOOK;
        let found = registry.expire(LOOK, origin + at);
        expired.extend(found.into_iter().map(|expiry| (at, expiry)));
    }
    expired
}

#[test]
fn period_varies_by_a_tenth_and_at_most_half_a_second() {
    for (period, draw, expected) in [
        (5_000, 0.0, 4_500),
        (5_000, 0.5, 5_000),
        (5_000, 1.0, 5_500),
        (400, 0.0, 360),
        (400, 1.0, 440),
    ] {
        let found = add_jitter(Duration::from_millis(period), draw);
        assert_eq!(found.as_millis(), expected, "{period} {draw}");
    }
}

#[test]
fn nodes_that_fall_silent_together_are_all_late_before_the_first_expires() {
    for millis in [100, 2_000, 5_000, 60_000] {
        let shortest = add_jitter(Duration::from_millis(millis), 0.0);
        let longest = add_jitter(Duration::from_millis(millis), 1.0);

        // One node was about to send its next heartbeat, and another has just sent one.
        let first_expiry = 3 * shortest - shortest;
        let last_lateness = 3 * longest / 2;

        assert!(last_lateness < first_expiry, "{millis} ms");
    }
}

#[test]
fn session_is_valid_only_for_its_node_and_with_its_id() {
    let registry = registered(origin());
    assert_eq!(registry.check(&n(), &session("s1")), Ok(()));
    assert_eq!(registry.check(&n(), &session("s2")), Err(Error::SessionInvalid));
    assert_eq!(registry.check(&n(), &session("")), Err(Error::SessionInvalid));
    assert_eq!(registry.check(&"m".into(), &session("s1")), Err(Error::NotRegistered));
}

#[test]
fn valid_session_is_resumed_and_any_other_replaced() {
    let origin = origin();
    let mut registry = registered(origin);
    let resumed = registry.register(&n(), &session("s1"), &session("s2"), origin);
    assert_eq!(resumed, Ok(Registration::Resumed));
    assert_eq!(registry.check(&n(), &session("s1")), Ok(()));
    let replaced = registry.register(&n(), &session("old"), &session("s2"), origin);
    assert_eq!(replaced, Ok(Registration::New));
    assert_eq!(registry.check(&n(), &session("s1")), Err(Error::SessionInvalid));
    assert_eq!(registry.check(&n(), &session("s2")), Ok(()));
}

#[test]
fn a_node_registers_three_more_times_in_a_row_and_then_waits_eight_seconds() {
    let origin = origin();
    let mut registry = registered(origin);
    let mut register = |at| registry.register(&n(), &session(""), &session("s"), origin + at);
    for _ in 0..3 {
        assert_eq!(register(seconds(1)), Ok(Registration::New));
    }
    assert_eq!(register(seconds(1)), Err(Error::TooManyRegistrations(n())));
    assert_eq!(register(seconds(9)), Err(Error::TooManyRegistrations(n())));
    assert_eq!(register(Duration::from_millis(9_001)), Ok(Registration::New));
}

#[test]
fn resuming_is_not_counted() {
    let origin = origin();
    let mut registry = registered(origin);
    for _ in 0..10 {
        let resumed = registry.register(&n(), &session("s1"), &session("s2"), origin);
        assert_eq!(resumed, Ok(Registration::Resumed));
    }
}

#[test]
fn restarts_of_a_healthy_node_are_not_limited() {
    let origin = origin();
    let mut registry = registered(origin);
    for number in 1..10 {
        registry.record_heartbeat(&n(), HeartbeatRecord { at: origin, period: PERIOD });
        let fresh = session(&format!("session {number}"));
        assert_eq!(registry.register(&n(), &session(""), &fresh, origin), Ok(Registration::New));
    }
    for presented in ["lost", "lost", "lost", "lost"] {
        registry.record_heartbeat(&n(), HeartbeatRecord { at: origin, period: PERIOD });
        registry.register(&n(), &session(presented), &session("s"), origin).ok();
    }
    let refused = registry.register(&n(), &session("lost"), &session("s"), origin);
    assert_eq!(refused, Err(Error::TooManyRegistrations(n())), "it repeats an invalid session");
}

#[test]
fn three_silent_periods_end_a_session() {
    let origin = origin();
    let mut registry = registered(origin);
    let expired = watch(&mut registry, origin, seconds(60));
    assert_eq!(expired, [(seconds(15), NodeExpiry::Down(n()))]);
    assert_eq!(registry.check(&n(), &session("s1")), Err(Error::NotRegistered));
}

#[test]
fn heartbeat_moves_the_deadline_by_the_period_in_its_response() {
    let origin = origin();
    let mut registry = registered(origin);
    let told = Duration::from_millis(4_500);
    registry.record_heartbeat(&n(), HeartbeatRecord { at: origin + seconds(10), period: told });
    let expired = watch(&mut registry, origin, seconds(60));
    assert_eq!(expired, [(Duration::from_millis(23_500), NodeExpiry::Down(n()))]);
}

#[test]
fn node_has_six_periods_to_return_after_a_change_of_leader() {
    let origin = origin();
    let mut registry = NodeRegistry::new(PERIOD, origin);
    registry.expect_node(n(), origin);
    assert_eq!(registry.check(&n(), &session("")), Err(Error::SessionInvalid));
    let expired = watch(&mut registry, origin, seconds(60));
    assert_eq!(expired, [(seconds(30), NodeExpiry::NotReturned(n()))]);
}

#[test]
fn node_has_fifteen_seconds_to_return_with_a_short_period() {
    let origin = origin();
    let mut registry = NodeRegistry::new(seconds(1), origin);
    registry.expect_node(n(), origin);
    let expired = watch(&mut registry, origin, seconds(60));
    assert_eq!(expired, [(seconds(15), NodeExpiry::NotReturned(n()))]);
}

#[test]
fn returned_node_has_a_normal_grace_period() {
    let origin = origin();
    let mut registry = NodeRegistry::new(PERIOD, origin);
    registry.expect_node(n(), origin);
    let back = registry.register(&n(), &session("s0"), &session("s1"), origin + seconds(20));
    assert_eq!(back, Ok(Registration::New));
    assert_eq!(watch(&mut registry, origin, seconds(34)), []);
}

#[test]
fn down_node_is_orphaned_after_a_day_unless_it_returns() {
    let origin = origin();
    let day = seconds(24 * 60 * 60);
    let mut registry = NodeRegistry::new(PERIOD, origin);
    registry.add_down_node(n(), origin);
    registry.add_down_node("m".into(), origin);
    registry.register(&n(), &session(""), &session("s1"), origin).unwrap();
    registry.remove(&n());
    let expired = watch(&mut registry, origin, day + seconds(60));
    assert_eq!(expired, [(day, NodeExpiry::Orphaned("m".into()))]);
}

#[test]
fn silent_node_is_orphaned_a_day_after_it_was_lost() {
    let origin = origin();
    let mut registry = registered(origin);
    let lost = seconds(15);
    let day = seconds(24 * 60 * 60);
    let expired = watch(&mut registry, origin, lost + day);
    let all = [(lost, NodeExpiry::Down(n())), (lost + day, NodeExpiry::Orphaned(n()))];
    assert_eq!(expired, all);
}

#[test]
fn pause_of_the_leader_does_not_count_as_silence() {
    let origin = origin();
    let mut registry = registered(origin);
    assert_eq!(registry.expire(LOOK, origin + LOOK), []);
    assert_eq!(registry.expire(LOOK, origin + seconds(600)), []);
    assert_eq!(registry.check(&n(), &session("s1")), Ok(()));
    let mut silent = Vec::new();
    for look in 0..60 {
        silent.extend(registry.expire(LOOK, origin + seconds(600) + LOOK * look));
    }
    assert_eq!(silent, [NodeExpiry::Down(n())]);
}

#[test]
fn node_heard_during_a_pause_has_one_grace_period_after_it() {
    for (heard, expected) in [(None, 14), (Some(600), 15), (Some(5_000), 15), (Some(20_000), 15)] {
        let origin = origin();
        let mut registry = registered(origin);
        assert_eq!(registry.expire(LOOK, origin + LOOK), []);
        if let Some(heard) = heard.map(Duration::from_millis) {
            registry.record_heartbeat(&n(), HeartbeatRecord { at: origin + heard, period: PERIOD });
        }
        let late = origin + seconds(20);
        assert_eq!(registry.expire(LOOK, late), [], "{heard:?}");
        let expired = watch(&mut registry, late, seconds(60));
        assert_eq!(expired, [(seconds(expected), NodeExpiry::Down(n()))], "{heard:?}");
    }
}

#[test]
fn heartbeat_recorded_late_does_not_revert_an_excluded_pause() {
    let origin = origin();
    let mut registry = registered(origin);
    registry.expire(LOOK, origin + LOOK);
    registry.expire(LOOK, origin + seconds(600));
    registry.record_heartbeat(&n(), HeartbeatRecord { at: origin + LOOK, period: PERIOD });
    let expired = watch(&mut registry, origin + seconds(600), seconds(60));
    assert_eq!(expired, [(seconds(14), NodeExpiry::Down(n()))]);
}

#[test]
fn every_change_of_a_session_is_reported() {
    let origin = origin();
    let mut registry = NodeRegistry::new(PERIOD, origin);
    let is = |session_id| NodeSession::Session(session(session_id));
    let mut check = |step: &mut dyn FnMut(&mut NodeRegistry), expected: &[NodeSession]| {
        step(&mut registry);
        let changed = registry.take_changed();
        assert!(changed.iter().all(|(node, _)| *node == n()), "{changed:?}");
        let found: Vec<_> = changed.into_iter().map(|(_, known)| known).collect();
        assert_eq!(found, expected);
    };
    let mut register = |presented, fresh: &'static str, expected: &[NodeSession]| {
        let (presented, fresh) = (session(presented), session(fresh));
        let ask =
            |registry: &mut NodeRegistry| drop(registry.register(&n(), &presented, &fresh, origin));
        check(&mut { ask }, expected);
    };
    register("", "s1", &[is("s1")]);
    register("s1", "s2", &[]);
    register("lost", "s3", &[is("s3")]);
    check(&mut |registry| drop(watch(registry, origin, seconds(20))), &[NodeSession::Unregistered]);
    check(&mut |registry| registry.remove(&n()), &[]);
    check(&mut |registry| registry.add_down_node(n(), origin), &[]);
    check(&mut |registry| registry.expect_node(n(), origin), &[NodeSession::Expected]);
    check(
        &mut |registry| {
            registry.record_heartbeat(&n(), HeartbeatRecord { at: origin, period: PERIOD })
        },
        &[],
    );
    check(&mut |registry| registry.retain(|_| false), &[NodeSession::Unregistered]);
}

#[test]
fn short_pause_is_excluded_with_a_short_period() {
    let (origin, millis) = (origin(), Duration::from_millis);
    let (period, look) = (millis(100), millis(100));
    let mut registry = NodeRegistry::new(period, origin);
    registry.register(&n(), &session(""), &session("s1"), origin).unwrap();
    registry.answer(&n(), origin);
    for at in [100, 290, 380] {
        assert_eq!(registry.expire(look, origin + millis(at)), [], "{at}");
    }
    assert_eq!(registry.expire(look, origin + millis(480)), [NodeExpiry::Down(n())]);
}

#[test]
fn session_with_a_far_longer_period_is_stale() {
    for (before, after, is_stale) in
        [(36_000, 5, true), (16, 5, true), (15, 5, false), (7, 5, false), (5, 36_000, false)]
    {
        let origin = origin();
        let mut registry = NodeRegistry::new(seconds(before), origin);
        registry.register(&n(), &session(""), &session("s1"), origin).unwrap();
        registry.expect_node("m".into(), origin);
        registry.set_period(seconds(after));
        let stale = registry.stale_sessions(origin + seconds(1));
        assert_eq!(stale.contains(&n()), is_stale, "{before} {after}");
        assert!(!stale.contains(&"m".into()), "it has no session to resume");
        assert_eq!(registry.check(&n(), &session("s1")), Ok(()));
        if is_stale {
            let all = [
                (seconds(16), NodeExpiry::Down(n())),
                (seconds(31), NodeExpiry::NotReturned("m".into())),
            ];
            assert_eq!(watch(&mut registry, origin, seconds(60)), all, "{before}");
        }
    }
}

#[test]
fn removed_nodes_are_forgotten_with_or_without_a_connection() {
    let origin = origin();
    let mut registry = registered(origin);
    registry.add_down_node("m".into(), origin);
    registry.retain(|node| *node != n());
    assert_eq!(registry.sessions(), 0);
    registry.retain(|_| false);
    assert_eq!(watch(&mut registry, origin, seconds(24 * 60 * 60 + 60)), []);
}

#[test]
fn new_period_applies_from_the_next_registration() {
    let origin = origin();
    let mut registry = registered(origin);
    registry.set_period(seconds(1));
    registry.register(&n(), &session("s1"), &session("s2"), origin).unwrap();
    registry.answer(&n(), origin);
    let expired = watch(&mut registry, origin, seconds(10));
    assert_eq!(expired, [(seconds(3), NodeExpiry::Down(n()))]);
}

#[test]
fn a_registration_has_ten_seconds_to_be_answered() {
    for (period, silent_after) in [(1, 10), (5, 15)] {
        for presented in ["", "s1"] {
            let origin = origin();
            let mut registry = NodeRegistry::new(seconds(period), origin);
            registry.register(&n(), &session(""), &session("s1"), origin).unwrap();
            registry.answer(&n(), origin);
            registry.register(&n(), &session(presented), &session("s2"), origin).unwrap();
            let expired = watch(&mut registry, origin, seconds(20));
            assert_eq!(expired, [(seconds(silent_after), NodeExpiry::Down(n()))], "{presented}");
        }
    }
}

#[test]
fn heartbeat_period_comes_from_the_cluster_and_has_a_minimum() {
    let check = |seconds, nanos, expected: Duration| {
        let heartbeat_period = Some(prost_types::Duration { seconds, nanos });
        let spec = wire::ClusterSpec {
            annotations: Some(wire::Annotations {
                name: "default".to_owned(),
                ..Default::default()
            }),
            dispatcher: Some(wire::DispatcherConfig { heartbeat_period }),
            ..Default::default()
        };
        let cluster = wire::Cluster { id: "c1".to_owned(), spec: Some(spec), ..Default::default() };
        let view = with([Object::from(Cluster::from(cluster))]);
        assert_eq!(period(&view), expected, "{seconds} s and {nanos} ns");
    };
    check(7, 0, Duration::from_secs(7));
    check(0, 0, HEARTBEAT_PERIOD);
    check(0, 100_000_000, HEARTBEAT_PERIOD_MIN);
    check(0, 99_999_999, HEARTBEAT_PERIOD_MIN);
    check(0, 1, HEARTBEAT_PERIOD_MIN);
    assert_eq!(period(&View::default()), HEARTBEAT_PERIOD);
}

#[test]
fn node_of_a_restored_backup_has_half_an_hour_to_return() {
    let origin = origin();
    let mut registry = NodeRegistry::new(PERIOD, origin);
    registry.expect_restored_node(n(), origin);
    registry.set_period(PERIOD / 5);
    registry.stale_sessions(origin);
    assert_eq!(
        watch(&mut registry, origin, seconds(2000)),
        [(seconds(1800), NodeExpiry::NotReturned(n()))]
    );
}
