//! Requested runs of scheduled jobs, and one-off runs of services.
//!
//! Each test begins with version `v0` of a service. `running` lists the version of each process, as
//! in `v2 v2`. Requests for runs are numbered, and the number serves as the request's ID.

use std::{sync::Arc, time::Duration};

use actors::control::logic::task;
use protocol::objects::Task;
use tests::{automation::AutomationWorld, data::NODES};

use super::{assert_decided, deploy, with_service};
use crate::assert_refused;

/// How long a run takes: long enough for two deployments meanwhile.
const RUN_SECONDS: u64 = 30;

/// The job that request 1 for a one-off run of `web` creates. The name ends with the request's ID.
const ONE_OFF_JOB: &str = "web-run-00000001";

/// Returns the keys of a job that is never due during a scenario.
fn yearly(replicas: u64) -> String {
    format!(
        "deploy: {{replicas: {replicas}}}, restart: on-failure, \
         x-swarm: {{schedule: '@yearly'}}"
    )
}

/// Requests a slow run of `job`, and lets its tasks start.
async fn start_run(sim: &mut AutomationWorld, request: u32) {
    sim.job_time = Duration::from_secs(RUN_SECONDS);
    sim.request("job", request, None).await.expect("no run is active");
    sim.watch(2).await;
}

#[test]
fn creating_a_scheduled_job_starts_no_run() {
    with_service("job", &yearly(1), async |sim| {
        for node in NODES {
            assert_eq!(sim.world.view().tasks_on_node(&node.into()).count(), 0);
        }
    });
}

#[test]
fn request_is_refused_while_a_run_is_active() {
    with_service("job", &yearly(1), async |sim| {
        start_run(sim, 1).await;

        assert_refused(sim.request("job", 2, None).await, "run 1 had not ended");
    });
}

#[test]
fn new_spec_applies_only_from_the_next_run() {
    with_service("job", &yearly(1), async |sim| {
        start_run(sim, 1).await;
        deploy(sim, "job", "v1", &yearly(2)).await;
        deploy(sim, "job", "v2", &yearly(2)).await;

        // Even a task that restarts keeps the version and the replicas of its run.
        for node in NODES {
            sim.world.crash_tasks(node);
        }
        sim.watch(10).await;
        assert_eq!(sim.running("job"), "v0");

        sim.watch(RUN_SECONDS).await;
        start_run(sim, 2).await;
        assert_eq!(sim.running("job"), "v2 v2");
    });
}

#[test]
fn removing_the_schedule_starts_no_run() {
    with_service("job", &yearly(2), async |sim| {
        start_run(sim, 1).await;
        sim.watch(RUN_SECONDS).await;

        // These keys lack the schedule. An update of an ordinary job would run it again.
        deploy(sim, "job", "v0", "deploy: {mode: replicated-job}").await;
        assert_eq!(sim.running("job"), "");
    });
}

/// Starts a one-off run of `web` that never ends by itself, and returns its task.
async fn start_endless_one_off_run(sim: &mut AutomationWorld) -> Arc<Task> {
    sim.job_time = Duration::MAX;
    sim.request("web", 1, Some("once")).await.expect("a manager leads");
    sim.watch(2).await;

    let job = sim.service(ONE_OFF_JOB);
    sim.world.view().tasks_of_service(&job.id).next().expect("it has started").clone()
}

/// No assertion here counts the starts, because `watch` panics if a request runs twice (RUN-1).
#[test]
fn one_off_run_is_not_repeated_when_its_task_is_removed() {
    with_service("web", "", async |sim| {
        let running = start_endless_one_off_run(sim).await;

        sim.world.write(move |tx| task::remove(tx, running.id.as_str())).await.unwrap();
        sim.watch(60).await;

        assert_decided(sim, ONE_OFF_JOB, "removed its task");
    });
}

/// No assertion here counts the starts, because `watch` panics if a request runs twice (RUN-1).
#[test]
fn one_off_run_is_not_repeated_when_its_node_is_lost() {
    with_service("web", "", async |sim| {
        let running = start_endless_one_off_run(sim).await;

        sim.world.kill(running.node_id.as_str());
        sim.watch(60).await;

        assert_decided(sim, ONE_OFF_JOB, "its result is unknown");
    });
}
