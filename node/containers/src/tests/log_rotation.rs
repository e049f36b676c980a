//! Tests of the default rotation of logs.

use serde_json::{Value, json};

use super::*;

fn set_engine_defaults(node: &DockerNode, driver: &str, options: &Value) {
    node.fake.set_answer("GET /info", json!({ "LoggingDriver": driver }));
    let probe = json!({ "HostConfig": { "LogConfig": { "Config": options } } });
    node.fake.set_answer("GET /containers/swarm-log-probe-n/json", probe);
}

/// Prepares a task, and returns the log options that the engine was sent.
async fn sent_options(node: &DockerNode, task: &wire::Task) -> Value {
    node.controller(task).prepare().await.unwrap();
    let name = format!("web.1.{}", task.id);
    node.fake.containers()[&name]["HostConfig"]["LogConfig"]["Config"].clone()
}

#[test]
fn log_is_rotated_unless_the_engine_has_a_setting() {
    for (driver, options, expected) in [
        ("json-file", json!({}), json!({ "max-size": "10m", "max-file": "3" })),
        ("json-file", json!({ "max-file": "9" }), json!({ "max-size": "10m" })),
        ("json-file", json!({ "max-size": "1g" }), Value::Null),
        ("journald", json!({}), Value::Null),
    ] {
        run_node(async |node: DockerNode| {
            set_engine_defaults(&node, driver, &options);
            assert_eq!(sent_options(&node, &task("t")).await, expected);
        });
    }
}

#[test]
fn log_limit_of_a_service_is_kept() {
    run_node(async |node: DockerNode| {
        set_engine_defaults(&node, "json-file", &json!({}));
        let options = [("max-size".to_owned(), "1m".to_owned())].into();
        let log_driver = Some(wire::Driver { name: "json-file".to_owned(), options });

        let sent = sent_options(&node, &wire::Task { log_driver, ..task("t") }).await;

        assert_eq!(sent, json!({ "max-size": "1m" }));
    });
}

#[test]
fn tasks_share_one_probe_that_is_removed() {
    run_node(async |node: DockerNode| {
        set_engine_defaults(&node, "json-file", &json!({}));

        for id in ["a", "b"] {
            sent_options(&node, &task(id)).await;
        }

        assert_eq!(node.count("POST /containers/create"), 3);
        assert_eq!(node.fake.containers().len(), 2);
    });
}

#[test]
fn leftover_probe_does_not_hide_the_setting_of_the_engine() {
    run_node(async |node: DockerNode| {
        set_engine_defaults(&node, "json-file", &json!({ "max-size": "1g" }));
        node.fake.fail_next("create?name=swarm-log-probe", 409, "the name is in use");

        assert_eq!(sent_options(&node, &task("t")).await, Value::Null);
    });
}

#[test]
fn cleanup_removes_the_leftover_probe_of_this_node() {
    run_node(async |node: DockerNode| {
        node.fake.add_container("swarm-log-probe-n", json!({}));
        node.fake.add_container("swarm-log-probe-other", json!({}));
        node.executor.describe().await.unwrap();

        assert_eq!(node.executor.retain(BTreeSet::new()).await, Ok(()));

        assert_eq!(Vec::from_iter(node.fake.containers().into_keys()), ["swarm-log-probe-other"]);
    });
}
