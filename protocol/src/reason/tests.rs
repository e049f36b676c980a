//! The sentences in the statuses of tasks, and the reasons that they stand for.

use super::{PlacementFilter, Sentence, StatusReason, describe_exit, describe_taken_name};
use crate::{
    objects,
    swarm::{ContainerRestarts, container_restarts::Phase},
    wire::{ContainerStatus, TaskStatus, task_status::RuntimeStatus},
};

/// Returns a sentence of a reason, and the text that earlier releases have for it.
fn example(reason: StatusReason) -> (Sentence, &'static str) {
    let (detail, text) = match reason {
        StatusReason::Other => ("started", "started"),
        StatusReason::Pulled => ("", "image pulled"),
        StatusReason::Evicted => ("", "task rejected by constraint enforcer"),
        StatusReason::DiskFailed => ("", "task rejected because its node cannot write to its disk"),
        StatusReason::Stalled => ("preparing", "stalled: preparing"),
        StatusReason::Abandoned => ("", "no progress, trying another node"),
        StatusReason::DataLeft => ("volume v on a", "data stayed behind: volume v on a"),
        StatusReason::DataAwaited => ("it is old", "waiting for its data: it is old"),
        StatusReason::Waiting => ("db", "waiting for db"),
        StatusReason::NoAddress => {
            let text = "could not find an available IP in network n: 6 of 6";
            return (Sentence::no_address("n", "6 of 6"), text);
        }
        StatusReason::Unplaced => ("", "no suitable node"),
        StatusReason::NoVolume => ("v", "cannot find volume to satisfy mount with source v"),
        StatusReason::ProgramExit => ("(1)", "task: non-zero exit (1)"),
        StatusReason::OutOfMemory => {
            ("(137): out of memory", "task: non-zero exit (137): out of memory")
        }
        StatusReason::BetweenStarts => ("3), exit 1", "Restarting (3), exit 1"),
        StatusReason::Restarted => ("3), not ready yet", "Restarted (3), not ready yet"),
        StatusReason::DeadContainer => ("", "the container has ended, waiting for its exit code"),
        StatusReason::HealthCheck => ("no peer", "not healthy yet: no peer"),
        StatusReason::NoListener => ("80", "waiting for the container to listen on port 80"),
        StatusReason::WrongTarget => ("why", "the route does not reach the container: why"),
        StatusReason::PreStopFailed => ("[0] has failed", "pre_stop[0] has failed"),
    };
    (Sentence::new(reason, detail), text)
}

#[test]
fn every_reason_has_its_released_text_and_is_decoded_from_it() {
    for reason in (0..).map_while(|number: i32| StatusReason::try_from(number).ok()) {
        let (sentence, text) = example(reason);

        assert_eq!(sentence.as_str(), text);
        assert_eq!(sentence.reason(), reason);
        assert_eq!(Sentence::from(text).typed(), sentence.typed(), "{text}");
    }
}

#[test]
fn every_filter_is_decoded_from_its_phrase() {
    for filter in (0..).map_while(|number: i32| PlacementFilter::try_from(number).ok()) {
        for reason in [StatusReason::Unplaced, StatusReason::Other] {
            let detail = format!("{} on 2 nodes", filter.phrase());
            let sentence = Sentence::with_filters(reason, detail, &[filter]);

            assert!(sentence.names_filter(filter));
            assert_eq!(Sentence::from(sentence.as_str()).typed(), sentence.typed(), "{sentence}");
        }
    }
}

#[test]
fn exit_has_its_cause_after_a_colon() {
    assert_eq!(describe_exit(1, None), "task: non-zero exit (1)");
    assert_eq!(describe_exit(1, Some("why")), "task: non-zero exit (1): why");
}

#[test]
fn recorded_reason_holds_whatever_the_text_says() {
    let mut status = TaskStatus::default();
    status.set_error(Sentence::new(StatusReason::DataAwaited, "it is old"));
    status.err = "no suitable node".to_owned();

    let stored = objects::TaskStatus::from(status.clone());

    assert_eq!(status.error_reason(), StatusReason::DataAwaited);
    assert_eq!(stored.err.reason(), StatusReason::DataAwaited);
    assert_eq!(TaskStatus::from(&stored), status);
}

#[test]
fn status_without_a_reason_gets_that_of_its_text() {
    let status = TaskStatus { message: "image pulled".to_owned(), ..Default::default() };

    assert_eq!(status.message_reason(), StatusReason::Pulled);
    assert!(objects::TaskStatus::from(status).message.is(StatusReason::Pulled));
}

#[test]
fn new_text_replaces_the_earlier_reason() {
    let mut status = TaskStatus::default();
    status.set_error(Sentence::of(StatusReason::DeadContainer));

    status.set_error("something else");

    assert_eq!(status.error_reason(), StatusReason::Other);
}

#[test]
fn end_of_a_stall_restores_the_message() {
    let mut waiting = TaskStatus::default();
    waiting.set_message(Sentence::new(StatusReason::Waiting, "db"));
    let mut status = waiting.clone();

    status.set_stalled(true);
    assert_eq!(status.message, "stalled: waiting for db");

    status.set_stalled(false);
    assert_eq!(status, waiting);
}

#[test]
fn removal_of_a_restart_summary_restores_the_error() {
    let restarts =
        ContainerRestarts { phase: Phase::Started.into(), count: 2, ..Default::default() };
    let container = ContainerStatus { restarts: Some(restarts.into()), ..Default::default() };
    let runtime_status = Some(RuntimeStatus::Container(container));
    let mut status = TaskStatus { runtime_status, ..Default::default() };
    status.set_error(Sentence::new(StatusReason::HealthCheck, "no peer"));

    let mut reported = status.clone().with_restart_summary();
    assert_eq!(reported.err, "Restarted (2), not ready yet; not healthy yet: no peer");

    reported.remove_restart_summary();
    assert_eq!(reported, status);
}

#[test]
fn taken_name_is_recorded_beside_another_reason() {
    let obstacle = Sentence::new(StatusReason::NoListener, 80);
    let mut status = TaskStatus::default();
    status.set_error(format!("{obstacle}; {}", describe_taken_name("web")));
    status.err.clear();

    assert!(status.error_sentence().names_taken_name());
    assert_eq!(status.error_reason(), StatusReason::NoListener);
    assert!(!obstacle.names_taken_name());
}
