//! Runs random sequences of the commands around a deployment: runs, rollbacks, backups, restores, repairs and moves, each
//! with a possible power cut. The [`world`] asks the real functions for each decision, and the [`oracle`] judges only by what
//! containers read at their paths.

mod backups;
mod checkout;
mod containers;
mod deployments;
mod files;
mod moves;
mod oracle;
mod rare_sequences;
mod runs;
mod steps;
mod world;

use self::oracle::Oracle;
pub(super) use self::steps::{Sequence, any_sequence};
use super::search::{assert_no_failure, sequence_count};

/// Takes the steps of a sequence. Fails at the first one that loses data.
pub(super) fn play(sequence: &Sequence) -> Result<(), String> {
    let mut oracle = Oracle::new(sequence.file);
    let first = steps::PlannedStep {
        step: steps::Step::Up { from: sequence.first_origin, with_tool: false },
        power_cut: None,
    };

    for (number, planned) in [&first].into_iter().chain(&sequence.steps).enumerate() {
        if let Err(reason) = oracle.take(*planned) {
            return Err(format!("step {number}: {reason}\n{}", oracle.describe_world()));
        }
    }
    Ok(())
}

#[test]
fn no_sequence_of_operations_loses_data() {
    assert_no_failure(&any_sequence(), play, sequence_count(300));
}
