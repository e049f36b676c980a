//! Sequences that the default search is too short to meet.

use super::{
    checkout::Origin,
    files::{RowStorage, ShopFile},
    play,
    steps::{PlannedStep, Sequence, Step},
};

const UP: Step = Step::Up { from: Origin::Manager, with_tool: false };

/// Deploys a project on the manager, and takes the steps without a power cut.
fn assert_keeps_data(rows: RowStorage, steps: &[Step]) {
    let file = ShopFile { rows, has_log_folder: false, has_sidecar: false, web_version: 0 };
    let steps = steps.iter().map(|step| PlannedStep { step: *step, power_cut: None }).collect();

    assert_eq!(play(&Sequence { file, first_origin: Origin::Manager, steps }), Ok(()));
}

#[test]
fn restore_fills_the_present_target_of_a_link() {
    assert_keeps_data(RowStorage::Link, &[Step::Backup, UP, Step::RepointLink, Step::Restore]);
}

#[test]
fn data_follows_a_link_that_changes_after_a_restore() {
    assert_keeps_data(RowStorage::Link, &[UP, Step::Backup, Step::Restore, Step::RepointLink]);
}

#[test]
fn rollback_lets_a_reader_follow_data_that_has_moved_away_again() {
    let steps = [
        Step::AddSidecar,
        UP,
        Step::BuildImage,
        UP,
        Step::MoveAway,
        Step::MoveBack,
        Step::MoveAway,
        Step::Rollback,
    ];

    assert_keeps_data(RowStorage::Folder, &steps);
}

#[test]
fn rollback_brings_a_reader_to_data_that_has_returned_without_it() {
    let steps =
        [Step::AddSidecar, UP, Step::MoveAway, Step::Rollback, Step::MoveBack, Step::Rollback];

    assert_keeps_data(RowStorage::Folder, &steps);
}
