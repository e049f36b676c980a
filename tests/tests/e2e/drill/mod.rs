//! The drill: operators' actions and faults on three hosts with a real database, while a client
//! checks that no acknowledged row is lost. `docs/internals/drill.md` is its manual.

mod actions;
mod backups;
mod busy_databases;
mod client;
mod cluster;
mod copies;
pub(crate) mod databases;
mod engine_faults;
mod faults;
mod finding;
mod folders;
mod ledger;
mod outage;
pub(crate) mod postgres;
mod project;
mod remedies;
mod reports;
mod round;
mod steps;
mod tests;

use std::{
    env,
    panic::{AssertUnwindSafe, catch_unwind},
    time::{Duration, Instant},
};

use protocol::random::os_random;
use rand::Rng;

use self::{finding::Finding, round::Round, steps::Sequence};
use crate::daemon::now;

/// The sequence that runs unless a variable asks for another.
const SHORT_SEQUENCE: &str = "Named Move(Other)";

/// A longer sequence, which mixes faults with an operator's actions.
const FIXED_SEQUENCE: &str = "Named StopEngine(Web) Backup(Volumes) Move(Other) LoseManager \
                              Up(Rename) Dump Prune(Scale,Database)";

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn database_keeps_its_rows_and_one_writer() {
    let failures = if let Some(minutes) = number_in("SWARM_DRILL_MINUTES") {
        assert!(minutes > 0, "a drill needs at least one minute");
        let seed = number_in("SWARM_DRILL_SEED").unwrap_or_else(|| os_random().next_u32().into());
        run_random_rounds(seed, now() + Duration::from_secs(60 * minutes))
    } else {
        let text = env::var("SWARM_DRILL_STEPS").unwrap_or_else(|_| SHORT_SEQUENCE.to_owned());
        let sequence: Sequence = text.parse().unwrap_or_else(|error| panic!("{error}"));
        Vec::from_iter(run_round(&sequence, None).err())
    };

    assert!(failures.is_empty(), "the drill has failed:\n\n{}", failures.join("\n\n"));
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn fixed_sequence_loses_no_row() {
    let sequence: Sequence = FIXED_SEQUENCE.parse().expect("a sequence");

    if let Err(failure) = run_round(&sequence, None) {
        panic!("the drill has failed:\n\n{failure}");
    }
}

/// Returns the number in an environment variable, unless the variable is absent or empty.
pub(crate) fn number_in(variable: &str) -> Option<u64> {
    let text = env::var(variable).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} must be a whole number, not {text}")))
}

/// Runs the sequences of consecutive seeds until the deadline, and returns their failures.
fn run_random_rounds(first_seed: u64, deadline: Instant) -> Vec<String> {
    let mut failures = Vec::new();
    for seed in (first_seed..=u64::MAX).take_while(|_| now() < deadline) {
        let sequence = Sequence::draw(seed);
        eprintln!("== seed {seed}: {sequence}");

        if let Err(failure) = run_round(&sequence, Some(deadline)) {
            eprintln!("== seed {seed} has failed: {failure}");
            failures.push(format!("seed {seed}: {failure}"));
        }
    }
    failures
}

/// Runs a sequence on new hosts, and begins no step after the deadline. An error has the finding
/// and the command that replays the steps up to it.
fn run_round(sequence: &Sequence, deadline: Option<Instant>) -> Result<(), String> {
    let begun = now();
    let mut taken = Sequence { storage: sequence.storage, steps: Vec::new() };
    let take_steps = || -> Result<(), Finding> {
        let mut round = Round::start(sequence.storage);
        round.deploy().inspect_err(|_| round.cluster.print_state())?;

        for &step in &sequence.steps {
            if deadline.is_some_and(|deadline| now() > deadline) {
                break;
            }
            eprintln!("== after {} s: {step}", (now() - begun).as_secs());
            taken.steps.push(step);
            round.take(step).inspect_err(|_| round.cluster.print_state())?;
        }

        let rows = round.ledger.acknowledged().len();
        let seconds = (now() - begun).as_secs();
        eprintln!("== passed {} steps in {seconds} s, with {rows} rows", taken.steps.len());
        Ok(())
    };

    // The test hosts panic if a daemon or an engine does not start. That needs a replay too.
    let outcome = catch_unwind(AssertUnwindSafe(take_steps)).unwrap_or(Err(Finding::Panic));
    outcome.map_err(|finding| format!("{finding}\nreplay: just drill-replay '{taken}'"))
}
