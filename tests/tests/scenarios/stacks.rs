//! Rollouts of stacks while leaders, actors and other clients interfere.
//!
//! Most tests deploy `app(N)`: a job with the image `job:N`, and a service with the image `web:N`
//! that waits for the job. The store has them as `a_job` and `a_web`. Revisions are listed newest
//! first. The last argument of `with_stack` is an arbitrary seed.

use actors::store::Transaction;
use protocol::{
    objects::{Kind, unix_nanos},
    swarm::{RolloutOptions, rollout_options::Wait, stack_revision::State},
};
use tests::{
    application::{NodeProfile, running},
    run::simulate,
    stories::Story,
    world::{Crash, World},
};

use super::SECOND;

/// The options of a deployment that is rolled back if any service fails.
const ROLLS_BACK: RolloutOptions =
    RolloutOptions { wait: Wait::All as i32, rollback_on_failure: true, timeout_seconds: 0 };

/// The name of the stack. The names of its services begin with `a_`.
const STACK: &str = "a";

/// The keys of a service that waits for the job.
const AFTER_JOB: &str = "depends_on: {job: {condition: service_completed_successfully}}";

/// The keys of a service whose tasks fail soon after their start.
const FAILS: &str = "environment: [SIM_EXIT_CODE=1]";

/// Returns a compose file with a job and a service that waits for it. Their images show the
/// version.
fn app(version: u32) -> String {
    format!(
        "services:\n job: {{image: 'job:{version}'}}\n \
         web: {{image: 'web:{version}', {AFTER_JOB}}}\n"
    )
}

/// Starts a cluster of four nodes, and rolls a compose file out on it.
async fn with_stack(file: &str, seed: u64) -> World {
    let mut world = World::with_nodes(&NodeProfile::numbered(4), seed).await;
    world.deploy(STACK, file).await;
    complete_rollout(&mut world).await;
    world
}

/// Waits until the newest revision has completed. An automatic rollback adds a revision, so this
/// also succeeds if a deployment fails and its rollback completes.
async fn complete_rollout(world: &mut World) {
    assert_eq!(world.rolled_out(STACK).await, Ok(()));
}

/// Returns the sorted images of all services, which show the version that each has.
fn images(world: &World) -> String {
    let view = world.view();
    let containers = view.services().filter_map(|service| service.spec.container());

    let mut images = Vec::from_iter(containers.map(|container| container.image.as_str()));
    images.sort_unstable();
    images.join(" ")
}

