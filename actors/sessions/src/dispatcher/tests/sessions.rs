//! Tests of the session table, with simulated time and from many threads.

use std::{
    collections::{BTreeMap, BTreeSet},
    thread,
    time::{Duration, Instant},
};

use protocol::id::NodeId;
use rand::{SeedableRng, rngs::StdRng};

use super::registry::{PERIOD, origin, seconds, session};
use crate::dispatcher::{
    Error,
    logic::registry::{HeartbeatRecord, NodeSession},
    session_table::SessionTable,
};

/// An open table with the given nodes.
fn table<'a>(known: impl IntoIterator<Item = (&'a str, NodeSession)>) -> SessionTable {
    let sessions = SessionTable::default();
    sessions.open(PERIOD);
    change(&sessions, known);
    sessions
}

fn change<'a>(sessions: &SessionTable, known: impl IntoIterator<Item = (&'a str, NodeSession)>) {
    let changed = known.into_iter().map(|(node, known)| (node.into(), known)).collect();
    sessions.update(PERIOD, changed, &mut StdRng::seed_from_u64(1));
}

fn valid(id: &str) -> NodeSession {
    NodeSession::Session(session(id))
}

fn hear(sessions: &SessionTable, node: &str, id: &str, at: Instant) -> Result<Duration, Error> {
    sessions.record_heartbeat(&node.into(), &session(id), at)
}

#[test]
fn heartbeat_without_a_valid_session_is_refused() {
    let sessions = table([("n", valid("s1")), ("expected", NodeSession::Expected)]);
    for (node, id, expected) in [
        ("n", "", Error::SessionInvalid),
        ("n", "s2", Error::SessionInvalid),
        ("expected", "s1", Error::SessionInvalid),
        ("expected", "", Error::SessionInvalid),
        ("unknown", "s1", Error::NotRegistered),
        ("unknown", "", Error::NotRegistered),
    ] {
        assert_eq!(hear(&sessions, node, id, origin()), Err(expected), "{node} {id:?}");
    }
    assert_eq!(sessions.take_heartbeats(), [], "no heartbeat is recorded");
    assert!(hear(&sessions, "n", "s1", origin()).is_ok());
}

#[test]
fn answered_heartbeat_is_taken_once() {
    let origin = origin();
    let sessions = table([("m", valid("s1")), ("n", valid("s2")), ("silent", valid("s3"))]);
    let record = |node, id, at: Instant| {
        let told = hear(&sessions, node, id, at).expect("a valid session");
        (NodeId::from(node), HeartbeatRecord { at, period: told })
    };
    let all = [record("m", "s1", origin), record("n", "s2", origin + seconds(1))];
    assert_eq!(sessions.take_heartbeats(), all);
    assert_eq!(sessions.take_heartbeats(), []);
    let (_, again) = record("n", "s2", origin + seconds(2));
    assert_eq!(sessions.take_heartbeat(&"m".into()), None);
    assert_eq!(sessions.take_heartbeat(&"n".into()), Some(again));
    assert_eq!(sessions.take_heartbeat(&"n".into()), None);
}

#[test]
fn latest_heartbeat_counts_even_if_a_thread_was_delayed() {
    let origin = origin();
    let sessions = table([("n", valid("s1"))]);
    let told = hear(&sessions, "n", "s1", origin + seconds(9)).expect("a valid session");
    hear(&sessions, "n", "s1", origin).expect("a valid session");
    assert_eq!(
        sessions.take_heartbeat(&"n".into()),
        Some(HeartbeatRecord { at: origin + seconds(9), period: told })
    );
}

#[test]
fn heartbeats_of_an_ended_session_are_dropped() {
    let sessions = table([("m", valid("s1")), ("n", valid("s2")), ("o", valid("s3"))]);
    for (node, id) in [("m", "s1"), ("n", "s2"), ("o", "s3")] {
        hear(&sessions, node, id, origin()).expect("a valid session");
    }
    change(
        &sessions,
        [("m", valid("s4")), ("n", NodeSession::Unregistered), ("o", NodeSession::Expected)],
    );
    assert_eq!(hear(&sessions, "m", "s1", origin()), Err(Error::SessionInvalid));
    assert_eq!(hear(&sessions, "n", "s2", origin()), Err(Error::NotRegistered));
    assert_eq!(hear(&sessions, "o", "s3", origin()), Err(Error::SessionInvalid));
    assert_eq!(sessions.take_heartbeats(), []);
    assert!(hear(&sessions, "m", "s4", origin()).is_ok());
}

#[test]
fn closed_table_refuses_heartbeats_and_changes() {
    let sessions = SessionTable::default();
    let is_stopped = || {
        assert_eq!(hear(&sessions, "n", "s1", origin()), Err(Error::Stopped));
        assert_eq!(sessions.take_heartbeats(), []);
        assert_eq!(sessions.take_heartbeat(&"n".into()), None);
    };
    is_stopped();
    change(&sessions, [("n", valid("s1"))]);
    is_stopped();
    sessions.open(PERIOD);
    change(&sessions, [("n", valid("s1"))]);
    assert!(hear(&sessions, "n", "s1", origin()).is_ok());
    sessions.close();
    change(&sessions, [("n", valid("s1"))]);
    is_stopped();
    sessions.open(PERIOD);
    assert_eq!(hear(&sessions, "n", "s1", origin()), Err(Error::NotRegistered), "a new one");
}

#[test]
fn time_until_the_next_heartbeat_varies_and_is_reproducible() {
    let answers = |period: Duration| {
        let sessions = table([("n", valid("s1"))]);
        sessions.update(period, Vec::new(), &mut StdRng::seed_from_u64(1));
        (0..100).map(|_| hear(&sessions, "n", "s1", origin()).unwrap()).collect::<Vec<_>>()
    };
    for period in [PERIOD, seconds(30)] {
        let all = answers(period);
        let half = Duration::from_millis(500);
        assert!(all.iter().all(|next| (period - half..=period + half).contains(next)), "{all:?}");
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), 100, "{all:?}");
        let (shortest, longest) = (all.iter().min().unwrap(), all.iter().max().unwrap());
        assert!(*longest - *shortest > half, "{all:?}");
        assert_eq!(answers(period), all);
    }
}

#[test]
fn no_heartbeat_is_lost_while_the_table_changes() {
    let origin = origin();
    let names: Vec<_> = (0..4).map(|number| format!("n{number}")).collect();
    let sessions = table(names.iter().map(|name| (name.as_str(), valid("s"))));
    let mut taken = BTreeMap::new();
    thread::scope(|scope| {
        let beat = |name: &String| {
            let (sessions, name) = (sessions.clone(), name.clone());
            scope.spawn(move || {
                let mut last = None;
                for number in 0..2_000 {
                    let at = origin + Duration::from_millis(number);
                    let told = hear(&sessions, &name, "s", at).expect("a valid session");
                    last =
                        Some((NodeId::from(name.as_str()), HeartbeatRecord { at, period: told }));
                }
                last.expect("it was heard")
            })
        };
        let threads: Vec<_> = names.iter().map(beat).collect();
        let mut others = (0..50).cycle();
        while !threads.iter().all(|thread| thread.is_finished()) {
            let other = format!("other {}", others.next().expect("it has no end"));
            change(&sessions, [(&*other, valid("s"))]);
            taken.extend(sessions.take_heartbeats());
        }
        taken.extend(sessions.take_heartbeats());
        let last: BTreeMap<_, _> = threads.into_iter().map(|it| it.join().unwrap()).collect();
        assert_eq!(taken, last);
    });
}
