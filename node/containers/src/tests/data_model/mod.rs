//! Runs random sequences of edits, deployments, stops, crashes, clones and moves through the real plan of mounts, record of data, merge and
//! check of the node, over disks that are maps. The model judges only by what containers read at their paths.
//! `SWARM_MODEL_SEQUENCES` sets the number of sequences, and `SWARM_MODEL_SEED` their seed.

mod cluster;
mod deployment;
mod disk;
mod oracle;
mod project;
mod steps;

use std::env;

use proptest::test_runner::{Config, RngSeed, TestRunner};

use self::{
    oracle::ProjectModel,
    steps::{any_file, any_step},
};

/// A part of the mechanism that a test turns off.
#[derive(Clone, Copy, Debug, PartialEq)]
enum DisabledRule {
    CheckBeforeStart,
    WatchOfEmptyFolders,
    ReportsOfNodes,
    RecognitionOfMovedFolders,
    Subpaths,
    Protection,
    Merge,
}

/// Returns a failing sequence, if the seeded search finds one.
fn search(disabled: Option<DisabledRule>, config: Config) -> Result<(), String> {
    let sequences = (any_file(), proptest::collection::vec(any_step(), 1..30));

    let seed = env::var("SWARM_MODEL_SEED").map_or(96, |text| text.parse().unwrap());
    let config = Config { rng_seed: RngSeed::Fixed(seed), failure_persistence: None, ..config };
    let outcome = TestRunner::new(config).run(&sequences, |(file, steps)| {
        let mut model = ProjectModel::new(file, disabled);
        steps.into_iter().try_for_each(|step| model.run(step))
    });
    outcome.map_err(|failure| format!("{failure:?}"))
}

#[test]
fn no_sequence_starts_a_path_without_its_data() {
    let cases = env::var("SWARM_MODEL_SEQUENCES").map_or(1_000, |text| text.parse().unwrap());

    assert_eq!(search(None, Config::with_cases(cases)), Ok(()));
}

#[test]
fn model_of_places_fails_without_any_one_rule() {
    for disabled in [
        DisabledRule::CheckBeforeStart,
        DisabledRule::WatchOfEmptyFolders,
        DisabledRule::ReportsOfNodes,
        DisabledRule::RecognitionOfMovedFolders,
        DisabledRule::Subpaths,
        DisabledRule::Protection,
        DisabledRule::Merge,
    ] {
        let config = Config { max_shrink_iters: 0, ..Config::with_cases(5_000) };
        assert!(search(Some(disabled), config).is_err(), "{disabled:?}");
    }
}
