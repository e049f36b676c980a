//! Takes the same steps through Docker Compose on one host and through `swarmctl` on two, and compares what the
//! containers can then read. `docs/internals/comparison.md` is its manual.

mod folder;
mod judge;
mod machines;
mod mounts;
mod pair;
mod project;
mod report;
mod round;
mod sequence;
mod side;
mod steps;
mod tokens;

use std::{
    sync::{
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    thread,
};

use protocol::random::os_random;
use rand::Rng;

use self::{
    machines::{Machines, Sites},
    project::{Project, Service},
    report::{Outcome, Report},
    round::take_steps,
    sequence::{Origin, Sequence},
    steps::Step,
};
use crate::drill::number_in;

/// How many sequences run at a time, unless `SWARM_COMPARE_JOBS` is set. A sequence mostly waits, because `up` watches
/// new containers for five seconds.
const DEFAULT_JOBS: u64 = 8;

/// A failed test prints the logs of the daemons. After more sequences than this, they would bury the report.
const SEQUENCES_WITH_LOGS_MAX: usize = 2;

#[test]
#[ignore = "needs a Docker Engine and SWARM_TEST_COMPOSE: --include-ignored"]
fn project_behaves_as_under_compose() {
    let Some(count) = number_in("SWARM_COMPARE_SEQUENCES") else {
        let steps = vec![Step::Up, Step::Exec, Step::EditApp];
        assert_no_differences(&[fixed_sequence(0, Origin::Context, steps)]);
        return;
    };

    let first = number_in("SWARM_COMPARE_SEED").unwrap_or_else(|| os_random().next_u32().into());
    assert_no_differences(&Vec::from_iter((first..first + count).map(Sequence::draw)));
}

/// Between them, these sequences take the most common steps from both origins.
#[test]
#[ignore = "long, and needs a Docker Engine and SWARM_TEST_COMPOSE: --include-ignored"]
fn fixed_sequences_have_the_effects_of_compose() {
    let through_context = vec![
        Step::Up,
        Step::EditApp,
        Step::EditSql,
        Step::NewImage,
        Step::RenewVolumes,
        Step::RestartEngines,
    ];
    let on_manager = vec![
        Step::Up,
        Step::EditSource,
        Step::StopContainer,
        Step::MendMigration,
        Step::Run(Service::Db),
        Step::Down,
        Step::Up,
        Step::DownWithVolumes,
    ];

    assert_no_differences(&[
        fixed_sequence(0, Origin::Context, through_context),
        fixed_sequence(1, Origin::Manager, on_manager),
    ]);
}

fn fixed_sequence(number: u64, origin: Origin, steps: Vec<Step>) -> Sequence {
    Sequence { seed: None, origin, project: Project::typical(number), steps }
}

/// Runs all sequences on one set of machines, each as a project of its own.
#[track_caller]
fn assert_no_differences(sequences: &[Sequence]) {
    let mut machines = Machines::start();
    let sites = machines.sites();
    let mut report = Report::default();
    let mut record = |sequence: &Sequence, outcome: Outcome| {
        eprintln!("{}", outcome.describe(sequence));
        report.add(sequence, &outcome);
    };

    let (alone, together): (Vec<&Sequence>, Vec<&Sequence>) =
        sequences.iter().partition(|sequence| sequence.needs_engines_alone());
    run_together(&sites, &together, &mut record);
    for sequence in alone {
        record(sequence, take_steps(&sites, sequence, || machines.restart_engines()));
    }

    if sequences.len() > SEQUENCES_WITH_LOGS_MAX {
        drop(machines);
    }
    assert!(report.has_passed(), "swarmctl differs from Compose: {}", report.summary());
    eprintln!("{}", report.summary());
}

/// Runs several sequences at a time, and records each when it ends.
fn run_together(
    sites: &Sites,
    sequences: &[&Sequence],
    record: &mut impl FnMut(&Sequence, Outcome),
) {
    let jobs = number_in("SWARM_COMPARE_JOBS").unwrap_or(DEFAULT_JOBS).max(1);
    let next = &AtomicUsize::new(0);
    let (sender, ended) = mpsc::sync_channel(sequences.len());

    thread::scope(|scope| {
        for _ in 0..jobs {
            let sender = sender.clone();
            scope.spawn(move || {
                while let Some(&sequence) = sequences.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let outcome = take_steps(sites, sequence, || unreachable!("it runs alone"));
                    sender.send((sequence, outcome)).expect("the outcome is awaited");
                }
            });
        }
        drop(sender);

        for (sequence, outcome) in ended {
            record(sequence, outcome);
        }
    });
}
