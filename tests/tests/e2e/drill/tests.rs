//! Tests of the drill's own decisions. They need no hosts.

use std::time::{Duration, Instant};

use super::{
    client::listed_rows,
    finding::Finding,
    ledger::{Ledger, Rows},
    outage::Outage,
    remedies::{self, Effect, Placeholders},
    reports,
    steps::{Sequence, WEIGHTED_STEPS},
};
use crate::daemon::now;

fn ledger_with_rows_1_and_2() -> Ledger {
    let mut ledger = Ledger::default();
    ledger.record(1, &Rows::from([1])).expect("it is complete");
    ledger.record(2, &Rows::from([1, 2])).expect("it is complete");
    ledger
}

#[test]
fn answer_without_an_acknowledged_row_is_a_finding() {
    let outcome = ledger_with_rows_1_and_2().record(3, &Rows::from([1, 3]));

    assert_eq!(outcome, Err(Finding::MissingRows { missing: 1, acknowledged: 3 }));
}

#[test]
fn unacknowledged_row_may_appear_and_disappear() {
    let mut ledger = ledger_with_rows_1_and_2();

    assert_eq!(ledger.record(4, &Rows::from([1, 2, 3, 4])), Ok(()));
    assert_eq!(ledger.record(5, &Rows::from([1, 2, 4, 5])), Ok(()));
}

#[test]
fn reported_loss_is_not_excused_while_a_complete_copy_remains() {
    let mut ledger = ledger_with_rows_1_and_2();

    let complete = [Rows::from([1, 2])];
    ledger.record_destruction(&complete, &complete);
    ledger.accept_reported_loss(&Rows::new());

    assert_eq!(ledger.acknowledged(), &Rows::from([1, 2]));
}

#[test]
fn reported_loss_is_not_excused_if_the_cluster_has_deleted_the_data() {
    let mut ledger = ledger_with_rows_1_and_2();

    ledger.record_destruction(&[Rows::from([1])], &[]);
    ledger.accept_reported_loss(&Rows::new());

    assert_eq!(ledger.acknowledged(), &Rows::from([1, 2]));
}

#[test]
fn loss_is_not_excused_until_a_command_reports_it() {
    let mut ledger = ledger_with_rows_1_and_2();

    ledger.record_destruction(&[Rows::from([1, 2])], &[]);

    assert!(ledger.record(3, &Rows::from([3])).is_err());
}

#[test]
fn excused_loss_still_requires_the_rows_of_the_backup() {
    let mut ledger = ledger_with_rows_1_and_2();

    ledger.record_destruction(&[Rows::from([1, 2])], &[Rows::from([2])]);
    ledger.accept_reported_loss(&Rows::from([1]));

    assert_eq!(ledger.acknowledged(), &Rows::from([1]));
}

#[test]
fn only_a_whole_list_of_rows_is_an_answer() {
    assert_eq!(listed_rows("COMMIT\nrows=1,23;C\n"), Some(Rows::from([1, 23])));
    assert_eq!(listed_rows("COMMIT\nrows=1,2"), None);
    assert_eq!(listed_rows("HTTP/1.0 503 Service Unavailable"), None);
}

#[test]
fn first_remedy_is_the_first_command_that_changes_something() {
    let text = "see `swarmctl volume ls`, then run `swarmctl volume move data --to NODE` \
                or `swarmctl volume release data`";
    let placeholders = Placeholders { free_node: Some("h2".into()), ..Placeholders::default() };

    let remedy = remedies::first(text, &placeholders).unwrap();

    assert_eq!(remedy.line, "swarmctl volume move data --to h2");
    assert_eq!(remedy.effect, Effect::KeepsData);
}

#[test]
fn remedy_that_needs_a_backup_is_skipped_without_one() {
    let text = "run `swarmctl volume restore FILE` or `swarmctl volume release data`";

    let remedy = remedies::first(text, &Placeholders::default()).unwrap();

    assert_eq!(remedy.line, "swarmctl volume release data");
}

#[test]
fn printed_sequence_replays_the_steps_of_its_seed() {
    for seed in 0..100 {
        let printed = Sequence::draw(seed).to_string();

        assert_eq!(printed.parse::<Sequence>(), Ok(Sequence::draw(seed)));
    }
}

#[test]
fn every_step_is_drawn() {
    let drawn = Vec::from_iter((0..100).flat_map(|seed| Sequence::draw(seed).steps));

    for (step, _) in WEIGHTED_STEPS {
        assert!(drawn.contains(step), "{step}");
    }
}

