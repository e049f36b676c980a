//! Services that share volumes run on one node, unless a constraint pins one of them elsewhere. The new volumes of
//! a Compose project also begin on one node.
//!
//! The stack is `a`, so `a_web.1` is the first slot of `web`. All services that `deploy` creates
//! are users of the volume `a_v`. `deploy` and `settled_host` return the worker on which `db` runs
//! in the end. `home` is the worker on which the users have first written their data.

use protocol::wire::node_spec::Availability;
use tests::data::DataWorld;

use super::{
    NOWHERE, PREFER, REQUIRE, assert_complains, assert_no_complaints, bind_to, complaints, deploy,
    node_constraint, settle, settled_host, volume_calls, with_world,
};

#[test]
fn users_of_one_volume_start_leave_and_return_together() {
    with_world(2, async |world| {
        let cron = format!("{PREFER}, {}", node_constraint("!= w1"));
        let users = [("db", PREFER), ("web", PREFER), ("cron", &cron)];
        let home = deploy(world, &users).await;
        assert_other_users_run_on(world, &home);

        drain_moves_all_users_and_warns_of_their_data(world, &home).await;
        selecting_the_old_copy_brings_the_users_back(world, &home).await;
        user_that_is_pinned_elsewhere_gets_separate_data(world, &home).await;
    });
}

/// Checks the node of the services that share their volume with `db`.
#[track_caller]
fn assert_other_users_run_on(world: &DataWorld, node: &str) {
    assert_eq!(world.hosts("a_web.1"), node);
    assert_eq!(world.hosts("a_cron.1"), node);
}

/// All services have `sticky: prefer`, so they leave the drained node without their data.
/// They must still end on one node, to share the new, empty volume.
async fn drain_moves_all_users_and_warns_of_their_data(world: &mut DataWorld, home: &str) {
    world.set_availability(home, Availability::Drain).await.expect("a manager leads");
    let other = settled_host(world).await;

    assert_other_users_run_on(world, &other);
    let warning =
        format!("a_web.1 is on {other}, but its data in volume a_v stayed behind on {home}");
    assert_complains(world, &warning);
}

/// Selects the copy of the volume that has stayed on the drained `home`, and checks that `db`
/// returns there. The selection is refused until the drain has ended.
async fn selecting_the_old_copy_brings_the_users_back(world: &mut DataWorld, home: &str) {
    assert!(volume_calls(world).use_copy(bind_to(home)).await.is_err(), "it is drained");

    world.set_availability(home, Availability::Active).await.expect("a manager leads");
    volume_calls(world).use_copy(bind_to(home)).await.expect("the node is active");

    assert_eq!(settled_host(world).await, home);
    assert_no_complaints(world);
}

/// Adds a user of the volume that is pinned to `w1`, and checks that it runs there alone, with a
/// warning. `home` is never `w1`, because the calling test keeps the user `cron` off that node.
async fn user_that_is_pinned_elsewhere_gets_separate_data(world: &mut DataWorld, home: &str) {
    deploy(world, &[("apart", &node_constraint("== w1"))]).await;

    assert_other_users_run_on(world, home);
    assert_eq!(world.hosts("a_apart.1"), "w1");
    assert_complains(world, "a_apart.1 has separate data in volume a_v on w1");
}

#[test]
fn user_that_asks_for_its_data_waits_if_it_is_pinned_elsewhere() {
    with_world(1, async |world| {
        deploy(world, &[("db", &node_constraint("== w2"))]).await;

        let keys = format!("{REQUIRE}, {}", node_constraint("== w1"));
        deploy(world, &[("apart", &keys)]).await;

        assert_eq!(world.hosts("a_apart.1"), NOWHERE);
        assert_complains(world, "volume a_v is on w2, which cannot run the task");
    });
}

#[test]
fn new_volumes_of_a_compose_project_begin_on_one_node_with_all_their_replicas() {
    with_world(1, async |world| {
        // `swarmctl up` marks the services of a project with this option. `db` and `web` mount
        // different volumes, so only the option brings them together.
        let of_project = "image: db, x-swarm: {container_options: share-volumes=a}";
        let db = format!("{{{of_project}, scale: 1, volumes: ['v:/v']}}");
        let web = format!("{{{of_project}, scale: 2, volumes: ['w:/v']}}");
        let project = format!("volumes: {{v: , w: }}\nservices: {{db: {db}, web: {web}}}");

        world.apply(&project).await.unwrap();
        let home = settled_host(world).await;

        assert_ne!(home, NOWHERE, "{}", complaints(world));
        for slot in ["a_web.1", "a_web.2"] {
            assert_eq!(world.hosts(slot), home, "{}", complaints(world));
        }
    });
}

#[test]
fn new_volume_begins_beside_the_other_volumes_of_a_service_that_shares_it() {
    with_world(1, async |world| {
        let of_project = "image: db, x-swarm: {container_options: share-volumes=a}";
        let volumes = "volumes: {early: , v: , w: }";

        // The volumes of the project lie on two nodes, and the first by name is not that of `db`.
        let old = format!("{{{of_project}, volumes: ['early:/v'], {}}}", node_constraint("== w1"));
        let db = format!("{{{of_project}, volumes: ['v:/v'], {}}}", node_constraint("== w3"));
        world.apply(&format!("{volumes}\nservices: {{old: {old}, db: {db}}}")).await.unwrap();
        assert_eq!(settled_host(world).await, "w3");

        // `db` has no task meanwhile, so `web` is the first to use the new volume.
        let db = format!("{{{of_project}, scale: 0, volumes: ['v:/v', 'w:/w']}}");
        let web = format!("{{{of_project}, scale: 1, volumes: ['w:/w']}}");
        world.apply(&format!("{volumes}\nservices: {{db: {db}, web: {web}}}")).await.unwrap();
        settle(world).await;

        assert_eq!(world.hosts("a_web.1"), "w3", "{}", complaints(world));
    });
}
