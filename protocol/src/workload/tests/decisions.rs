//! How decisions are named and kept.

use crate::{
    objects::Service,
    wire,
    workload::{DecisionEvent, KEPT_MAX},
};

/// A service for which these events were recorded, in this order.
fn service_after(events: &[DecisionEvent]) -> Service {
    let mut service = Service::from(wire::Service::default());
    for event in events {
        service.record_decision(1, *event, String::new());
    }
    service
}

/// Existing clusters have stored these names, and users filter events by them, so none may change.
#[test]
fn released_names_decode_and_encode_unchanged() {
    for name in [
        "run-started",
        "run-succeeded",
        "run-failed",
        "run-skipped",
        "run-missed",
        "schedule-reset",
        "canary-started",
        "canary-waiting",
        "canary-switched",
        "canary-switched-back",
        "canary-promoted",
        "canary-withdrawn",
        "canary-failed",
        "autoscaled",
        "autoscale-limited",
    ] {
        assert_eq!(DecisionEvent::from_name(name).map(DecisionEvent::name), Some(name));
    }
}

#[test]
fn unknown_name_decodes_to_no_event() {
    assert_eq!(DecisionEvent::from_name("run-postponed"), None);
}

#[test]
fn service_keeps_only_its_newest_decisions() {
    let service = service_after(&[DecisionEvent::Autoscaled; KEPT_MAX + 1]);
    let decisions = &service.workload().unwrap().decisions;

    assert_eq!(decisions.len(), KEPT_MAX);
    // Decisions are numbered from 1, and the newest comes first.
    assert_eq!(decisions[0].number, KEPT_MAX as u64 + 1);
}

/// Decisions and the stable spec share the field `Service.stable`, so each of these setters could lose the
/// decisions.
#[test]
fn decisions_outlast_changes_of_the_stable_spec() {
    let mut service = service_after(&[DecisionEvent::RunStarted]);
    let before = service.workload().cloned();

    service.set_stable(1, Some(wire::ServiceSpec::default()));
    service.mark_current_stable();
    service.forget_stable();

    assert_eq!(service.workload(), before.as_ref());
}

#[test]
fn clients_get_the_decisions_without_the_stable_spec() {
    let service = service_after(&[DecisionEvent::RunStarted]);
    let message = service.to_wire_without_history();

    assert_eq!(message.stable, None);
    assert_eq!(Service::from(message).workload(), service.workload());
}
