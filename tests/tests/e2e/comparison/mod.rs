//! Takes the same steps through Docker Compose on one host and through `swarmctl` on two, and compares what a user then
//! sees. `docs/internals/comparison.md` is its manual.

#![expect(clippy::print_stderr, reason = "a comparison reports its steps as it takes them")]

mod folder;
mod round;
mod side;
mod steps;

use std::{
    env,
    path::Path,
    time::{Duration, Instant},
};

use rand::{RngCore, rngs::OsRng};

use self::{round::Round, steps::Sequence};
use crate::{daemon::now, drill::number_in};

/// The sequence that runs unless a variable asks for others.
const SHORT_SEQUENCE: &str = "Context Write EditApp";

/// Between them, these sequences take the most common steps from both origins.
const FIXED_SEQUENCES: [&str; 2] = [
    "Context Write EditApp EditSql EditImage RenewVolumes RestartEngines",
    "Manager EditSource StopContainer MendMigration Run DownAndUp DownWithVolumes",
];

#[test]
#[ignore = "needs a Docker Engine and SWARM_TEST_COMPOSE: --include-ignored"]
fn project_behaves_as_under_compose() {
    let mut failures = Vec::new();
    if let Some(minutes) = number_in("SWARM_COMPARE_MINUTES") {
        let first = number_in("SWARM_COMPARE_SEED").unwrap_or_else(|| OsRng.next_u32().into());
        let deadline = now() + Duration::from_secs(60 * minutes);
        for seed in (first..).take_while(|_| now() < deadline) {
            eprintln!("== seed {seed}");
            failures.extend(run_round(&Sequence::draw(seed), Some(deadline)).err());
        }
    } else {
        let text = env::var("SWARM_COMPARE_STEPS").unwrap_or_else(|_| SHORT_SEQUENCE.to_owned());
        failures.extend(replay(&text).err());
    }

    assert_no_differences(&failures);
}

#[test]
#[ignore = "long, and needs a Docker Engine and SWARM_TEST_COMPOSE: --include-ignored"]
fn fixed_sequences_have_the_effects_of_compose() {
    let failures = FIXED_SEQUENCES.into_iter().filter_map(|text| replay(text).err());

    assert_no_differences(&Vec::from_iter(failures));
}

#[track_caller]
fn assert_no_differences(failures: &[String]) {
    assert!(failures.is_empty(), "swarmctl differs from Compose:\n\n{}", failures.join("\n\n"));
}

fn replay(steps: &str) -> Result<(), String> {
    let sequence = steps.parse().unwrap_or_else(|error| panic!("{error}"));
    run_round(&sequence, None)
}

/// Runs a sequence on new hosts, and begins no step after the deadline. An error has the difference, and the command
/// that replays the steps up to it.
fn run_round(sequence: &Sequence, deadline: Option<Instant>) -> Result<(), String> {
    let compose = env::var_os("SWARM_TEST_COMPOSE").expect("SWARM_TEST_COMPOSE names Compose");
    let mut round = Round::start(Path::new(&compose), sequence.origin);
    let mut taken = Sequence { origin: sequence.origin, steps: Vec::new() };

    let mut outcome = round.up();
    for &step in &sequence.steps {
        if outcome.is_err() || deadline.is_some_and(|deadline| now() > deadline) {
            break;
        }
        eprintln!("== {step:?}");
        taken.steps.push(step);
        outcome = round.take(step);
    }

    let outcome = outcome
        .map_err(|difference| format!("{difference}\nreplay: just compare-replay '{taken}'"));
    match &outcome {
        Ok(()) => eprintln!("== passed {} steps", taken.steps.len()),
        Err(failure) => eprintln!("== failed: {failure}"),
    }
    outcome
}
