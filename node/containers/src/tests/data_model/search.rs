//! Searches for a sequence of steps that a model rejects, and shrinks it.

use std::{env, fmt::Debug};

use proptest::{
    strategy::Strategy,
    test_runner::{Config, RngSeed, TestCaseError, TestError, TestRunner},
};

const DEFAULT_SEED: u64 = 96;

/// The shortest sequence that was found to fail.
pub(super) struct Failure<S> {
    pub(super) sequence: S,
    reason: String,
}

impl<S: Debug> Failure<S> {
    pub(super) fn describe(&self) -> String {
        format!("{}\nSWARM_MODEL_SEED={}\n{:?}", self.reason, seed(), self.sequence)
    }
}

pub(super) fn seed() -> u64 {
    env::var("SWARM_MODEL_SEED").map_or(DEFAULT_SEED, |text| text.parse().unwrap())
}

/// Returns how many sequences a model tries.
pub(super) fn sequence_count(default: u32) -> u32 {
    env::var("SWARM_MODEL_SEQUENCES").map_or(default, |text| text.parse().unwrap())
}

/// Returns a sequence that `play` rejects, if the search finds one.
pub(super) fn find_failure<S: Strategy>(
    sequences: &S,
    play: fn(&S::Value) -> Result<(), String>,
    config: Config,
) -> Option<Failure<S::Value>> {
    let config = Config { rng_seed: RngSeed::Fixed(seed()), failure_persistence: None, ..config };
    let outcome = TestRunner::new(config)
        .run(sequences, |sequence| play(&sequence).map_err(TestCaseError::fail));

    match outcome.err()? {
        TestError::Fail(reason, sequence) => Some(Failure { sequence, reason: reason.to_string() }),
        TestError::Abort(reason) => panic!("the search has stopped: {reason}"),
    }
}

/// Fails with the reason and the steps if `play` rejects any of `count` sequences.
pub(super) fn assert_no_failure<S: Strategy>(
    sequences: &S,
    play: fn(&S::Value) -> Result<(), String>,
    count: u32,
) {
    let config = Config { max_shrink_iters: 5_000, ..Config::with_cases(count) };

    if let Some(failure) = find_failure(sequences, play, config) {
        panic!("{}", failure.describe());
    }
}
