//! The sentences that peers read, and the reasons that are decoded from them.

use proptest::proptest;

use super::*;
use crate::swarm::update_reason::Kind;

/// Checks that a reason has this sentence, and that the sentence alone gives the reason back.
fn assert_update_sentence(reason: &UpdateReason, sentence: &str) {
    let status = UpdateStatus::new(UpdateState::Updating, reason.clone(), None);
    assert_eq!(status.message, sentence);

    let from_peer = UpdateStatus { recorded_reason: None, ..status };
    assert_eq!(from_peer.reason(), *reason);
}

#[test]
fn decoder_inverts_the_fixed_sentences_of_updates() {
    for (kind, sentence) in [
        (Kind::Other, ""),
        (Kind::Updating, "update in progress"),
        (Kind::RollingBack, "rollback in progress"),
        (Kind::RollbackRequested, "manually requested rollback"),
        (Kind::UpdateCompleted, "update completed"),
        (Kind::RollbackCompleted, "rollback completed"),
        (Kind::PausedByUser, "paused by a user"),
    ] {
        assert_update_sentence(&kind.into(), sentence);
    }
}

#[test]
fn decoder_inverts_the_failures_of_updates() {
    for (kind, opening) in [
        (Kind::UpdatePaused, "update paused due to"),
        (Kind::RollbackPaused, "rollback paused due to"),
        (Kind::RolledBack, "update rolled back due to"),
    ] {
        let of_task = UpdateReason { failed_task_id: "t1".into(), ..kind.into() };
        let sentence = format!("{opening} failure or early termination of task t1");
        assert_update_sentence(&of_task, &sentence);

        let remarks = vec!["a".to_owned(), "b".to_owned()];
        let with_remarks = UpdateReason { remarks, ..of_task };
        assert_update_sentence(&with_remarks, &format!("{sentence}; a; b"));

        let in_words = UpdateReason { detail: "no progress for 60s".into(), ..kind.into() };
        assert_update_sentence(&in_words, &format!("{opening} no progress for 60s"));
    }
}

#[test]
fn decoder_inverts_the_number_of_tasks_that_stop_first() {
    for (stopped_first, sentence) in [
        (1, "update in progress; 1 task stops first: no room beside the old one"),
        (12, "update in progress; 12 tasks stop first: no room beside the old ones"),
    ] {
        assert_update_sentence(&UpdateReason { stopped_first, ..Kind::Updating.into() }, sentence);
    }
}

#[test]
fn unknown_sentence_of_an_update_stays_whole() {
    let sentence = "canaries are starting: no suitable node (a; 2 b)";

    assert_update_sentence(&UpdateReason::other(sentence), sentence);
}

#[test]
fn decoder_inverts_the_sentences_of_nodes() {
    let new_leader = r#"Node moved to "unknown" state due to leadership change in cluster"#;
    let in_partition = "heartbeat failure; nothing is replaced while so many nodes are silent";

    for (reason, sentence) in [
        (NodeReason::Unspecified, ""),
        (NodeReason::NewLeader, new_leader),
        (NodeReason::Silent, "heartbeat failure"),
        (NodeReason::SilentInPartition, in_partition),
        (NodeReason::NeverReturned, r#"heartbeat failure for node in "unknown" state"#),
        (NodeReason::Restored, "expected after the restore of a backup"),
    ] {
        let mut status = NodeStatus::default();
        status.set_reason(reason);
        assert_eq!(status.message, sentence);

        let from_peer = NodeStatus { message: status.message, ..Default::default() };
        assert_eq!(from_peer.reason(), reason);
    }
}

#[test]
fn decoder_inverts_the_sentences_of_routes() {
    let mut status = HttpRouteStatus::default();
    status.add_problem(RouteReason::no_task());
    status.add_problem(RouteReason::lost_chain("renew it".to_owned()));
    status.add_problem(RouteReason::other("its certificate is being ordered".to_owned()));

    let lost_chain = "its certificate has no intermediates, although an earlier one had them, so \
                      clients may refuse it: renew it";
    assert_eq!(
        status.problems,
        ["no task is running and healthy", lost_chain, "its certificate is being ordered"]
    );

    let from_peer = HttpRouteStatus { problems: status.problems, ..Default::default() };
    assert_eq!(from_peer.reasons(), status.recorded_reasons);
}

#[test]
fn recorded_reason_does_not_depend_on_its_sentence() {
    let mut update = UpdateStatus::new(UpdateState::Paused, Kind::PausedByUser.into(), None);
    update.message = "scrambled".to_owned();
    assert!(update.is_paused_by_user());

    let mut node = NodeStatus::default();
    node.set_reason(NodeReason::Restored);
    node.message = "scrambled".to_owned();
    assert!(node.is_awaited_after_restore());

    let mut route = HttpRouteStatus::default();
    route.add_problem(RouteReason::no_task());
    route.problems = vec!["scrambled".to_owned()];
    assert_eq!(route.reasons(), [RouteReason::no_task()]);
}

proptest! {
    #[test]
    fn sentence_of_an_update_survives_its_decoding(
        sentence in "(update in progress|update paused due to |; |[0-9]{1,25} tasks stop first: no room beside the old ones|\\PC){0,6}",
    ) {
        assert_eq!(decoder::update_reason(&sentence).to_string(), sentence);
    }
}
