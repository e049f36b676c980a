//! The fixed seeds of CI, each with a virtual minute of faults. All invariants must hold, every fault must
//! fire and every checker must compare something.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Duration,
};

use tests::{
    counts::{EXPECTED_WITH_NETWORKS, Total},
    fault_plan::at,
    run::{ClusterSetup, Report, RunPlan, run},
};

/// The number of seeds of members. The first ones have recorded traces.
const SEEDS: u64 = 60;
/// The number of seeds with control loops over an agent.
const SEEDS_WITH_LOOPS: u64 = 30;
/// Further such seeds in which the deadline of a drain passes, which is rare.
const SEEDS_WITH_DRAIN_DEADLINES: [u64; 2] = [52, 58];
/// The number of seeds whose machines have certificates, too.
const SEEDS_OF_SWARMS: u64 = 30;
/// The number of seeds with containers in overlay networks.
const SEEDS_WITH_NETWORKS: u64 = 7;
/// The number of further such seeds in which nodes are DOWN. Under other faults, few leaders lead that long.
const SEEDS_WITH_LOST_ROUTERS: u64 = 2;
const VIRTUAL_TIME: Duration = Duration::from_secs(60);

/// Recorded by `sim --record`; `just sim-check` compares the same file with a release build.
const TRACES: &str = include_str!("../data/traces.tsv");

fn run_all(seeds: u64, run: fn(u64) -> Report) -> Vec<Report> {
    let next = AtomicU64::new(1);
    let worker = || {
        let mut reports = Vec::new();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed > seeds {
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

#[test]
fn all_invariants_hold() {
    let reports = run_all(SEEDS, |seed| run(seed, VIRTUAL_TIME));
    assert_eq!(reports.len() as u64, SEEDS);
    let with_loops = run_all(SEEDS_WITH_LOOPS, |seed| hold(ClusterSetup::Loops, seed));
    assert_eq!(with_loops.len() as u64, SEEDS_WITH_LOOPS);
    let swarms = run_all(SEEDS_OF_SWARMS, |seed| hold(ClusterSetup::Swarm, seed));
    assert_eq!(swarms.len() as u64, SEEDS_OF_SWARMS);
    let mut total = Total::default();
    let rare = SEEDS_WITH_DRAIN_DEADLINES.map(|seed| hold(ClusterSetup::Loops, seed));
    let all = reports.iter().chain(&with_loops).chain(&swarms).chain(&rare);
    all.for_each(|report| total.add(&report.counts));
    println!("{total}");
    assert_eq!(total.missing(), Vec::<&str>::new(), "never fired, or never compared");
    let recorded: Vec<(u64, &str)> = TRACES
        .lines()
        .map(|line| line.split_once('\t').expect("SEED, a tab, TRACE"))
        .map(|(seed, trace)| (seed.parse().expect("a seed"), trace))
        .collect();
    assert!(recorded.len() >= 8, "some seeds have a recorded trace");
    for (seed, trace) in recorded {
        let report = reports.iter().find(|report| report.seed == seed).expect("one of the seeds");
        assert_eq!(
            format!("{:016x}", report.hash),
            trace,
            "seed {seed}; see docs/internals/simulation.md"
        );
    }
}

#[test]
fn invariants_of_overlay_networks_hold() {
    let run = |seed| {
        let mut plan = RunPlan::drawn(ClusterSetup::Networks, seed, VIRTUAL_TIME, &[]);
        if seed > SEEDS_WITH_NETWORKS {
            plan.faults = vec![at(30_000).lasting(30_000).silence([3, 4])];
        }
        plan.hold()
    };
    let mut total = Total::default();
    for report in run_all(SEEDS_WITH_NETWORKS + SEEDS_WITH_LOST_ROUTERS, run) {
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
