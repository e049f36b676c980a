//! Schedules, one-off runs, canaries and autoscaling.

mod autoscaling;
mod canaries;
mod runs;

use std::time::Duration;

use tests::{automation::AutomationWorld, run::simulate, stories::Story};

/// Long enough for tasks to start or to stop.
const SETTLE_SECONDS: u64 = 8;

/// Runs a scenario that begins with the version `v0` of a service, under a load of one concurrent
/// request. `keys` holds further compose keys of the service.
fn with_service(name: &'static str, keys: &str, scenario: impl AsyncFnOnce(&mut AutomationWorld)) {
    simulate(async || {
        let mut sim = AutomationWorld::new(1).await;
        sim.loads.insert(name, 1.0);
        deploy(&mut sim, name, "v0", keys).await;

        scenario(&mut sim).await;
    });
}

/// Deploys a version, and gives its first tasks time to start.
async fn deploy(sim: &mut AutomationWorld, name: &str, version: &str, keys: &str) {
    sim.deploy(name, version, keys).await.expect("it is valid");
    sim.watch(SETTLE_SECONDS).await;
}

/// Checks that the leader's newest decision about a service contains a text.
#[track_caller]
fn assert_decided(sim: &AutomationWorld, name: &str, expected: &str) {
    let service = sim.service(name);
    let newest = format!("{:?}", service.workload().map(|status| &status.decisions[0]));
    assert!(newest.contains(expected), "{newest}");
}

#[test]
fn one_run_with_faults_keeps_the_invariants() {
    assert_eq!(Story::Automation.failure(0), None);
}

/// Runs random faults against all four features. Twelve seeds cover all combinations of the overlap
/// policy, the mode of the job and the update order.
#[test]
#[ignore = "long: --include-ignored"]
fn invariants_hold_under_faults() {
    for (seed, failure) in Story::Automation.hunt(0, 12, Duration::MAX) {
        assert_eq!(failure, None, "seed {seed}");
    }
}
