//! Updates that begin with canaries, and blue/green updates.
//!
//! Each test begins with version `v0` of a service on the workers `w1` to `w3`. The version `crash`
//! exits, and the version `bad` answers with errors. A text such as `v0 v0 v1` has the version of
//! each task that runs (`running`) or gets requests (`serving`). Keys are compose keys.

use actors::orchestrator::task::is_wanted;
use protocol::wire::node_spec::Availability;
use tests::automation::AutomationWorld;

use super::{SETTLE_SECONDS, assert_decided, deploy, with_service};
use crate::assert_refused;

/// The keys of a service with one canary, which the leader promotes or rolls back.
const AUTOMATIC: &str =
    "x-swarm: {http: web, canary: {tasks: 1, promote: 5s}, progress_deadline: 4s}";

/// The keys of a service whose new tasks get no request before an operator promotes them.
const BLUE_GREEN: &str = "deploy: {replicas: 2}, \
    x-swarm: {http: blue, canary: {tasks: 100%, traffic: 0, promote: manual}}";

/// Returns the keys of a service with one canary, which waits for an operator.
fn manual_canary(replicas: u64) -> String {
    format!(
        "deploy: {{replicas: {replicas}, update_config: {{order: start-first}}}}, \
         x-swarm: {{canary: {{tasks: 1, promote: manual}}}}"
    )
}

/// The stable spec is `v0`, because neither `v1` nor `v2` is promoted. Each of the three steps
/// begins in the state that the step before has left.
#[test]
fn stable_spec_is_kept_until_the_promotion() {
    with_service("web", &manual_canary(2), async |sim| {
        deploy(sim, "web", "v1", &manual_canary(2)).await;
        deploy(sim, "web", "v2", &manual_canary(2)).await;

        scaling_and_drains_start_tasks_of_the_stable_version(sim).await;
        rollback_skips_all_unpromoted_versions(sim).await;
        promotion_needs_a_running_canary_and_replaces_all_tasks(sim).await;
    });
}

/// Adds a third replica and moves all tasks to `w1`, while a canary of `v2` runs beside `v0`.
async fn scaling_and_drains_start_tasks_of_the_stable_version(sim: &mut AutomationWorld) {
    deploy(sim, "web", "v2", &manual_canary(3)).await;
    for node in ["w2", "w3"] {
        sim.world.set_availability(node, Availability::Drain).await.expect("a manager leads");
    }
    // However long the operator waits, a manual canary is neither promoted nor rolled back.
    sim.watch(900).await;

    assert_eq!(sim.running("web"), "v0 v0 v0 v2");
    for task in sim.world.view().tasks().filter(|task| is_wanted(task)) {
        assert_eq!(task.node_id.as_str(), "w1");
    }
}

/// Neither `v1` nor `v2` was promoted, so the rollback returns to `v0`.
async fn rollback_skips_all_unpromoted_versions(sim: &mut AutomationWorld) {
    sim.roll_back("web").await.expect("it has a canary");
    sim.watch(SETTLE_SECONDS).await;

    assert_eq!(sim.running("web"), "v0 v0 v0");
    assert_eq!(sim.service("web").previous_spec, None);
}

/// Checks that a promotion is refused right after a deployment, and succeeds once the canary runs.
async fn promotion_needs_a_running_canary_and_replaces_all_tasks(sim: &mut AutomationWorld) {
    sim.deploy("web", "v3", &manual_canary(3)).await.expect("it is valid");
    assert_refused(sim.promote("web").await, "do not run");

    sim.watch(SETTLE_SECONDS).await;
    sim.promote("web").await.expect("the canary runs");
    sim.watch(30).await;
    assert_eq!(sim.running("web"), "v3 v3 v3");
}

/// Deploys a version of `web`, and checks that the leader rolls the version back without touching
/// the task of `v0`. The leader's recorded decision must contain `reason`.
async fn assert_rolled_back(sim: &mut AutomationWorld, version: &str, keys: &str, reason: &str) {
    let old_task = sim.world.view().tasks().find(|task| is_wanted(task)).expect("v0 runs").clone();

    deploy(sim, "web", version, keys).await;
    sim.watch(10).await;

    assert_decided(sim, "web", reason);
    assert_eq!(sim.running("web"), "v0");
    assert_eq!(sim.world.view().task(&old_task.id), Some(&old_task));
}

/// Returns the keys of a service with one canary that the leader promotes or rolls back by itself, and whose tasks
/// may run only on `node`.
fn automatic_on(node: &str) -> String {
    format!("{AUTOMATIC}, deploy: {{placement: {{constraints: [node.id == {node}]}}}}")
}

