//! The fixed seeds must find every bug that can be injected, with one of the checkers for it, and must not
//! notice scrambled sentences. Built only with the feature `injected-bugs`: `cargo test -p tests --features injected-bugs`.

#![cfg(feature = "injected-bugs")]

use std::{
    fs,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::Duration,
};

use actors::injected_bugs::{Bug, inject};
use protocol::{reason::Sentence, scrambling::set_scrambling};
use tests::{
    run::{ClusterSetup, RunPlan},
    stories::Story,
    trace::Filter,
};

/// The number of fixed seeds within which one of its checkers must find a bug. Other checkers may find its
/// consequences in earlier seeds.
const SEEDS_MAX: u64 = 60;

/// The file with a seed that has found each bug. `just bug-seeds` writes it from the output of these tests.
const RECORDED_SEEDS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/bug-seeds.tsv");

/// The checkers of each bug in the seeds with members and clients. One of them must find it.
const FOUND_BY: &[(Bug, &[&str])] = &[
    (Bug::AcknowledgeBeforeSync, &["acknowledged", "logs", "deaths", "views"]),
    (Bug::TailDroppedSilently, &["answers"]),
    (Bug::ResyncLost, &["subscribers"]),
    (Bug::DecidedOnCommitted, &["views"]),
    (Bug::BatchAppend, &["messages", "logs"]),
    (Bug::VersionNotRising, &["versions"]),
    (Bug::IndexLeftBehind, &["indices"]),
    (Bug::NameFreedEarly, &["names"]),
    (Bug::SnapshotMissesKind, &["views"]),
    (Bug::PermitLeaked, &["permits"]),
    (Bug::SentBeforeSaved, &["logs", "leaders", "deaths", "acknowledged", "members"]),
];

/// The same for the seeds with control loops.
const FOUND_WITH_LOOPS_BY: &[(Bug, &[&str])] = &[
    (Bug::LoopsOutliveTerm, &["loops"]),
    (Bug::StaleTimer, &["restarts"]),
    (Bug::SlotsOfCommitted, &["slots"]),
    (Bug::GraceTooShort, &["agents"]),
    (Bug::NeverDoubts, &["agents"]),
    (Bug::StopsUntold, &["agents", "restarts", "replicas"]),
    (Bug::StatusFalls, &["states"]),
    (Bug::ParallelismIgnored, &["parallelism"]),
    (Bug::EarlierDelayForgotten, &["parallelism"]),
    (Bug::OldTaskStopsFirst, &["availability", "moves"]),
    (Bug::StopsWithoutImage, &["availability"]),
    (Bug::RollbackToPrevious, &["rollbacks"]),
    (Bug::MovedTaskStopsFirst, &["moves"]),
    (Bug::FailuresIgnored, &["failures"]),
    (Bug::RollbackKeepsSpec, &["rollbacks"]),
    (Bug::CompletedSlotIsFree, &["slots"]),
    (Bug::GlobalTaskOnDrainedNode, &["global"]),
    (Bug::AttemptsUnlimited, &["attempts"]),
    (Bug::SupersededSpecsWritten, &["stacks"]),
    (Bug::HostPortShared, &["assignments"]),
];

/// The same for the seeds whose machines have certificates.
const FOUND_IN_A_SWARM_BY: &[(Bug, &[&str])] = &[
    (Bug::RemovedStillServed, &["removed", "identities"]),
    (Bug::AnyTokenLetsIn, &["tokens"]),
    (Bug::RootReplacedEarly, &["trust"]),
];

/// The same for the seeds with overlay networks.
const FOUND_WITH_NETWORKS_BY: &[(Bug, &[&str])] = &[(Bug::DrainNotAwaited, &["drains"])];

fn recorded_seed(bug: Bug) -> Option<u64> {
    let table = fs::read_to_string(RECORDED_SEEDS).expect("test data");
    let first_column = format!("{bug:?}\t");

    let seed = table.lines().find_map(|row| row.strip_prefix(&first_column))?;
    Some(seed.parse().expect("a seed"))
}

/// Returns the fixed seeds, with the recorded one first. The others are needed after the order of events has changed.
fn search_order(recorded: Option<u64>) -> Vec<u64> {
    let mut seeds = Vec::from_iter(1..=SEEDS_MAX);
    seeds.sort_by_key(|seed| Some(*seed) != recorded);
    seeds
}

/// Injects a bug, and returns whether one of the fixed seeds reveals it.
fn is_found(bug: Bug, reveals_bug: impl Fn(u64) -> bool) -> bool {
    inject(Some(bug));
    let found = search_order(recorded_seed(bug)).into_iter().find(|seed| reveals_bug(*seed));
    inject(None);

    let Some(seed) = found else { return false };
    println!("found: {bug:?}\t{seed}");

    // Other tests run only the first seeds, so they could miss a real bug of this kind.
    if seed > 1 {
        assert!(!reveals_bug(seed), "seed {seed} fails even without {bug:?}");
    }
    true
}

/// Whether one of these checkers fails in the run of a seed.
fn fails_checker(family: ClusterSetup, seed: u64, checkers: &[&str]) -> bool {
    let plan = RunPlan::drawn(family, seed, Duration::from_secs(60), &[]);
    let outcome = plan.attempt(&Filter::default());

    outcome.is_err_and(|failure| checkers.contains(&failure.checker.as_str()))
}

