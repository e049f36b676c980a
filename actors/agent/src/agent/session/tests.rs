//! The sequence of commands in a session, and the reactions to failures.

use std::time::Duration;

use protocol::wire::{self, assignments_message::Type};

use super::logic::{Command, SessionEvent, SessionMachine};

fn description(hostname: &str) -> wire::NodeDescription {
    wire::NodeDescription { hostname: hostname.to_owned(), ..wire::NodeDescription::default() }
}

fn request(hostname: Option<&str>, session_id: &str) -> Command {
    let description = hostname.map(description);
    Command::Open(Box::new(wire::SessionRequest {
        description,
        session_id: session_id.to_owned(),
        ..Default::default()
    }))
}

fn received(session_id: &str) -> SessionEvent {
    SessionEvent::Received(session_id.to_owned())
}

fn described(hostname: &str) -> Box<wire::NodeDescription> {
    Box::new(description(hostname))
}

/// A state machine whose first session is registered as `s1`.
fn registered() -> SessionMachine {
    let mut sessions = SessionMachine::new();
    sessions.step(SessionEvent::Begin);
    sessions.step(SessionEvent::Described(Some(described("one"))));
    sessions.step(received("s1"));
    sessions
}

fn assignments(kind: Type, applies_to: &str, results_in: &str) -> wire::AssignmentsMessage {
    wire::AssignmentsMessage {
        r#type: kind.into(),
        applies_to: applies_to.to_owned(),
        results_in: results_in.to_owned(),
        ..Default::default()
    }
}

#[test]
fn session_is_described_opened_and_then_kept_valid() {
    let mut sessions = SessionMachine::new();
    assert_eq!(sessions.step(SessionEvent::Begin), [Command::Describe]);
    let opened = sessions.step(SessionEvent::Described(Some(described("one"))));
    assert_eq!(opened, [request(Some("one"), "")]);
    let all = [
        Command::Register("s1".to_owned()),
        Command::SendHeartbeats("s1".to_owned()),
        Command::OpenAssignments("s1".to_owned()),
        Command::DescribeLater,
        Command::FollowLogs,
        Command::FollowExecs,
        Command::FollowRoutes,
        Command::FollowNetworks,
    ];
    assert_eq!(sessions.step(received("s1")), all);
}

#[test]
fn replaced_certificate_reopens_the_same_session() {
    // A root rotation also changes the description.
    for (found, hostname) in [(None, "one"), (Some(described("two")), "two")] {
        let mut sessions = registered();
        let reopened = sessions.step(SessionEvent::CertificateReplaced(found.clone()));
        assert_eq!(reopened, [Command::Release, request(Some(hostname), "s1")]);
        assert_eq!(sessions.step(SessionEvent::CertificateReplaced(found)), [], "it is reopening");
        let register = Command::Register("s1".to_owned());
        assert_eq!(sessions.step(received("s1")).first(), Some(&register));
        let same = sessions.step(SessionEvent::Described(Some(described(hostname))));
        assert_eq!(same, [Command::DescribeLater], "the description has not changed");
    }
}

#[test]
fn node_without_a_description_registers_anyway() {
    let mut sessions = SessionMachine::new();
    sessions.step(SessionEvent::Begin);
    assert_eq!(sessions.step(SessionEvent::Described(None)), [request(None, "")]);
}

#[test]
fn later_session_messages_do_not_register_again() {
    assert_eq!(registered().step(received("s1")), []);
}

#[test]
fn failed_session_is_reopened_with_the_same_id() {
    let mut sessions = registered();
    let wait = Command::BeginAfter(Duration::from_millis(100));
    assert_eq!(sessions.step(SessionEvent::Failed), [Command::Close, wait]);
    assert_eq!(sessions.step(SessionEvent::Begin), [Command::Describe]);
    let opened = sessions.step(SessionEvent::Described(Some(described("one"))));
    assert_eq!(opened, [request(Some("one"), "s1")]);
}

#[test]
fn delays_grow_up_to_eight_seconds_and_a_registration_resets_them() {
    let mut sessions = SessionMachine::new();
    let fail = |sessions: &mut SessionMachine| {
        sessions.step(SessionEvent::Begin);
        sessions.step(SessionEvent::Described(None));
        match sessions.step(SessionEvent::Failed)[..] {
            [Command::Close, Command::BeginAfter(bound)] => bound.as_millis(),
            ref other => panic!("unexpected {other:?}"),
        }
    };
    let waits: Vec<_> = (0..9).map(|_| fail(&mut sessions)).collect();
    assert_eq!(waits, [100, 300, 700, 1_500, 3_100, 6_300, 8_000, 8_000, 8_000]);
    sessions.step(SessionEvent::Begin);
    sessions.step(SessionEvent::Described(None));
    sessions.step(received("s1"));
    let wait = Command::BeginAfter(Duration::from_millis(100));
    assert_eq!(sessions.step(SessionEvent::Failed), [Command::Close, wait]);
}

#[test]
fn changed_description_reopens_the_same_session_at_once() {
    let mut sessions = registered();
    let found = sessions.step(SessionEvent::Described(Some(described("two"))));
    assert_eq!(found, [Command::Release, request(Some("two"), "s1")]);
}

#[test]
fn unchanged_or_missing_description_is_requested_again_later() {
    let mut sessions = registered();
    let same = sessions.step(SessionEvent::Described(Some(described("one"))));
    assert_eq!(same, [Command::DescribeLater]);
    assert_eq!(sessions.step(SessionEvent::Described(None)), [Command::DescribeLater]);
}

#[test]
fn assignments_that_follow_each_other_are_applied() {
    let mut sessions = registered();
    for message in [
        assignments(Type::Complete, "", "1"),
        assignments(Type::Incremental, "1", "2"),
        assignments(Type::Incremental, "2", "3"),
    ] {
        assert_eq!(
            sessions.step(SessionEvent::Assigned(message.clone())),
            [Command::Apply(message)]
        );
    }
}

#[test]
fn gap_in_assignments_opens_a_new_stream_and_is_applied() {
    let mut sessions = registered();
    sessions.step(SessionEvent::Assigned(assignments(Type::Complete, "", "1")));
    let message = assignments(Type::Incremental, "2", "3");
    let reopened = Command::OpenAssignments("s1".to_owned());
    let found = sessions.step(SessionEvent::Assigned(message.clone()));
    assert_eq!(found, [Command::Apply(message), reopened]);
    let complete = assignments(Type::Complete, "", "1");
    assert_eq!(sessions.step(SessionEvent::Assigned(complete.clone())), [Command::Apply(complete)]);
}

#[test]
fn events_of_an_ended_session_are_ignored() {
    let mut sessions = registered();
    sessions.step(SessionEvent::Failed);
    for late in [
        SessionEvent::Failed,
        received("s1"),
        SessionEvent::Described(None),
        SessionEvent::Assigned(assignments(Type::Complete, "", "1")),
    ] {
        assert_eq!(sessions.step(late.clone()), [], "{late:?}");
    }
}

#[test]
fn node_that_leaves_removes_its_tasks_and_opens_no_session() {
    for mut sessions in [SessionMachine::new(), registered()] {
        assert_eq!(sessions.step(SessionEvent::Left), [Command::Close, Command::RemoveTasks]);
        assert_eq!(sessions.step(SessionEvent::Begin), []);
    }
}
