//! Tests of the certificate authority: content and validity of certificates.

mod calls;
mod root_change;
mod rotation;
mod server;

use std::time::Duration;

use prost_types::Timestamp;
use protocol::wire::NodeRole;
use rand::{SeedableRng, rngs::StdRng};

use super::logic::{
    NODE_EXPIRY_DEFAULT, NODE_EXPIRY_MIN, Subject, Validity, has_expired, host_names, is_early,
    node_expiry, node_window, organizational_unit, renewal_backoff, renewal_seconds, role_of,
    root_window, valid_seconds,
};

const HOUR: i64 = 60 * 60;

fn at(seconds: i64) -> Timestamp {
    Timestamp { seconds, nanos: 0 }
}

#[test]
fn a_root_starts_five_minutes_back_and_lasts_twenty_years() {
    let Validity { not_before_seconds, not_after_seconds } = root_window(&at(1_000_020));
    assert_eq!(not_before_seconds, 1_000_020 - 300);
    assert_eq!(not_after_seconds - not_before_seconds, 630_720_000);
}

#[test]
fn windows_start_on_the_nearest_minute() {
    for (now, minute) in [(0, 0), (29, 0), (30, 60), (59, 60), (60, 60), (-1, 0), (-31, -60)] {
        assert_eq!(root_window(&at(now)).not_before_seconds, minute - 300, "{now}");
    }
}

#[test]
fn node_certificate_starts_an_hour_before_it_is_signed() {
    let window = node_window(&at(0), Duration::from_secs(24 * 3600));
    assert_eq!(window, Validity { not_before_seconds: -HOUR, not_after_seconds: 24 * HOUR });
}

#[test]
fn short_certificate_is_dated_back_by_its_validity_at_most() {
    for minutes in [30, 45, 60] {
        let seconds = minutes * 60;
        let window = node_window(&at(0), Duration::from_secs(seconds));
        let seconds = seconds.cast_signed();
        let expected = Validity { not_before_seconds: -seconds, not_after_seconds: seconds };
        assert_eq!(window, expected, "{minutes}");
    }
}

/// Otherwise its node would renew it at once, and every later one too.
#[test]
fn new_certificate_is_not_due_for_renewal() {
    let mut random = StdRng::seed_from_u64(1);
    for expiry in [NODE_EXPIRY_MIN, NODE_EXPIRY_MIN * 3, NODE_EXPIRY_DEFAULT] {
        let window = node_window(&at(0), expiry);
        let due = (0..1_000).map(|_| renewal_seconds(window, &mut random)).min();
        assert!(due >= Some(0), "{expiry:?}: {due:?}");
    }
}

#[test]
fn longest_possible_validity_does_not_overflow() {
    let window = node_window(&at(0), Duration::MAX);
    assert_eq!(window.not_after_seconds, 630_720_000);
}

#[test]
fn validity_below_half_an_hour_counts_as_unset() {
    let expiry = |seconds, nanos| node_expiry(Some(&prost_types::Duration { seconds, nanos }));
    assert_eq!(node_expiry(None), NODE_EXPIRY_DEFAULT);
    assert_eq!(expiry(0, 0), NODE_EXPIRY_DEFAULT);
    assert_eq!(expiry(-5 * HOUR, 0), NODE_EXPIRY_DEFAULT);
    assert_eq!(expiry(HOUR / 2 - 1, 999_999_999), NODE_EXPIRY_DEFAULT);
    assert_eq!(expiry(HOUR / 2, 0), Duration::from_secs(1800));
    assert_eq!(expiry(100 * HOUR, 0), Duration::from_secs(360_000));
}

#[test]
fn certificate_is_valid_in_its_last_second() {
    let window = Validity { not_before_seconds: 0, not_after_seconds: 10 };
    assert!(!has_expired(window, &at(10)));
    assert!(has_expired(window, &at(11)));
}

#[test]
fn certificate_is_invalid_before_its_window_as_after_it() {
    let window = Validity { not_before_seconds: 100, not_after_seconds: 110 };
    for (now, expected) in [(99, -1), (100, 10), (110, 0), (111, -1)] {
        assert_eq!(valid_seconds(window, &at(now)), expected, "{now}");
        assert_eq!(is_early(window, &at(now)), now < 100, "{now}");
    }
}

#[test]
fn role_matches_its_organizational_unit() {
    for role in [NodeRole::Worker, NodeRole::Manager] {
        assert_eq!(role_of(organizational_unit(role)), Some(role));
    }
    assert_eq!(role_of("swarm-ca"), None);
}

#[test]
fn only_managers_have_the_name_of_the_authority() {
    let subject = |role| Subject { node_id: "n1".into(), role, cluster_id: "c1".into() };
    assert_eq!(host_names(&subject(NodeRole::Worker)), ["swarm-worker", "n1"]);
    let manager = subject(NodeRole::Manager);
    assert_eq!(host_names(&manager), ["swarm-manager", "n1", "swarm-ca"]);
}

#[test]
fn a_renewal_is_due_in_the_second_half_but_not_in_the_last_fifth() {
    let mut random = StdRng::seed_from_u64(1);
    let span = 90 * 24 * HOUR;
    let window = Validity { not_before_seconds: 600, not_after_seconds: 600 + span };
    let due: Vec<_> = (0..10_000).map(|_| renewal_seconds(window, &mut random) - 600).collect();
    let (first, last) = (due.iter().min(), due.iter().max());
    assert!(due.iter().all(|due| due % 60 == 0), "whole minutes");
    assert!(first.is_some_and(|first| (span / 2..span * 51 / 100).contains(first)), "{first:?}");
    assert!(last.is_some_and(|last| (span * 79 / 100..span * 4 / 5).contains(last)), "{last:?}");
    let moment = Validity { not_before_seconds: 600, not_after_seconds: 630 };
    assert_eq!(renewal_seconds(moment, &mut random), 600);
    let backwards = Validity { not_before_seconds: i64::MAX, not_after_seconds: i64::MIN };
    renewal_seconds(backwards, &mut random);
}

#[test]
fn renewals_that_fail_wait_longer_and_never_more_than_an_hour() {
    let mut random = StdRng::seed_from_u64(1);
    for (failures, left_seconds, is_awaited, bound) in [
        (0, i64::MAX, false, 10),
        (1, i64::MAX, false, 10),
        (2, i64::MAX, false, 15),
        (3, i64::MAX, false, 25),
        (10, i64::MAX, false, 2565),
        (11, i64::MAX, false, 3600),
        (99, i64::MAX, false, 3600),
        // Not longer than the certificate is valid, and at most 20 seconds after that.
        (99, 700, false, 700),
        (99, 59, false, 59),
        (99, 19, false, 20),
        (99, i64::MIN, false, 20),
        (2, i64::MIN, false, 15),
        // The node has another role now.
        (2, i64::MAX, true, 15),
        (99, i64::MAX, true, 20),
        (99, i64::MIN, true, 20),
    ] {
        let bound = Duration::from_secs(bound);
        let mut pause = || renewal_backoff(failures, left_seconds, is_awaited, &mut random);
        let most = (0..1_000).map(|_| pause()).max();
        let most = most.expect("a thousand");
        assert!(most < bound && most > bound * 9 / 10, "{failures}: {most:?} of {bound:?}");
    }
}