#[test]
fn recorded_seed_changes_only_the_order_of_the_search() {
    assert_eq!(search_order(Some(3))[..4], [3, 1, 2, 4]);
    assert_eq!(search_order(Some(SEEDS_MAX + 1)), Vec::from_iter(1..=SEEDS_MAX));
}

/// Returns the result of a simulation in which the sentences of all statuses are scrambled.
fn scrambled<T>(simulate: impl FnOnce() -> T) -> T {
    set_scrambling(true);
    assert_eq!(Sentence::from("started").as_str(), "STARTED", "nothing is scrambled");

    let result = simulate();
    set_scrambling(false);
    result
}

#[test]
fn scrambled_sentences_change_no_decision() {
    for seed in 1..=2 {
        let plan = RunPlan::drawn(ClusterSetup::Loops, seed, Duration::from_secs(60), &[]);

        assert_eq!(scrambled(|| plan.hold().hash), plan.hold().hash, "seed {seed}");
    }
}

/// These stories have real agents, which report stalls, restarts and waits for data.
#[test]
fn scrambled_sentences_of_agents_break_no_invariant() {
    for story in [Story::Copies, Story::Engines, Story::Restarts] {
        assert_eq!(scrambled(|| story.failure(1)), None, "{story:?}");
    }
}

#[test]
fn every_injected_bug_is_found() {
    let families = [
        (ClusterSetup::Members, FOUND_BY),
        (ClusterSetup::Loops, FOUND_WITH_LOOPS_BY),
        (ClusterSetup::Swarm, FOUND_IN_A_SWARM_BY),
        (ClusterSetup::Networks, FOUND_WITH_NETWORKS_BY),
    ];
    let hunts = families.into_iter().flat_map(|(family, bugs)| {
        bugs.iter().map(move |(bug, checkers)| (*bug, *checkers, family))
    });
    let hunts: Vec<_> = hunts.collect();
    let next = AtomicUsize::new(0);
    let worker = || {
        let mut missed = Vec::new();
        while let Some((bug, checkers, family)) = hunts.get(next.fetch_add(1, Ordering::Relaxed)) {
            if !is_found(*bug, |seed| fails_checker(*family, seed, checkers)) {
                missed.push(format!("{bug:?} by {checkers:?}"));
            }
        }
        missed
    };
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let missed: Vec<_> = thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(worker)).collect();
        let missed =
            workers.into_iter().map(|worker| worker.join().expect("no seed fails without its bug"));
        missed.flatten().collect()
    });
    assert!(missed.is_empty(), "not found as they should be:\n{}", missed.join("\n"));
}

/// Shows that the checks of the stories, the simulations without a plan of faults, can fail. Each
/// row switches on a deliberate bug in the production code, and names the invariant that some seed
/// must then report.
#[test]
#[ignore = "long: --include-ignored"]
fn every_injected_bug_of_a_story_is_found() {
    for (bug, story, invariant) in [
        (Bug::RequiredVolumeLeft, Story::Data, "DATA-1"),
        (Bug::FailedCopyBound, Story::Data, "DATA-2"),
        (Bug::LostSingletonReplaced, Story::Data, "DATA-3"),
        (Bug::StartsBesideStopping, Story::Data, "DATA-4"),
        (Bug::CopyUnchecked, Story::Copies, "DATA-5"),
        (Bug::DueTimeRepeated, Story::Automation, "CRON-1"),
        (Bug::RequestRepeated, Story::Automation, "RUN-1"),
        (Bug::UnpromotedSpecUsed, Story::Automation, "CANARY-1"),
        (Bug::AutoscaledReplicasReset, Story::Automation, "SCALE-1"),
        (Bug::StartsBesideEarlierWriter, Story::Writers, "DATA-6"),
        (Bug::StartedTaskAbandoned, Story::Engines, "DATA-3"),
        (Bug::ImageOnLeaderOnly, Story::Images, "IMAGE-1"),
        (Bug::ImageCopiesUnconfirmed, Story::Images, "IMAGE-1"),
        (Bug::LostImageNotFetched, Story::Images, "IMAGE-2"),
        (Bug::ObstaclesIgnored, Story::Deployments, "WAIT-1"),
        (Bug::HandoverLeftToClient, Story::Deployments, "PLAN-1"),
        (Bug::CommandLeftToClient, Story::Commands, "PLAN-2"),
        (Bug::CommandNotContinued, Story::Commands, "PLAN-2"),
        (Bug::StoppedTaskRestarted, Story::Restarts, "LAST-1"),
        (Bug::RestartsBesideSurvivor, Story::Restarts, "LAST-2"),
        (Bug::AddressHeldTwice, Story::Restarts, "LAST-3"),
        (Bug::RestartUnconfirmed, Story::Restarts, "LAST-4"),
    ] {
        let violates_invariant =
            |seed| story.failure(seed).is_some_and(|text| text.starts_with(invariant));
        assert!(is_found(bug, violates_invariant), "{bug:?} is not found");
    }
}
