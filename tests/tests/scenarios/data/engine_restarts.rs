//! Tasks that prefer their data wait for a limited time for the engine that has it.

use actors::agent::simulated::EngineFault;
use tests::data::{DataWorld, NODES};

use super::{NOWHERE, PREFER, assert_complains, deploy, settle, settled_host, with_world};

/// Stops the engine of `db` for half a minute, and checks that the next task waits.
async fn stop_engine(world: &mut DataWorld, node: &str) {
    // The engine hangs first, so that the leader knows of its fault before the task fails.
    world.break_engine(node, EngineFault::Hung);
    world.watch(25).await;
    world.break_engine(node, EngineFault::Stopped);
    world.watch(30).await;

    assert_eq!(world.hosts("a_db.1"), NOWHERE);
    assert_complains(world, "engine stopped or not answering");
}

#[test]
fn task_stays_with_its_data_through_each_restart_of_the_engine() {
    with_world(1, async |world| {
        let home = deploy(world, &[("db", PREFER)]).await;

        for _ in 0..2 {
            stop_engine(world, &home).await;
            world.repair_engine(&home);
            assert_eq!(settled_host(world).await, home);
        }
    });
}

#[test]
fn task_leaves_an_engine_that_stays_stopped() {
    with_world(1, async |world| {
        let home = deploy(world, &[("db", PREFER)]).await;
        stop_engine(world, &home).await;
        settle(world).await;

        let host = settled_host(world).await;
        assert!(host != home && NODES.contains(&host.as_str()), "it runs on {host:?}");
    });
}
