//! When messages are sent.

use protocol::{state::NOTIFICATIONS_KEY, swarm::NotificationLedger};

use super::*;

const HOUR: u64 = 60 * 60;

fn ledger(rig: &Rig) -> NotificationLedger {
    rig.dependencies.store.view().state(NOTIFICATIONS_KEY).unwrap()
}

#[test]
fn outage_brings_one_message_and_its_end_another() {
    run(async |rig| {
        let messages = rig.show(&[dead("a")], 70).await;
        assert_one_with(&messages, "Problem: node `a`: ill");
        assert_one_with(&messages, "Cause: `its reason`\nWhat to do: its remedy");
        assert_quiet(&rig.show(&[dead("a")], HOUR).await);

        assert_one_with(&rig.show(&[], 50).await, "Resolved: node `a`");
        assert_quiet(&rig.show(&[], HOUR).await);
    });
}

#[test]
fn quiet_day_with_advice_brings_no_message_and_no_write() {
    run(async |rig| {
        let index = rig.dependencies.store.view().index();

        let advice = of_node("a", Cause::TwoManagers, Severity::Advice);
        assert_quiet(&rig.show(&[advice], 24 * HOUR).await);

        assert_eq!(rig.dependencies.store.view().index(), index);
    });
}

#[test]
fn rare_blips_bring_no_message() {
    run(async |rig| {
        for _ in 0..10 {
            assert_quiet(&rig.show(&[dead("a")], 35).await);
            assert_quiet(&rig.show(&[], 30).await);
            assert_quiet(&rig.show(&[dead("a")], 35).await);
            assert_quiet(&rig.show(&[], HOUR).await);
        }
    });
}

/// Lets a problem come and go twenty times, and returns the messages.
async fn cycle(rig: &Rig, present_seconds: u64, absent_seconds: u64) -> Vec<String> {
    let mut messages = Vec::new();
    for _ in 0..20 {
        messages.extend(rig.show(&[dead("a")], present_seconds).await);
        messages.extend(rig.show(&[], absent_seconds).await);
    }
    messages
}

#[test]
fn blips_that_keep_recurring_are_one_problem() {
    run(async |rig| {
        assert_one_with(&cycle(rig, 36, 26).await, "Problem");
        assert_one_with(&rig.show(&[], HOUR).await, "Resolved");
    });
}

#[test]
fn problem_that_has_returned_once_stays_open_through_a_slow_cycle() {
    run(async |rig| {
        let messages = cycle(rig, 120, 300).await;

        let is_problem = Vec::from_iter(messages.iter().map(|text| text.contains("Problem")));
        assert_eq!(is_problem, [true, false, true], "{messages:?}");
        assert_one_with(&rig.show(&[], HOUR).await, "Resolved");
    });
}

#[test]
fn rare_blips_after_an_outage_bring_no_message() {
    run(async |rig| {
        rig.show(&[dead("a")], HOUR).await;
        rig.show(&[], 120).await;

        assert_quiet(&cycle(rig, 10, 1200).await);
    });
}

#[test]
fn chat_is_left_alone_for_as_long_as_it_asks() {
    run(async |rig| {
        rig.chat.is_down.store(true, Ordering::Relaxed);
        rig.chat.retry_after.send_replace(Duration::from_secs(600));

        rig.show(&[dead("a")], 600).await;

        assert_eq!(*rig.chat.calls.borrow(), 1);
    });
}

#[test]
fn problem_that_flickers_is_announced_once() {
    run(async |rig| {
        let mut messages = Vec::new();
        for _ in 0..100 {
            messages.extend(rig.show(&[dead("a")], 10).await);
            messages.extend(rig.show(&[], 10).await);
        }

        assert_one_with(&messages, "Problem");
    });
}

#[test]
fn problem_is_announced_again_only_if_it_gets_worse() {
    run(async |rig| {
        let low = [of_node("a", Cause::EngineDisk, Severity::Warning)];
        let full = [of_node("a", Cause::EngineDisk, Severity::Bad)];

        assert_one_with(&rig.show(&low, HOUR).await, "Problem");
        assert_one_with(&rig.show(&full, HOUR).await, "Problem");
        assert_quiet(&rig.show(&low, 120).await);
        assert_quiet(&rig.show(&full, HOUR).await);
    });
}

#[test]
fn problem_of_a_node_does_not_end_because_the_node_dies() {
    run(async |rig| {
        let low = [of_node("a", Cause::EngineDisk, Severity::Warning)];
        rig.show(&low, HOUR).await;

        let messages = rig.show(&[dead("a")], HOUR).await;

        assert_one_with(&messages, "Problem");
        assert!(!messages[0].contains("Resolved"), "{messages:?}");
    });
}

#[test]
fn election_at_any_moment_neither_loses_nor_doubles_a_message() {
    for seconds_before in (1..90).step_by(4) {
        run(async |rig| {
            for (problems, text) in [(&[dead("a")][..], "Problem"), (&[], "Resolved")] {
                let mut messages = rig.show(problems, seconds_before).await;
                rig.elect().await;
                messages.extend(rig.show(problems, HOUR / 4).await);

                assert_one_with(&messages, text);
            }
        });
    }
}

#[test]
fn outage_while_the_chat_is_down_is_reported_afterwards() {
    run(async |rig| {
        rig.chat.is_down.store(true, Ordering::Relaxed);
        rig.show(&[dead("a")], HOUR).await;
        assert_eq!(ledger(rig).message_error, "it answers 500");
        assert!(*rig.chat.calls.borrow() < 40, "the retries slow down");

        rig.elect().await;
        rig.show(&[], HOUR).await;
        rig.chat.is_down.store(false, Ordering::Relaxed);
        let messages = rig.show(&[], HOUR).await;

        assert_one_with(&messages, "Problem: node `a`");
        assert_one_with(&messages, "Resolved: node `a`");
        assert_eq!(ledger(rig).message_error, "");
    });
}

