//! Answers of the engine with details that its own description of the API does not allow.

use serde_json::json;

use super::{container::connected_task, *};
use crate::kind::ExecutorKind;

#[test]
fn details_that_cannot_be_decoded_do_not_fail_the_description() {
    run_node(async |node: DockerNode| {
        let version = json!({ "ApiVersion": "1.41", "Components": [{ "Name": null }] });
        node.fake.set_answer("GET /version", version);
        let info = json!({ "Name": "engine", "NCPU": "many", "CgroupDriver": "new",
                           "Labels": ["zone=a", null], "Swarm": { "LocalNodeState": "new" } });
        node.fake.set_answer("GET /info", info);
        let config = json!({ "Env": [{ "Name": "DEBUG", "Value": null }],
                             "Interface": { "Types": ["docker.volumedriver/1.0"] } });
        let plugin = json!({ "Name": "nfs", "Enabled": true, "Config": config });
        for (plugins, expected) in
            [(json!([7, plugin]), &["docker", "nfs"][..]), (json!("none"), &["docker"][..])]
        {
            node.fake.set_answer("GET /plugins", plugins);
            let engine = node.executor.describe().await.unwrap().engine.unwrap();
            assert_eq!(engine.labels, [("zone".to_owned(), "a".to_owned())].into());
            assert_eq!(Vec::from_iter(engine.plugins.iter().map(|plugin| &*plugin.name)), expected);
        }
    });
}

#[test]
fn details_that_cannot_be_decoded_do_not_fail_a_task() {
    run_node(async |node: DockerNode| {
        node.fake.set_answer("GET /images/redis/json", json!({ "RootFS": {}, "Size": "big" }));
        let labels = json!({ "swarm.network.id": "id of near", "odd": null });
        let networks = json!([{ "Name": "near", "Labels": labels, "Peers": 7 }, { "IPAM": 7 }]);
        node.fake.set_answer("GET /networks", networks);
        let controller = node.controller(&connected_task("t", &["near"]));
        assert_eq!(controller.prepare().await, Ok(()));
        node.fake.change("web.1.t", "create", &["Config", "Mounts"], json!([{ "Type": "new" }]));
        node.fake.change("web.1.t", "create", &["HostConfig", "Isolation"], json!("new"));
        assert_eq!(controller.start().await, Ok(()));
        node.fake.set_answer("GET /volumes", json!({ "Volumes": [{ "Scope": "new" }] }));
        assert_eq!(
            node.executor.volumes(ExecutorKind::Auto).list(&[].into()).await,
            Ok(Vec::new())
        );
        node.fake.exit("web.1.t", 3);
        assert_eq!(controller.wait().await, Err(ExecutorError::Exit { code: 3, reason: None }));
        assert_eq!(controller.remove().await, Ok(()));
    });
}

#[test]
fn answer_that_is_no_list_does_not_mean_that_a_container_is_gone() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&task("t"));
        assert_eq!(controller.prepare().await, Ok(()));
        node.fake.set_answer("GET /containers/json", json!({}));

        // A new controller knows no ID, as after a restart of the daemon.
        let controller = node.controller(&task("t"));
        assert!(matches!(controller.start().await, Err(ExecutorError::Temporary(_))));
    });
}
