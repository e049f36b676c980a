//! Tests of the drill's own decisions. They need no hosts.

use super::{
    client::listed_rows,
    finding::Finding,
    ledger::{Ledger, Rows},
    remedies::{self, Effect, Placeholders},
    steps::{Sequence, WEIGHTED_STEPS},
};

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