#[test]
fn wrong_sequence_is_refused_with_the_reason() {
    for (text, reason) in [
        ("Dump", "begin the steps with"),
        ("Named Jump", "unknown step Jump"),
        ("Named LoseAll", "needs an earlier Backup"),
        ("Image Up(Rename)", "needs a Named or External volume"),
    ] {
        let error = text.parse::<Sequence>().unwrap_err();

        assert!(error.contains(reason), "{error}");
    }
}

/// Returns an outage of 30 seconds in which one of three requests has failed, and the time of its last failure.
fn partial_outage(unplugged_host: Option<usize>) -> (Outage, Instant) {
    let mut outage = Outage::new(unplugged_host);
    let mut time = now();
    for _ in 0..=30 {
        time += Duration::from_secs(1);
        outage.record_answer();
        outage.record_answer();
        outage.record_failure(2, time..time);
    }
    (outage, time)
}

#[test]
fn failure_of_every_third_request_is_an_outage() {
    let (outage, _) = partial_outage(None);

    assert!(outage.is_long());
}

#[test]
fn requests_to_a_disconnected_host_are_no_outage() {
    let (outage, _) = partial_outage(Some(2));

    assert!(!outage.is_long());
}

#[test]
fn missing_report_counts_only_if_requests_go_on_failing() {
    let (mut outage, time) = partial_outage(None);

    outage.record_missing_report(time);
    assert!(!outage.is_unreported());

    let later = time + Duration::from_secs(10);
    outage.record_failure(0, later..later);
    assert!(outage.is_unreported());
}

#[test]
fn outage_without_any_report_is_a_finding_after_30_seconds() {
    let mut outage = Outage::default();
    let begun = now();
    for second in 1..=30 {
        let ended = begun + Duration::from_secs(second);
        outage.record_failure(0, ended - Duration::from_secs(1)..ended);
        if second % 4 == 0 && outage.needs_look() {
            outage.record_missing_report(ended);
        }

        assert_eq!(outage.is_unreported(), second == 30, "after {second} s");
    }
}

#[test]
fn longest_outage_is_remembered_after_its_end() {
    let (mut outage, time) = partial_outage(None);

    for _ in 0..10 {
        outage.record_answer();
    }
    outage.record_failure(0, time..time);

    assert!(!outage.is_long());
    assert_eq!(outage.longest(), Duration::from_secs(30));
}

#[test]
fn explanation_with_all_tasks_running_shows_no_problem() {
    assert!(!reports::shows_problem("Name    : web\nRunning : 3 of 3\n"));
    assert!(reports::shows_problem("Name    : web\nRunning : 2 of 3\n"));
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs promtool: --features tests/engine")]
fn alert_is_active_as_soon_as_its_condition_holds() {
    let leader = "swarm_node_manager 1\nswarm_manager_leader 1\nswarm_raft_term 2\n";
    let healthy = [leader.to_owned()];
    let with_lost_node = [format!("{leader}swarm_node_ready{{node=\"h1\"}} 0\n")];

    assert_eq!(reports::active_alerts(&healthy, &healthy).len(), 0);
    assert!(reports::active_alerts(&healthy, &with_lost_node).contains("SwarmNodeDown"));
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs promtool: --features tests/engine")]
fn only_new_failures_of_requests_activate_their_alert() {
    let pages = |errors: u32, requests: u32| {
        [format!("swarm_http_errors_total {errors}\nswarm_http_requests_total {requests}\n")]
    };
    let earlier = pages(50, 100);

    assert!(!reports::active_alerts(&earlier, &pages(50, 110)).contains("SwarmHttpErrors"));
    assert!(reports::active_alerts(&earlier, &pages(53, 110)).contains("SwarmHttpErrors"));
}

#[test]
fn only_lines_about_a_present_fault_show_a_problem() {
    for (line, is_problem) in [
        ("Running  : 2 of 1", false),
        ("  Reason : update paused: resume it, or update the service again", false),
        ("Warning: its data in volume data stayed behind on h1", false),
        ("Reason   : lost: node h1 is down, so the state is only its last report", true),
        ("Warning: node h1 is down: clients that connect to that node may fail", true),
    ] {
        assert_eq!(reports::shows_problem(line), is_problem, "{line}");
    }
}
