//! Deployments of a service whose replicas belong to the autoscaler.
//!
//! Each test begins with version `v0` of `web`. A load is a number of concurrent requests. A load
//! of 1 needs four replicas, and without load the service sleeps: it has no replicas.

use tests::automation::AutomationWorld;

use super::with_service;

/// Returns the compose keys of a service that scales between 0 and `replicas_max` replicas.
fn scaling_up_to(replicas_max: u64) -> String {
    format!(
        "x-swarm: {{http: web, \
         autoscale: {{replicas: 0-{replicas_max}, requests: 0.25, cooldown: 30s}}}}"
    )
}

/// Holds a load for two cooldowns, and returns the replicas that the autoscaler has chosen.
async fn replicas_under_load(sim: &mut AutomationWorld, load: f64) -> Option<u64> {
    sim.loads.insert("web", load);
    sim.watch(60).await;
    sim.service("web").spec.replicas()
}

/// Deploys a version, and returns the service's replicas before the autoscaler can correct them.
async fn replicas_after_deploying(
    sim: &mut AutomationWorld,
    version: &str,
    keys: &str,
) -> Option<u64> {
    sim.deploy("web", version, keys).await.expect("it is valid");
    sim.service("web").spec.replicas()
}

#[test]
fn new_version_keeps_the_replicas_of_a_service_under_load() {
    with_service("web", &scaling_up_to(9), async |sim| {
        assert_eq!(replicas_under_load(sim, 1.0).await, Some(4));
        assert_eq!(replicas_after_deploying(sim, "v1", &scaling_up_to(9)).await, Some(4));
    });
}

#[test]
fn lower_maximum_cuts_the_replicas() {
    with_service("web", &scaling_up_to(9), async |sim| {
        assert_eq!(replicas_under_load(sim, 1.0).await, Some(4));
        assert_eq!(replicas_after_deploying(sim, "v0", &scaling_up_to(3)).await, Some(3));
    });
}

#[test]
fn new_range_does_not_wake_a_sleeping_service() {
    with_service("web", &scaling_up_to(9), async |sim| {
        assert_eq!(replicas_under_load(sim, 0.0).await, Some(0));
        assert_eq!(replicas_after_deploying(sim, "v0", &scaling_up_to(2)).await, Some(0));
    });
}

/// Without a task, a defect of the new version would show only at the next request.
#[test]
fn new_version_wakes_a_sleeping_service() {
    with_service("web", &scaling_up_to(9), async |sim| {
        assert_eq!(replicas_under_load(sim, 0.0).await, Some(0));
        assert_eq!(replicas_after_deploying(sim, "v1", &scaling_up_to(9)).await, Some(1));
    });
}

#[test]
fn history_has_deployments_but_no_changes_of_the_autoscaler() {
    with_service("web", &scaling_up_to(9), async |sim| {
        let deployments = [(1.0, "v1", 9), (1.0, "v1", 3), (0.0, "v1", 2), (0.0, "v2", 2)];
        // Before each deployment, the autoscaler gets time to adapt the replicas to the load.
        for (load, version, replicas_max) in deployments {
            replicas_under_load(sim, load).await;
            sim.deploy("web", version, &scaling_up_to(replicas_max)).await.unwrap();
        }

        assert_eq!(sim.service("web").history.len(), deployments.len());
    });
}
