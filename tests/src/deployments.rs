//! A simulation of deployments whose client is gone right after its submission, while the leader may crash.
//!
//! - WAIT-1 No rollout completes while one of its services does not serve.
//! - PLAN-1 A completed rollout has left no work to its client, and a renamed service has had no gap.

use std::time::Duration;

use actors::store::{Transaction, View};
use protocol::{
    http::readiness,
    objects::{Task, TaskState},
    swarm::{RolloutOptions, rollout_options::Wait},
};

use crate::{
    application::{NodeProfile, running},
    run::simulate,
    world::{Crash, World},
};

const STACK: &str = "a";

const WAITS: RolloutOptions =
    RolloutOptions { wait: Wait::All as i32, rollback_on_failure: false, timeout_seconds: 0 };

/// Returns a compose file with one service, which has a route. The label changes no task.
fn site(key: &str, label: &str) -> String {
    let route = "x-swarm: {http: 'host=a.test,tls=off'}";
    format!("services: {{{key}: {{image: web, {route}, deploy: {{labels: [{label}]}}}}}}")
}

/// Runs a seed. Panics if an invariant is violated.
pub(crate) fn run(seed: u64) {
    simulate(async || {
        let mut world = World::with_nodes(&NodeProfile::numbered(4), seed).await;
        world.deploy_with(STACK, &site("old", "first"), WAITS).await;
        assert_eq!(world.rolled_out(STACK).await, Ok(()));

        rename_without_client(&mut world, seed).await;
        deploy_over_broken_route(&mut world).await;
    });
}

async fn rename_without_client(world: &mut World, seed: u64) {
    let renamed_after = world.view().index();
    world.add_checker(move |view| {
        assert!(
            view.index() <= renamed_after || has_served_route(view),
            "PLAN-1: no task has the route"
        );
    });
    world.deploy_with(STACK, &site("new", "first"), WAITS).await;

    // Each seed crashes the leader at another moment of the handover.
    world.watch(Duration::from_millis(seed % 16 * 500)).await;
    let leader = world.leader().await;
    world.crash([leader], Crash::Power);
    world.start([leader]).await;

    assert_eq!(world.rolled_out(STACK).await, Ok(()));
    assert!(world.view().service_named("a_old").is_none(), "PLAN-1: the old service stays");
}

fn has_served_route(view: &View) -> bool {
    view.services()
        .any(|service| !service.spec.http.is_empty() && running(view, service.name()) > 0)
}

async fn deploy_over_broken_route(world: &mut World) {
    // A node that reconnects after the crash would report its task again, without the obstacle.
    world.watch(Duration::from_secs(30)).await;

    let report_obstacle = |tx: &mut Transaction, _now| {
        let started = tx.tasks().filter(|task| task.status.state == TaskState::RUNNING);
        for mut task in Vec::from_iter(started.map(|task| Task::clone(task))) {
            task.status.err = readiness::explain_refusal(80, &[]);
            tx.update(task)?;
        }
        Ok(())
    };
    world.request(report_obstacle).await.expect("the cluster has a leader");

    world.deploy_with(STACK, &site("new", "second"), WAITS).await;
    let error = world.rolled_out(STACK).await.expect_err("WAIT-1: the route reaches no task");
    assert!(error.contains("on port 80"), "the rollout does not name the obstacle: {error}");
}
