//! Tasks that must not be replaced when their node is lost: singletons, and those that require their volumes. Only
//! an operator can end their wait. Settings that contradict a singleton are refused.
//!
//! The service `db` mounts the volume `a_v`. `deploy` and `settled_host` return the worker on which
//! `db` runs in the end. `kill` ends only the daemon of a worker, not the worker's tasks.

use std::sync::Arc;

use actors::{control::logic::node, store::Transaction};
use protocol::{
    objects::{Cluster, Kind},
    swarm::BindVolumeRequest,
};
use tests::data::DataWorld;

use super::{
    DEFAULTS, NOWHERE, VOLUME, assert_complains, deploy, file, settle, settled_host, volume_calls,
    with_world,
};
use crate::assert_refused;

const SINGLETON: &str = "x-swarm: {singleton: true, sticky: prefer}";

/// Makes `sticky: prefer` the default of the cluster.
async fn prefer_volumes(world: &DataWorld) {
    let prefer = |tx: &mut Transaction| {
        let mut cluster = Cluster::clone(tx.default_cluster().expect("it was created"));
        Arc::make_mut(&mut cluster.spec).require_volumes = Some(false);
        Ok(tx.update(cluster)?)
    };
    world.write(prefer).await.expect("a manager leads");
}

/// Returns the request with which an operator gives up the data of the volume.
fn release_request() -> BindVolumeRequest {
    BindVolumeRequest { name: VOLUME.into(), ..Default::default() }
}

/// To release a volume is to give up its data, so that its tasks may start empty on another node.
/// That is for lost nodes, and here `db` still runs.
#[test]
fn volume_in_use_cannot_be_released() {
    with_world(4, async |world| {
        deploy(world, &[("db", DEFAULTS)]).await;

        assert!(volume_calls(world).release(release_request()).await.is_err());
    });
}

#[test]
fn required_task_waits_for_its_node_until_the_data_is_given_up() {
    with_world(4, async |world| {
        let home = deploy(world, &[("db", DEFAULTS)]).await;

        // While the node is down, its process keeps running and gets no replacement.
        world.kill(&home);
        assert_eq!(settled_host(world).await, home);
        assert_eq!(world.view().tasks().count(), 1);
        let warning = format!("is not replaced, because volume a_v is on {home}, which is down");
        assert_complains(world, &warning);

        // Even the removal of the node does not give its data up.
        world.crash_tasks(&home);
        world.write(move |tx| Ok(tx.remove(Kind::Node, &home.as_str().into())?)).await.unwrap();
        assert_eq!(settled_host(world).await, NOWHERE);
        assert_complains(world, "which was removed");

        volume_calls(world).release(release_request()).await.unwrap();
        assert_ne!(settled_host(world).await, NOWHERE);
    });
}

#[test]
fn waiting_task_leaves_a_lost_node_once_the_cluster_only_prefers_volumes() {
    with_world(4, async |world| {
        let home = deploy(world, &[("db", DEFAULTS)]).await;
        world.kill(&home);
        world.crash_tasks(&home);
        assert_eq!(settled_host(world).await, NOWHERE);

        prefer_volumes(world).await;

        assert_ne!(settled_host(world).await, NOWHERE);
    });
}

/// Start-first runs the new task beside the old one, which a singleton must never do.
#[test]
fn singleton_cannot_be_updated_start_first() {
    with_world(8, async |world| {
        let keys = format!("{SINGLETON}, deploy: {{update_config: {{order: start-first}}}}");
        assert_refused(world.apply(&file(&[("db", &keys)])).await, "use the order stop-first");
    });
}

/// The task of a global service is never replaced on another node, so the setting would prevent
/// nothing.
#[test]
fn singleton_cannot_be_global() {
    with_world(8, async |world| {
        let keys = "x-swarm: {singleton: true}, deploy: {mode: global}";
        assert_refused(world.apply(&file(&[("db", keys)])).await, "no effect");
    });
}

#[test]
fn singleton_stays_on_a_node_that_returns() {
    with_world(8, async |world| {
        let home = deploy(world, &[("db", SINGLETON)]).await;

        world.kill(&home);
        settle(world).await;
        world.start(&home);

        assert_eq!(settled_host(world).await, home, "the singleton has waited for its node");
    });
}

/// Whether `node rm` has the flag `--force`.
#[derive(PartialEq)]
enum Removal {
    Plain,
    Forced,
}

/// Removes a worker as `node rm` does, with the checks of the control API.
async fn remove_node(world: &DataWorld, id: &str, removal: Removal) -> Result<(), String> {
    let id = id.to_owned();
    let force = removal == Removal::Forced;
    let managers = node::ManagerStatuses::default();
    let now = Default::default();
    world.write(move |tx| node::remove(tx, &id, force, &managers, now)).await
}

#[test]
fn singleton_on_a_lost_node_is_replaced_only_by_force() {
    with_world(8, async |world| {
        let home = deploy(world, &[("db", SINGLETON)]).await;

        // The process has ended, but the managers cannot know that.
        world.kill(&home);
        world.crash_tasks(&home);
        assert_eq!(settled_host(world).await, NOWHERE);

        assert!(remove_node(world, &home, Removal::Plain).await.is_err());
        assert_eq!(settled_host(world).await, NOWHERE);

        assert_eq!(remove_node(world, &home, Removal::Forced).await, Ok(()));
        assert_ne!(settled_host(world).await, NOWHERE);
    });
}
