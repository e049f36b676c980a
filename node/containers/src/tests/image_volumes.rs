//! The names of the volumes that an image declares, and their report to the leader.

use protocol::{container_option::Instruction, image_volume::VolumeOwner};
use serde_json::json;

use super::*;

/// Runs a task that keeps the volume `/data` of its image, and checks that the volume is named and reported.
async fn assert_volume_is_kept(node: &DockerNode) {
    let mut container = wire::ContainerSpec::default();
    container.add_instruction(Instruction::KeepImageVolumes).unwrap();
    let task = task_with("t", container);
    node.fake.declare_volume("/data");

    let controller = node.controller(&task);
    controller.prepare().await.unwrap();
    controller.start().await.unwrap();

    let mount = &node.fake.containers()["web.1.t"]["HostConfig"]["Mounts"][0];
    assert_eq!(mount["Source"], VolumeOwner::of_task(&task).volume_at("/data"));
    let reported = controller.container_status().unwrap().image_volumes.unwrap();
    assert_eq!(reported.paths, ["/data"]);
    assert!(reported.anonymous_paths.is_empty());
}

#[test]
fn declared_volume_is_named_and_reported() {
    run_node(async |node| {
        assert_volume_is_kept(&node).await;

        assert_eq!(node.count("POST /containers/create"), 1);
    });
}

#[test]
fn inspection_without_config_does_not_count_as_no_volumes() {
    for inspection in [json!({ "Id": "redis" }), json!({ "Id": "redis", "Config": {} })] {
        run_node(async |node| {
            node.fake.add_image("redis");
            node.fake.set_answer("GET /images/redis/json", inspection);

            assert_volume_is_kept(&node).await;
        });
    }
}