#[test]
fn new_url_is_told_of_the_present_problems() {
    run(async |rig| {
        rig.show(&[dead("a")], HOUR).await;

        rig.set_url("first").await;
        assert_quiet(&rig.show(&[dead("a")], HOUR).await);

        rig.set_url("second").await;
        assert_one_with(&rig.show(&[dead("a")], HOUR).await, "Problem");
    });
}

#[test]
fn only_a_leader_sends_heartbeats_and_messages() {
    run(async |rig| {
        rig.set(SetNotificationsRequest { url: None, heartbeat_url: Some("url".into()) }).await;
        rig.show(&[], 590).await;
        assert_eq!(*rig.chat.heartbeats.borrow(), 10);

        rig.dependencies.group.set_for_test(1, None, Vec::new());
        assert_quiet(&rig.show(&[dead("a")], HOUR).await);
        assert_eq!(*rig.chat.heartbeats.borrow(), 10);
    });
}

#[test]
fn lasting_warning_does_not_swallow_a_second_outage() {
    run(async |rig| {
        let rolled_back = [of_service("web", Cause::ServiceHealth, Severity::Warning)];
        let down = [of_service("web", Cause::ServiceHealth, Severity::Bad)];
        rig.show(&down, HOUR).await;

        assert_one_with(&rig.show(&rolled_back, HOUR).await, "Improved, but not resolved");
        assert_one_with(&rig.show(&down, HOUR).await, "Problem");
    });
}

#[test]
fn failing_requests_do_not_end_because_their_service_goes_down() {
    run(async |rig| {
        rig.show(&[of_service("web", Cause::HttpErrors, Severity::Bad)], HOUR).await;

        let messages =
            rig.show(&[of_service("web", Cause::ServiceHealth, Severity::Bad)], HOUR).await;

        assert_one_with(&messages, "Problem");
        assert!(!messages[0].contains("Resolved"), "{messages:?}");
    });
}

#[test]
fn broken_site_with_one_request_a_minute_is_announced_once() {
    run(async |rig| {
        let mut messages = Vec::new();
        for _ in 0..30 {
            messages
                .extend(rig.show(&[of_service("web", Cause::HttpErrors, Severity::Bad)], 30).await);
            messages.extend(rig.show(&[], 30).await);
        }

        assert_one_with(&messages, "Problem");
    });
}

#[test]
fn failed_command_of_a_user_brings_no_message() {
    run(async |rig| {
        assert_quiet(&rig.show(&[of_service("run", Cause::FailedRun, Severity::Bad)], HOUR).await);
    });
}

/// Returns the outage of the node `a`, which has taken these services down.
fn dead_with(services: &[&str]) -> Problem {
    let mut outage = dead("a");
    for name in services {
        problems::add_effect(&mut outage, of_service(name, Cause::ServiceHealth, Severity::Bad));
    }
    outage
}

#[test]
fn late_effects_and_a_slow_recovery_belong_to_the_same_outage() {
    run(async |rig| {
        assert_one_with(&rig.show(&[dead_with(&["db"])], 120).await, "Problem");
        assert_quiet(&rig.show(&[dead_with(&["db", "web"])], HOUR).await);

        assert_quiet(&rig.show(&[of_service("web", Cause::HttpErrors, Severity::Bad)], 200).await);
        assert_one_with(&rig.show(&[], HOUR).await, "Resolved: node `a`");
    });
}

#[test]
fn service_that_does_not_recover_with_its_node_gets_its_own_message() {
    run(async |rig| {
        rig.show(&[dead_with(&["db"])], HOUR).await;

        let messages =
            rig.show(&[of_service("db", Cause::ServiceHealth, Severity::Bad)], HOUR).await;

        assert!(messages[0].contains("Problem: service `db`"), "{messages:?}");
        assert!(messages.concat().contains("Resolved: node `a`"), "{messages:?}");
    });
}

#[test]
fn old_outage_does_not_swallow_a_new_effect() {
    run(async |rig| {
        rig.show(&[dead_with(&["cache"])], HOUR).await;

        assert_one_with(&rig.show(&[dead_with(&["cache", "web"])], HOUR).await, "web (ill)");
    });
}

#[test]
fn heartbeats_end_while_the_chat_takes_no_messages() {
    run(async |rig| {
        rig.set(SetNotificationsRequest { url: None, heartbeat_url: Some("url".into()) }).await;
        rig.chat.is_down.store(true, Ordering::Relaxed);
        rig.show(&[dead("a")], HOUR).await;
        assert!(*rig.chat.heartbeats.borrow() <= 12);

        rig.chat.is_down.store(false, Ordering::Relaxed);
        rig.show(&[dead("a")], HOUR).await;
        assert!(*rig.chat.heartbeats.borrow() > 60);
    });
}

#[test]
fn heartbeats_end_while_the_problems_cannot_be_listed() {
    run(async |rig| {
        rig.set(SetNotificationsRequest { url: None, heartbeat_url: Some("url".into()) }).await;
        rig.problems.send_replace(None);
        sleep(Duration::from_secs(HOUR)).await;
        assert!(*rig.chat.heartbeats.borrow() <= 12);

        rig.show(&[], HOUR).await;
        assert!(*rig.chat.heartbeats.borrow() > 60);
    });
}
