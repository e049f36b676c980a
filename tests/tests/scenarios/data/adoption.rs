//! Volumes that exist before the cluster has a binding for them.
//!
//! The workers are `w1` to `w3`, and the service `db` mounts the volume `a_v`. `deploy` and
//! `settled_host` return the worker on which `db` runs in the end.

use actors::store::Transaction;
use protocol::objects::Kind;
use tests::data::{DataWorld, NODES};

use super::{
    NOWHERE, REQUIRE, VOLUME, assert_complains, assert_no_complaints, bind_to, crash_leader,
    deploy, node_constraint, settle, settled_host, volume_calls, with_world,
};

/// Creates the volume on a node without the knowledge of the managers.
fn create_copy(world: &DataWorld, node: &str) {
    world.disk(node).volumes.borrow_mut().insert(VOLUME.into(), vec![1]);
}

/// The test is repeated with the volume on each node, so that the scheduler cannot pass by chance.
#[test]
fn existing_volume_is_adopted_once_no_other_container_uses_it() {
    for node in NODES {
        with_world(5, async |world| {
            create_copy(world, node);
            // The disk now reports that a container called `outsider` uses the volume.
            world.disk(node).has_outside_user.set(true);
            assert_eq!(deploy(world, &[("db", REQUIRE)]).await, NOWHERE);
            assert_complains(world, &format!("container outsider on {node} uses it"));

            world.disk(node).has_outside_user.set(false);
            assert_eq!(settled_host(world).await, node);
            assert_no_complaints(world);
        });
    }
}

#[test]
fn task_waits_and_says_why_until_the_right_copy_is_certain() {
    with_world(6, async |world| {
        // A silent node may have the only copy.
        world.kill("w3");
        assert_eq!(deploy(world, &[("db", REQUIRE)]).await, NOWHERE);
        assert_complains(world, "volume a_v may exist on w3, which could not be asked");

        // The silent node may also have a better copy than the one that was found.
        create_copy(world, "w1");
        assert_eq!(settled_host(world).await, NOWHERE);
        assert_complains(world, "was found on w1, but w3 could not be asked");

        // Only an operator can choose between two copies.
        create_copy(world, "w2");
        assert_eq!(settled_host(world).await, NOWHERE);
        assert_complains(world, "volume a_v existed on w1, w2: select the right copy");

        volume_calls(world).use_copy(bind_to("w2")).await.unwrap();
        assert_eq!(settled_host(world).await, "w2");
        assert_no_complaints(world);
    });
}

/// Imitates an upgrade from a release without bindings: a new leader finds running tasks, but none
/// of the resources that store bindings.
async fn imitate_upgrade(world: &mut DataWorld) {
    let resources = Vec::from_iter(world.view().resources().map(|resource| resource.id.clone()));
    let remove_resources = move |tx: &mut Transaction| {
        for id in &resources {
            tx.remove(Kind::Resource, id.as_id())?;
        }
        Ok(())
    };
    world.write(remove_resources).await.expect("a manager leads");

    crash_leader(world);
    settle(world).await;
}

/// Older releases record no bindings. The first upgraded leader must bind the volume to the node on
/// which it finds the task running, here `w3`.
#[test]
fn task_from_before_the_upgrade_binds_where_it_runs() {
    with_world(7, async |world| {
        deploy(world, &[("db", &node_constraint("== w3"))]).await;
        // With a copy on every node, only a binding can lead a later task back to `w3`.
        for node in NODES {
            create_copy(world, node);
        }

        imitate_upgrade(world).await;

        world.remove_all().await.unwrap();
        assert_eq!(deploy(world, &[("db", REQUIRE)]).await, "w3");
    });
}