#[test]
fn canary_that_exits_is_rolled_back() {
    with_service("web", AUTOMATIC, async |sim| {
        assert_rolled_back(sim, "crash", AUTOMATIC, "the end of canary").await;
    });
}

#[test]
fn canary_that_answers_with_errors_is_rolled_back() {
    with_service("web", AUTOMATIC, async |sim| {
        assert_rolled_back(sim, "bad", AUTOMATIC, "errors in").await;
    });
}

#[test]
fn canary_that_follows_a_failed_one_is_rolled_back_for_its_own_reason() {
    with_service("web", AUTOMATIC, async |sim| {
        assert_rolled_back(sim, "crash", AUTOMATIC, "the end of canary").await;
        assert_rolled_back(sim, "bad", AUTOMATIC, "errors in").await;
    });
}

#[test]
fn canary_that_finds_no_node_is_rolled_back() {
    with_service("web", AUTOMATIC, async |sim| {
        // No node is called `missing`, and 4s is the `progress_deadline` in `AUTOMATIC`.
        let reason = "did not run within 4s: no suitable node";
        assert_rolled_back(sim, "v1", &automatic_on("missing"), reason).await;
    });
}

#[test]
fn canary_is_rolled_back_if_a_proxy_sends_no_measurements() {
    with_service("web", AUTOMATIC, async |sim| {
        // Every worker has a proxy. The canary runs on `w2`, so only the reports of `w3` are lost.
        sim.world.kill("w3");

        let reason = "missing measurements from node w3";
        assert_rolled_back(sim, "v2", &automatic_on("w2"), reason).await;
    });
}

/// Deploys and promotes a version of `blue`, which has two tasks of `v0`. `both_sets` lists the
/// versions of the old and new tasks, which run side by side around the promotion. `winners` lists
/// the versions that get the requests after the promotion, and alone run in the end.
async fn assert_switch(sim: &mut AutomationWorld, version: &str, both_sets: &str, winners: &str) {
    deploy(sim, "blue", version, BLUE_GREEN).await;
    assert_eq!(sim.running("blue"), both_sets);
    assert_eq!(sim.serving("blue"), "v0 v0");

    sim.promote("blue").await.expect("the new tasks run");
    sim.watch(3).await;
    assert_eq!(sim.running("blue"), both_sets);
    assert_eq!(sim.serving("blue"), winners);

    sim.watch(10).await;
    assert_eq!(sim.running("blue"), winners);
    assert_eq!(sim.serving("blue"), winners);
}

#[test]
fn blue_green_switches_back_from_a_bad_version_and_then_to_a_good_one() {
    with_service("blue", BLUE_GREEN, async |sim| {
        // The two texts list the tasks that run around the promotion, and the tasks that remain.
        // `bad` gets its first requests after the promotion, and its errors bring `v0` back.
        assert_switch(sim, "bad", "bad bad v0 v0", "v0 v0").await;
        assert_switch(sim, "v1", "v0 v0 v1 v1", "v1 v1").await;
    });
}

/// Returns the keys of a blue/green service on one node, whose old tasks stand by for an hour after
/// a switch.
fn long_standby_on(node: &str) -> String {
    format!(
        "deploy: {{update_config: {{monitor: 1h}}, \
         placement: {{constraints: [node.id == {node}]}}}}, \
         x-swarm: {{http: blue, canary: {{tasks: 100%, traffic: 0, promote: 1s}}}}"
    )
}

#[test]
fn deployment_is_refused_while_old_tasks_stand_by() {
    with_service("blue", &long_standby_on("w1"), async |sim| {
        // `v1` is promoted after a second. The task of `v0` then stands by for an hour.
        deploy(sim, "blue", "v1", &long_standby_on("w2")).await;

        assert_refused(sim.deploy("blue", "v2", &long_standby_on("w2")).await, "still stand by");
        assert_eq!(sim.serving("blue"), "v1");
    });
}

#[test]
fn tasks_that_stand_by_take_over_from_drained_ones() {
    with_service("blue", &long_standby_on("w1"), async |sim| {
        // `v1` on `w2` is promoted after a second. `v0` then stands by on `w1` for an hour.
        deploy(sim, "blue", "v1", &long_standby_on("w2")).await;
        assert_eq!(sim.serving("blue"), "v1");

        sim.world.set_availability("w2", Availability::Drain).await.unwrap();
        sim.watch(1).await;
        assert_eq!(sim.serving("blue"), "v0");
    });
}
