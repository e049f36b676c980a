//! The removal of what an earlier daemon has left.

use std::fs;

use serde_json::{Value, json};

use super::*;
use crate::plan::{NODE_LABEL, OWNER, OWNER_LABEL, TASK_LABEL};

fn labels(owner: &str, node: &str, task: &str) -> Value {
    json!({ "Labels": { OWNER_LABEL: owner, NODE_LABEL: node, TASK_LABEL: task } })
}

#[test]
fn only_containers_of_this_node_and_unknown_tasks_are_removed() {
    run_node(async |node: DockerNode| {
        for (name, body) in [
            ("unknown", labels(OWNER, "n", "unknown")),
            ("running", labels(OWNER, "n", "unknown")),
            ("known", labels(OWNER, "n", "known")),
            ("of-another-node", labels(OWNER, "m", "unknown")),
            ("of-a-swarm", labels("", "n", "unknown")),
            ("of-a-user", json!({})),
        ] {
            node.fake.add_container(name, body);
        }
        node.executor.node.records.insert("known").unwrap();
        node.fake.set_state("running", json!({ "Status": "running", "Running": true }));
        let cleanup = node.executor.retain([TaskId::from("known")].into());
        // It begins after the list of known tasks was made.
        let new = node.controller(&task("new"));
        assert_eq!(new.prepare().await, Ok(()));
        assert_eq!(cleanup.await, Ok(()));
        let left: Vec<_> = node.fake.containers().into_keys().collect();
        assert_eq!(left, ["known", "of-a-swarm", "of-a-user", "of-another-node", "web.1.new"]);
        assert_eq!(node.count("POST /containers/id-of-running/stop"), 1);
    });
}

#[test]
fn restored_node_removes_the_containers_of_its_lost_state_directory() {
    run_node(async |node: DockerNode| {
        for task in ["in-the-backup", "after-the-backup"] {
            node.fake.add_container(task, labels(OWNER, "n", task));
        }
        node.executor.describe().await.unwrap();

        assert_eq!(node.executor.retain([TaskId::from("in-the-backup")].into()).await, Ok(()));

        assert_eq!(node.fake.containers().len(), 0);
    });
}

#[test]
fn anonymous_volumes_outlast_the_container_of_an_unknown_task() {
    run_node(async |node: DockerNode| {
        node.fake.add_container("unknown", labels(OWNER, "n", "unknown"));
        node.executor.describe().await.unwrap();

        assert_eq!(node.executor.retain(BTreeSet::new()).await, Ok(()));

        assert_eq!(node.count("DELETE /containers/id-of-unknown?v=false"), 1);
    });
}

#[test]
fn cleanup_without_records_fails_if_a_reachable_engine_refuses_the_listing() {
    run_node(async |node: DockerNode| {
        node.executor.describe().await.unwrap();
        node.fake.fail_next("GET /containers/json", 500, "busy");

        assert!(node.executor.retain(BTreeSet::new()).await.is_err());
    });
}

#[test]
fn cleanup_without_an_engine_is_repeated_when_the_engine_returns() {
    run_node(async |node: DockerNode| {
        node.fake.add_container("unknown", labels(OWNER, "n", "unknown"));
        node.fake.stop();
        node.executor.describe().await.unwrap();
        assert_eq!(node.executor.retain(BTreeSet::new()).await, Ok(()));

        node.fake.restart();
        sleep(Duration::from_secs(60)).await;
        node.executor.describe().await.unwrap();
        sleep(HOUR).await;

        assert_eq!(node.fake.containers().len(), 0);
    });
}

#[test]
fn cleanup_removes_what_a_removal_has_left() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&task("t"));
        assert_eq!(controller.prepare().await, Ok(()));
        let busy = "driver failed to remove root filesystem: device or resource busy";
        node.fake.fail_next("DELETE /containers/", 500, busy);
        let failed = ExecutorError::Failed(format!("Error response from daemon: {busy}"));
        assert_eq!(controller.remove().await, Err(failed));
        assert_eq!(node.executor.retain(BTreeSet::new()).await, Ok(()));
        assert_eq!(node.fake.containers().len(), 0);
    });
}

#[test]
fn files_of_unknown_tasks_are_removed() {
    run_node(async |node: DockerNode| {
        let folder = &node.config.payload_folder;
        for task in ["known", "known.new", "unknown"] {
            fs::create_dir_all(folder.join(task)).unwrap();
        }
        assert_eq!(node.executor.retain([TaskId::from("known")].into()).await, Ok(()));
        let left: Vec<_> =
            fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["known"]);
    });
}

#[test]
fn node_without_containers_ends_without_its_engine() {
    run_node(async |node: DockerNode| {
        node.fake.stop();
        // A socket of which no engine knows.
        let EngineAddress::Unix(socket) = &node.config.engine else { panic!("a socket") };
        fs::write(socket, "").unwrap();
        node.executor.describe().await.unwrap();
        let controller = node.controller(&task("t"));
        let unreachable = controller.prepare().await.unwrap_err();
        assert!(matches!(&unreachable, ExecutorError::Temporary(_)), "{unreachable}");
        assert_eq!(controller.shutdown().await, Ok(()));
        assert_eq!(controller.remove().await, Ok(()));
        assert_eq!(node.executor.retain(BTreeSet::new()).await, Ok(()));
    });
}

#[test]
fn container_that_a_user_has_made_from_ours_is_left_alone() {
    run_node(async |node: DockerNode| {
        let [ended, other] = ["ended", "other"].map(|id| node.controller(&task(id)));
        assert_eq!(ended.prepare().await, Ok(()));
        assert_eq!(other.prepare().await, Ok(()));
        node.fake.copy_container("web.1.ended", "copy");
        assert_eq!(ended.remove().await, Ok(()));
        assert_eq!(node.executor.retain([TaskId::from("other")].into()).await, Ok(()));
        let left: Vec<_> = node.fake.containers().into_keys().collect();
        assert_eq!(left, ["copy", "web.1.other"]);
    });
}

#[test]
fn task_id_that_is_a_path_is_refused() {
    run_node(async |node: DockerNode| {
        for id in ["", ".", "..", "a/b", "/a", "a/"] {
            let task = task(id);
            let refused = node.executor.controller(&task, &node.payloads);
            assert!(matches!(refused.err(), Some(ExecutorError::Failed(_))), "{id:?}");
        }
    });
}
