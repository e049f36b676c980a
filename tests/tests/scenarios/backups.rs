//! Backups and restores under random faults. A seed ends with a take-over, or if it is a multiple of three, with a rehearsal.

use std::collections::BTreeSet;

use tests::backups::{self, Sighting};

#[test]
fn one_run_with_faults_keeps_its_backups() {
    assert!(backups::run(4).contains(&Sighting::TakenOver));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn rehearsal_never_writes_a_backup() {
    assert!(backups::run(3).contains(&Sighting::Rehearsed));
}

#[test]
#[ignore = "long: --include-ignored"]
fn backups_hold_under_random_faults() {
    let mut sightings = BTreeSet::new();
    for seed in 5..=20 {
        println!("seed {seed}");
        sightings.extend(backups::run(seed));
    }

    let expected = [
        Sighting::SnapshotDeleted,
        Sighting::LeaderLostDuringRestore,
        Sighting::VolumeForged,
        Sighting::TakenOver,
        Sighting::Rehearsed,
    ];
    assert_eq!(sightings, expected.into());
}
