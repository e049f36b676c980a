//! A task waits for the containers of unknown tasks that write to its volume.

use protocol::swarm::Sticky;
use serde_json::json;

use super::*;
use crate::plan::{NAME_LABEL, NODE_LABEL, OWNER, OWNER_LABEL, TASK_LABEL};

/// Starts `web.1` while a container of another node mounts its volume.
async fn start_beside(node: &DockerNode, name: &str, is_writable: bool) -> Result<(), String> {
    let other = json!({
        "Labels": { OWNER_LABEL: OWNER, NODE_LABEL: "removed", NAME_LABEL: name },
        "Mounts": [{ "Type": "volume", "Name": "data", "RW": is_writable }],
    });
    node.fake.add_container(name, other);
    start_writer(node).await
}

/// Starts `web.1`, which requires the volume `data`.
async fn start_writer(node: &DockerNode) -> Result<(), String> {
    let mut mount =
        wire::Mount { source: "data".into(), target: "/d".into(), ..Default::default() };
    mount.set_type(wire::mount::Type::Volume);
    let mut task =
        task_with("t", wire::ContainerSpec { mounts: vec![mount], ..Default::default() });
    task.spec.as_mut().unwrap().placement.get_or_insert_default().set_sticky(Sticky::Require);
    let controller = node.controller(&task);
    controller.prepare().await.unwrap();
    controller.start().await.map_err(|error| error.to_string())
}

#[test]
fn writer_from_before_a_rejoin_holds_up_the_start() {
    run_node(async |node| {
        let error = start_beside(&node, "web.1.old", true).await.unwrap_err();

        assert!(error.contains("`docker stop web.1.old`"), "{error}");
    });
}

#[test]
fn writer_from_before_a_restore_holds_up_the_start() {
    run_node(async |node| {
        let old = json!({
            "Labels": { OWNER_LABEL: OWNER, NODE_LABEL: "n", TASK_LABEL: "old" },
            "Mounts": [{ "Type": "volume", "Name": "data", "RW": true }],
        });
        node.fake.add_container("web.1.old", old);
        let _assigned_again = node.controller(&task("old"));

        let error = start_writer(&node).await.unwrap_err();

        assert!(error.contains("`docker stop web.1.old`"), "{error}");
    });
}

#[test]
fn reader_does_not_hold_up_the_start() {
    run_node(async |node| start_beside(&node, "web.1.old", false).await.unwrap());
}

#[test]
fn other_replica_in_a_shared_engine_does_not_hold_up_the_start() {
    run_node(async |node| start_beside(&node, "web.2.other", true).await.unwrap());
}
