//! Fixed seeds, each with a virtual minute of faults. All invariants must hold. In the long tests, every fault must
//! also fire, and every checker must compare something. `just soak` runs more seeds.

use std::{
    ops::RangeInclusive,
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Duration,
};

use tests::{
    counts::{EXPECTED_WITH_NETWORKS, Total},
    fault_plan::at,
    run::{ClusterSetup, Report, RunPlan, run},
};

/// How many consecutive seeds of each setup form a batch.
const BATCH: [(ClusterSetup, u64); 3] =
    [(ClusterSetup::Members, 20), (ClusterSetup::Loops, 10), (ClusterSetup::Swarm, 10)];
/// A further batch runs only while a fault has not fired or a checker has compared nothing.
const BATCHES_MAX: u64 = 3;
/// Further seeds with control loops in which the deadline of a drain passes, which is rare.
const SEEDS_WITH_DRAIN_DEADLINES: [u64; 2] = [52, 58];
/// The number of seeds with containers in overlay networks.
const SEEDS_WITH_NETWORKS: u64 = 7;
/// The number of further such seeds in which nodes are DOWN. Under other faults, few leaders lead that long.
const SEEDS_WITH_LOST_ROUTERS: u64 = 2;
const VIRTUAL_TIME: Duration = Duration::from_secs(60);

/// Recorded by `sim --record`; `just sim-check` compares the same file with a release build.
const TRACES: &str = include_str!("../data/traces.tsv");

/// Runs seeds on all processors.
fn run_all(seeds: RangeInclusive<u64>, run: impl Fn(u64) -> Report + Sync) -> Vec<Report> {
    let next = AtomicU64::new(*seeds.start());
    let worker = || {
        let mut reports = Vec::new();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if !seeds.contains(&seed) {
                return reports;
            }
            reports.push(run(seed));
        }
    };
    let threads = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(worker)).collect();
        let reports = workers.into_iter().map(|worker| worker.join().expect("a seed has failed"));
        reports.flatten().collect()
    })
}

fn hold(family: ClusterSetup, seed: u64) -> Report {
    RunPlan::drawn(family, seed, VIRTUAL_TIME, &[]).hold()
}

/// Runs a batch, counted from 0, and adds its events to the total.
fn run_batch(number: u64, total: &mut Total) {
    for (setup, size) in BATCH {
        let seeds_before = number * size;
        let reports = run_all(seeds_before + 1..=seeds_before + size, |seed| hold(setup, seed));

        assert_eq!(reports.len() as u64, size);
        reports.iter().for_each(|report| total.add(&report.counts));
    }
}

#[test]
fn invariants_hold_in_one_run_of_each_setup() {
    use ClusterSetup::{Loops, Members, Networks, Swarm};
    for setup in [Members, Loops, Swarm, Networks] {
        hold(setup, 1);
    }
}

#[test]
#[ignore = "long: --include-ignored"]
fn all_invariants_hold() {
    let mut total = Total::default();
    for seed in SEEDS_WITH_DRAIN_DEADLINES {
        total.add(&hold(ClusterSetup::Loops, seed).counts);
    }

    for number in 0..BATCHES_MAX {
        run_batch(number, &mut total);
        if total.missing().is_empty() {
            break;
        }
        println!("missing after batch {number}: {:?}", total.missing());
    }

    println!("{total}");
    assert_eq!(total.missing(), Vec::<&str>::new(), "never fired, or never compared");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn runs_have_their_recorded_traces() {
    let recorded: Vec<(u64, &str)> = TRACES
        .lines()
        .map(|line| line.split_once('\t').expect("SEED, a tab, TRACE"))
        .map(|(seed, trace)| (seed.parse().expect("a seed"), trace))
        .collect();
    assert!(recorded.len() >= 8, "some seeds have a recorded trace");
    for (seed, trace) in recorded {
        let report = run(seed, VIRTUAL_TIME);
        assert_eq!(
            format!("{:016x}", report.hash),
            trace,
            "seed {seed}; see docs/internals/simulation.md"
        );
    }
}

#[test]
#[ignore = "long: --include-ignored"]
fn invariants_of_overlay_networks_hold() {
    let run = |seed| {
        let mut plan = RunPlan::drawn(ClusterSetup::Networks, seed, VIRTUAL_TIME, &[]);
        if seed > SEEDS_WITH_NETWORKS {
            plan.faults = vec![at(30_000).lasting(30_000).silence([3, 4])];
        }
        plan.hold()
    };
    let mut total = Total::default();
    for report in run_all(1..=SEEDS_WITH_NETWORKS + SEEDS_WITH_LOST_ROUTERS, run) {
        total.add(&report.counts);
    }
    println!("{total}");
    let missing = total.missing_of(EXPECTED_WITH_NETWORKS);
    assert_eq!(missing, Vec::<&str>::new(), "never fired, or never compared");
}

/// A failure can be replayed only if the seed decides everything. Seed 7 runs twice. Seed 8 runs in
/// between, and shows that the hash of the events can differ at all.
#[test]
fn same_seed_gives_the_same_run() {
    use ClusterSetup::{Loops, Members, Networks, Swarm};
    for setup in [Members, Loops, Swarm, Networks] {
        let [first, other, second] =
            [7, 8, 7].map(|seed| RunPlan::drawn(setup, seed, Duration::from_secs(20), &[]).hold());
        assert_eq!(first.hash, second.hash, "{setup:?}");
        assert_eq!(first.counts, second.counts, "{setup:?}");
        assert_ne!(first.hash, other.hash, "{setup:?}");
    }
}
