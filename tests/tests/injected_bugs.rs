//! The fixed seeds must find every bug that can be injected, with one of the checkers for it. Built only with
//! the feature `injected-bugs`: `cargo test -p tests --features injected-bugs`.

#![cfg(feature = "injected-bugs")]

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::Duration,
};

use actors::injected_bugs::{Bug, inject};
use tests::{
    run::{ClusterSetup, RunPlan},
    stories::Story,
    trace::Filter,
};

/// The number of fixed seeds within which one of its checkers must find a bug. Other checkers may find its
/// consequences in earlier seeds.
const SEEDS_MAX: u64 = 60;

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

/// Runs the fixed seeds until one of these checkers fails. Returns the seed, the checker and its error text.
fn hunt(bug: Bug, family: ClusterSetup, checkers: &[&str]) -> Option<(u64, String, String)> {
    inject(Some(bug));
    let found = (1..=SEEDS_MAX).find_map(|seed| {
        let plan = RunPlan::drawn(family, seed, Duration::from_secs(60), &[]);
        let failure = plan.attempt(&Filter::default()).err()?;
        let found = (seed, failure.checker, failure.text);
        checkers.contains(&found.1.as_str()).then_some(found)
    });
    inject(None);
    found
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
            let found = hunt(*bug, *family, checkers);
            println!("{bug:?}: {found:?}");
            if found.is_none() {
                missed.push(format!("{bug:?} by {checkers:?}"));
            }
        }
        missed
    };
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let missed: Vec<_> = thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(worker)).collect();
        let missed = workers.into_iter().map(|worker| worker.join().expect("a run catches panics"));
        missed.flatten().collect()
    });
    assert!(missed.is_empty(), "not found as they should be:\n{}", missed.join("\n"));
}

/// Shows that the checks of the stories, the simulations without a plan of faults, can fail. Each
/// row switches on a deliberate bug in the production code, and names the invariant that some seed
/// must then report.
#[test]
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
    ] {
        inject(Some(bug));
        let mut failures = (1..=SEEDS_MAX).filter_map(|seed| story.failure(seed));
        assert!(failures.any(|text| text.starts_with(invariant)), "{bug:?} is not found");
    }
    inject(None);
}
