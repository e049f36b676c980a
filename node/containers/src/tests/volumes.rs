//! Which volumes of the engine are listed, and so can be removed.

use serde_json::json;

use super::*;
use crate::kind::ExecutorKind;

#[test]
fn only_volumes_of_tasks_are_listed_and_every_container_is_a_user() {
    run_node(async |node| {
        node.fake.add_volume("compose", &json!({}));
        node.fake.add_volume("data", &json!({ "swarm.executor": "swarmd" }));
        let mounts = json!([{ "Name": "compose" }, { "Name": "data" }]);
        let labels = json!({ "com.docker.swarm.node.id": "n", "com.docker.swarm.task.id": "t" });
        node.fake.add_container("web.1.t", json!({ "Labels": labels, "Mounts": mounts }));
        node.fake.add_container("backup", json!({ "Mounts": mounts }));
        node.fake.exit("backup", 0);
        let listed = node.executor.volumes(ExecutorKind::Auto).list(&[].into()).await.unwrap();
        let [volume] = &listed[..] else { panic!("{listed:?}") };
        assert_eq!(volume.name, "data");
        assert_eq!(volume.task_ids, ["t"]);
        assert_eq!(volume.containers, ["backup"]);
    });
}

#[test]
fn only_a_node_for_containers_lists_the_volumes_of_an_engine_in_swarm_mode() {
    run_node(async |node| {
        node.fake.add_volume("data", &json!({ "swarm.executor": "swarmd" }));
        node.fake.enter_swarm_mode();
        for (kind, expected) in [(ExecutorKind::Auto, 0), (ExecutorKind::Docker, 1)] {
            assert_eq!(node.executor.volumes(kind).list(&[].into()).await.unwrap().len(), expected);
            assert_eq!(node.count("GET /volumes"), expected);
        }
    });
}

#[test]
fn stopped_engine_with_containers_does_not_count_as_one_without_volumes() {
    run_node(async |node| {
        node.controller(&task("t")).prepare().await.unwrap();
        node.fake.stop();

        let listed = node.executor.volumes(ExecutorKind::Auto).list(&[].into()).await;

        assert!(listed.is_err(), "{listed:?}");
    });
}