/// Returns the states of the revisions, newest first.
fn states(world: &World) -> Vec<State> {
    world.revisions(STACK).iter().map(|revision| revision.state()).collect()
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn later_of_two_deployments_wins_although_the_leader_crashes() {
    for seed in 1..=20 {
        simulate(async || {
            let mut world = with_stack(&app(1), seed).await;
            world.deploy(STACK, &app(2)).await;
            world.watch(SECOND / 2).await;
            world.deploy(STACK, &app(3)).await;

            // Each seed crashes the leader, or only the actor that runs rollouts, at another
            // moment.
            world.watch(SECOND * seed as u32 / 5).await;
            let leader = world.leader().await;
            if seed % 2 == 0 {
                world.crash([leader], Crash::Power);
            } else {
                world.crash_actor(leader, "leader/stacks");
            }

            complete_rollout(&mut world).await;
            assert_eq!(images(&world), "job:3 web:3");
            assert_eq!(states(&world), [State::Completed, State::Superseded, State::Completed]);
        });
    }
}

/// The times are those of the simulation, so they do not depend on the machine.
#[test]
fn dependent_service_does_not_wait_for_the_next_regular_poll() {
    const JOBS: usize = 6;
    const HALF_A_POLL_IN_NANOSECONDS: i64 = 100_000_000;

    let mut file = "services:\n job0: {image: job}\n".to_owned();
    for number in 1..JOBS {
        let dependency = AFTER_JOB.replace("{job:", &format!("{{job{}:", number - 1));
        file += &format!(" job{number}: {{image: job, {dependency}}}\n");
    }

    simulate(async || {
        let view = with_stack(&file, 1).await.view();
        let job = |number: usize| view.service_named(&format!("a_job{number}")).unwrap();

        for number in 1..JOBS {
            let awaited = view.tasks().find(|task| task.service_id == job(number - 1).id).unwrap();
            let completed_at = unix_nanos(&awaited.meta.updated_at.unwrap());
            let created_at = unix_nanos(&job(number).meta.created_at.unwrap());

            let gap = created_at - completed_at;
            assert!((0..HALF_A_POLL_IN_NANOSECONDS).contains(&gap), "job{number}: {gap} ns");
        }
    });
}

#[test]
fn failure_restores_pruned_services_removes_added_ones_and_runs_no_job() {
    simulate(async || {
        let with_old = format!("{} old: {{image: 'old:1'}}", app(1));
        let with_failing_new = format!("{} new: {{image: 'new:2', {FAILS}}}", app(2));
        let mut world = with_stack(&with_old, 1).await;

        world.deploy_with(STACK, &with_failing_new, ROLLS_BACK).await;
        complete_rollout(&mut world).await;

        // The job stays at version 2, because restoring its spec would run the job again.
        assert_eq!(images(&world), "job:2 old:1 web:1");
        assert_eq!(states(&world), [State::Completed, State::Failed, State::Completed]);
        world.end().await;
    });
}

/// A broken file is deployed twice, and only the second time with `rollback_on_failure`. The option
/// must take effect although the specs are unchanged.
#[test]
fn failing_deployment_is_rolled_back_if_its_repetition_asks_for_that() {
    simulate(async || {
        let mut world = with_stack(&app(1), 1).await;
        let broken = format!("services: {{web: {{image: 'web:2', {FAILS}}}}}");
        world.deploy(STACK, &broken).await;
        world.watch(2 * SECOND).await;

        world.deploy_with(STACK, &broken, ROLLS_BACK).await;
        complete_rollout(&mut world).await;

        // The deployment has pruned the job, and a rollback restores no job.
        assert_eq!(images(&world), "web:1");
    });
}

#[test]
fn failed_repetition_of_a_good_revision_is_not_rolled_back_past_it() {
    simulate(async || {
        let mut world = with_stack(&app(1), 1).await;
        world.deploy(STACK, &app(3)).await;
        complete_rollout(&mut world).await;

        // After the scaling, the same file needs a rollout, which the short timeout lets fail.
        world.scale("a_web", 2).await;
        let options = RolloutOptions { timeout_seconds: 1, ..ROLLS_BACK };
        world.deploy_with(STACK, &app(3), options).await;

        // The last good revision is `app(3)` too, so the leader declines to roll back.
        let failure = world.rolled_out(STACK).await.unwrap_err();
        assert!(failure.ends_with("has the same specs"), "{failure}");
    });
}

#[test]
fn rollout_that_times_out_is_rolled_back() {
    simulate(async || {
        let mut world = with_stack(&app(1), 1).await;

        // The rollout needs longer: after the job, `web` must run for 5 s to count as stable.
        let options = RolloutOptions { timeout_seconds: 5, ..ROLLS_BACK };
        world.deploy_with(STACK, &app(2), options).await;
        complete_rollout(&mut world).await;

        // The job stays at version 2, because restoring its spec would run the job again.
        assert_eq!(images(&world), "job:2 web:1");
        let failed = &world.revisions(STACK)[1];
        assert!(failed.message.starts_with("timed out after 5 s"), "{failed:?}");
    });
}

/// Removes a service as another client would. Then waits, so that a faulty rollout would have time
/// to recreate the service.
async fn remove_service(world: &mut World, name: &str) {
    let id = world.view().service_named(name).expect("it was deployed").id.clone();
    world.transact(move |tx: &mut Transaction| tx.remove(Kind::Service, id.as_id())).await;
    world.watch(20 * SECOND).await;
}

#[test]
fn removal_by_another_client_is_not_undone_and_leaves_nothing() {
    simulate(async || {
        let mut world = with_stack(&app(1), 2).await;
        world.deploy_with(STACK, &app(2), ROLLS_BACK).await;
        world.watch(SECOND / 5).await;

        remove_service(&mut world, "a_web").await;
        assert_eq!(images(&world), "job:2");

        // The revisions, which are stored as resources, go with the last service.
        remove_service(&mut world, "a_job").await;
        assert_eq!(images(&world), "");
        assert_eq!(world.view().resources().count(), 0);
    });
}

#[test]
fn scaling_by_another_client_does_not_end_a_rollout() {
    simulate(async || {
        let mut world = with_stack(&app(1), 3).await;
        world.deploy(STACK, &app(2)).await;

        world.scale("a_web", 2).await;

        assert_eq!(world.rolled_out(STACK).await, Ok(()));
    });
}

#[test]
fn update_by_another_client_ends_a_rollout_and_is_kept() {
    simulate(async || {
        let mut world = with_stack(&app(1), 3).await;
        // The file has one replica, so three remaining replicas show that the rollout has not
        // written `web`.
        world.scale("a_web", 3).await;
        world.deploy(STACK, &app(3)).await;

        world.update("a_web", |spec| spec.container_mut().unwrap().image = "web:4".into()).await;
        let failure = world.rolled_out(STACK).await.unwrap_err();
        assert!(failure.starts_with("another client"), "{failure}");

        // The other client's changes must also outlast the control loop's resync after 300 s.
        world.watch(400 * SECOND).await;
        assert_eq!(images(&world), "job:3 web:4");
        assert_eq!(running(&world.view(), "a_web"), 3);
    });
}

/// Returns a compose file in which `x` and `y` each publish a port, and `y` waits for `x`.
fn with_ports(port_of_x: u32, port_of_y: u32) -> String {
    format!(
        "services: {{x: {{image: x, ports: ['{port_of_x}:1']}}, \
         y: {{image: y, ports: ['{port_of_y}:1'], depends_on: [x]}}}}"
    )
}

/// Returns the port that the allocator has given to a service.
fn published_port(world: &World, service: &str) -> u32 {
    let view = world.view();
    let service = view.service_named(service).expect("it was deployed");
    service.endpoint.as_ref().expect("it is allocated").ports[0].published_port
}

/// `x` is written first, but needs the port that `y` still has.
#[test]
fn ports_are_swapped_against_the_order_of_dependencies() {
    simulate(async || {
        let mut world = with_stack(&with_ports(80, 81), 4).await;

        world.deploy(STACK, &with_ports(81, 80)).await;
        complete_rollout(&mut world).await;
        assert_eq!(published_port(&world, "a_x"), 81);
        assert_eq!(published_port(&world, "a_y"), 80);

        world.roll_back(STACK).await;
        complete_rollout(&mut world).await;
        assert_eq!(published_port(&world, "a_x"), 80);
        assert_eq!(published_port(&world, "a_y"), 81);

        world.end().await;
    });
}

#[test]
fn repeated_deployment_adds_no_revision() {
    simulate(async || {
        let mut world = with_stack(&app(1), 5).await;

        world.deploy(STACK, &app(1)).await;

        assert_eq!(states(&world), [State::Completed]);
    });
}

#[test]
fn history_is_bounded_but_keeps_the_last_good_revision() {
    simulate(async || {
        let mut world = with_stack(&app(1), 5).await;

        // Each of these revisions supersedes the one before, so revision 1 stays the last good one.
        for version in 2..=15 {
            world.deploy(STACK, &app(version)).await;
        }
        complete_rollout(&mut world).await;

        let numbers = Vec::from_iter(world.revisions(STACK).iter().map(|revision| revision.number));
        // A stack keeps ten revisions.
        assert_eq!(numbers, [15, 14, 13, 12, 11, 10, 9, 8, 7, 1]);
        // The stack is one resource, and so are the specs of each revision that is kept.
        assert_eq!(world.view().resources().count(), 1 + numbers.len());
    });
}

/// Shows that `add_checker` can fail a test. The outage comes from the update, which stops the only
/// task of `web` before it starts the new task.
#[test]
#[should_panic(expected = "an outage")]
fn added_checker_finds_an_outage() {
    simulate(async || {
        let mut world = with_stack(&app(1), 6).await;
        world.add_checker(|view| assert!(running(view, "a_web") > 0, "an outage"));

        world.deploy(STACK, &app(2)).await;
        world.end().await;
    });
}

/// Returns a compose file in which a job without constraints shares a volume with a later service,
/// which is pinned to a node.
fn job_before_pinned_service(hostname: &str) -> String {
    let with_volume = "image: x, volumes: ['v:/v'], x-swarm: {sticky: require}";
    let pinned = format!("deploy: {{placement: {{constraints: [node.hostname == {hostname}]}}}}");
    format!(
        "volumes: {{v: }}\n\
         services: {{job: {{{with_volume}}}, web: {{{with_volume}, {pinned}, {AFTER_JOB}}}}}"
    )
}

/// The job runs first and so decides where the shared volume is, but must choose the node to which
/// `web` is pinned. The test tries every node, so that the job cannot be right by chance.
#[test]
fn first_user_of_a_volume_goes_where_a_later_one_may_run() {
    for node in NodeProfile::numbered(4) {
        simulate(async || {
            let world = with_stack(&job_before_pinned_service(&node.hostname), 1).await;

            let view = world.view();
            for task in view.tasks() {
                assert_eq!(view.node_name(task.node_id.as_str()), node.hostname);
            }
        });
    }
}

#[test]
fn rename_needs_no_client_and_a_broken_route_fails_the_rollout() {
    for seed in [1, 5, 12, 16] {
        assert_eq!(Story::Deployments.failure(seed), None, "seed {seed}");
    }
}

#[test]
fn automatic_rollback_keeps_the_allow_list() {
    let site = |option: &str, keys: &str| {
        let route = format!("x-swarm: {{http: 'host=a.test,tls=off{option}'}}");
        format!("services: {{web: {{image: web, {route}, {keys}}}}}")
    };

    simulate(async || {
        let mut world = with_stack(&site("", "user: first"), 1).await;
        world.deploy_with(STACK, &site(",allow=10.0.0.0/8", FAILS), ROLLS_BACK).await;
        complete_rollout(&mut world).await;

        let view = world.view();
        let restored = &view.service_named("a_web").expect("it stays").spec;
        assert_eq!(restored.container().expect("a container").user, "first");
        assert_eq!(restored.http[0].allow, ["10.0.0.0/8"]);
    });
}

#[test]
fn commands_of_a_project_need_no_client() {
    for seed in 1..=4 {
        assert_eq!(Story::Commands.failure(seed), None, "seed {seed}");
    }
}
