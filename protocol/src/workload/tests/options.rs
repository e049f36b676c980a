//! Which texts the settings accept, and what they decode to.

use std::time::Duration;

use proptest::prelude::*;

use super::spec_with;
use crate::workload::{AUTOSCALE, CANARY, Canary, GROUPS, OptionGroup, SCHEDULE};

/// Sets a setting from `text`, and returns it as users are shown it.
fn shown(group: &OptionGroup, text: &str) -> String {
    group.text(&spec_with(group, text).unwrap()).unwrap()
}

#[track_caller]
fn assert_refused(group: &OptionGroup, text: &str, error_start: &str) {
    let error = spec_with(group, text).unwrap_err();
    assert!(error.starts_with(error_start), "{text}: {error}");
}

fn canary_rules(text: &str) -> Canary {
    spec_with(&CANARY, text).unwrap().canary_rules().unwrap()
}

#[test]
fn main_value_alone_is_shown_as_written() {
    for cron in ["*/5 * * * * *", "0 0 29 2 *"] {
        assert_eq!(shown(&SCHEDULE, cron), cron);
    }
}

#[test]
fn mapping_is_shown_with_quoted_values() {
    assert_eq!(shown(&CANARY, "{tasks: 100%, traffic: 0}"), r#"{tasks: "100%", traffic: "0"}"#);
    assert_eq!(
        shown(&AUTOSCALE, "{replicas: 0-1, memory: 1.5GiB}"),
        r#"{replicas: "0-1", memory: "1.5GiB"}"#
    );
}

#[test]
fn option_with_the_value_none_is_left_out() {
    let text = "timezone: Asia/Tokyo\ncron: '@daily'\ntimeout: none";
    assert_eq!(shown(&SCHEDULE, text), r#"{cron: "@daily", timezone: "Asia/Tokyo"}"#);
}

#[test]
fn unsupported_or_never_due_cron_expression_is_refused() {
    // February 30, a step of zero, a name without a time, and a field for the year.
    for cron in ["0 0 30 2 *", "*/0 * * * *", "@reboot", "0 0 0 * * * 2020"] {
        assert_refused(&SCHEDULE, cron, "needs a cron expression");
    }
}

#[test]
fn mapping_without_the_main_option_is_refused() {
    assert_refused(&SCHEDULE, "{paused: true}", "needs a cron expression");
}

#[test]
fn mapping_with_a_repeated_key_or_a_nested_value_is_refused() {
    assert_refused(&CANARY, "{tasks: 1, tasks: 2}", "must be a value");
    assert_refused(&CANARY, "{tasks: [1]}", "must be a value");
}

#[test]
fn unknown_key_is_refused_even_with_the_value_none() {
    assert_refused(&CANARY, "{tasks: 1, promot: none}", "has an unknown key");
}

#[test]
fn error_names_the_option_whose_value_is_invalid() {
    assert_refused(&SCHEDULE, "{cron: '@daily', timezone: Mars}", "needs a timezone");
    // A fraction needs its percent sign.
    assert_refused(&CANARY, "{tasks: 1, errors: 0.05}", "needs errors");
    assert_refused(&CANARY, "0", "needs tasks");
    assert_refused(&AUTOSCALE, "3-2", "needs replicas");
    assert_refused(&AUTOSCALE, "{replicas: 0-1, cpu: NaN}", "needs cpu");
    // Without a unit, these are bytes, and below the minimum of 1M.
    assert_refused(&AUTOSCALE, "{replicas: 0-1, memory: 512}", "needs memory");
}

#[test]
fn units_of_memory_are_powers_of_1024_in_every_spelling() {
    for memory in ["2M", "2mb", "2Mi", "2MiB", "2048k", "2097152", "2097152B"] {
        let spec = spec_with(&AUTOSCALE, &format!("{{replicas: 1-2, memory: {memory}}}")).unwrap();
        assert_eq!(spec.autoscale_rules().unwrap().memory, Some(2_097_152.0), "{memory}");
    }
}

#[test]
fn canaries_are_promoted_after_a_minute_unless_the_setting_differs() {
    assert_eq!(canary_rules("1").promote, Some(Duration::from_secs(60)));
    assert_eq!(canary_rules("{tasks: 1, promote: 5s}").promote, Some(Duration::from_secs(5)));
    assert_eq!(canary_rules("{tasks: 1, promote: manual}").promote, None);
}

#[test]
fn canaries_need_a_route_only_for_a_share_of_traffic_or_an_error_margin() {
    assert!(canary_rules("{tasks: 1, traffic: 5%}").needs_http_route());
    assert!(canary_rules("{tasks: 1, errors: 1%}").needs_http_route());

    assert!(!canary_rules("1").needs_http_route());
    assert!(!canary_rules("{tasks: 1, traffic: 0}").needs_http_route());
}

/// Generates texts that are close enough to valid settings for some to be accepted.
fn setting_text() -> impl Strategy<Value = String> {
    let like_cron = r"([-0-9*/,LW#?+]{1,3} |\* |[1-7] ){5,6}";
    let like_mapping = r#"\{((tasks|replicas|cpu|memory|errors): [-0-9%.M'"&*\[]{1,3}, ){1,3}\}"#;
    let printable = r"\PC{0,12}";
    prop_oneof![like_cron, like_mapping, printable]
}

proptest! {
    #[test]
    fn accepted_options_are_unchanged_by_showing_and_parsing(text in setting_text()) {
        for group in GROUPS {
            let Ok(spec) = spec_with(group, &text) else { continue };
            let Some(shown) = group.text(&spec) else { continue };

            prop_assert_eq!(spec_with(group, &shown), Ok(spec));
        }
    }
}
