//! The decisions about shared sockets, and the actor that opens them.

use std::path::Path;

use actors_runtime::supervision::{AGENT, ActorRegistry};
use http::StatusCode;
use protocol::docker_api::ROLE_LABEL;
use serde_json::json;
use tempfile::TempDir;
use tokio::{net::UnixListener, task::LocalSet, time::timeout};

use super::{logic::*, *};
use crate::{call::VERSION_MAX, tests::idle_config};

#[test]
fn container_without_a_label_follows_the_setting_of_the_cluster() {
    for (setting, expected) in [
        (ClusterSetting::NoCluster, SocketChoice::ThisApi),
        (ClusterSetting::Enabled, SocketChoice::ThisApi),
        (ClusterSetting::Disabled, SocketChoice::Engine),
        (ClusterSetting::Unknown, SocketChoice::EngineWithWarning),
    ] {
        assert_eq!(choose_socket(None, setting), expected, "{setting:?}");
    }
}

#[test]
fn label_overrules_the_setting_of_the_cluster() {
    for (role, setting, expected) in [
        (SocketRole::Full, ClusterSetting::Unknown, SocketChoice::ThisApi),
        (SocketRole::Viewer, ClusterSetting::Disabled, SocketChoice::ThisApi),
        (SocketRole::Engine, ClusterSetting::Enabled, SocketChoice::Engine),
    ] {
        assert_eq!(choose_socket(Some(role), setting), expected, "{role:?}");
    }
}

#[test]
fn label_must_name_a_role() {
    let role_of = |name: &str| requested_role(&json!({ "Labels": { ROLE_LABEL: name } }));

    assert_eq!(role_of("viewer"), Ok(Some(SocketRole::Viewer)));
    assert_eq!(role_of("admin").unwrap_err().status, StatusCode::BAD_REQUEST);
}

#[test]
fn new_socket_affects_only_the_containers_that_mount_its_path() {
    let running = json!([
        { "Id": "a", "Mounts": [{ "Source": "/data" }, { "Source": "/sockets/full" }] },
        { "Id": "b", "Mounts": [{ "Source": "/sockets/viewer" }] },
        { "Id": "c" },
    ]);

    assert_eq!(containers_that_mount(&running, Path::new("/sockets/full")), ["a"]);
}

/// Each request for a new socket lists the containers of the engine, so the connections to the
/// engine show how many requests the actor handles at once.
#[tokio::test]
async fn second_request_for_a_socket_waits_until_the_first_has_failed() {
    let folder = TempDir::new().unwrap();
    let engine = UnixListener::bind(folder.path().join("engine")).unwrap();
    let stall_then_stop_engine = async move {
        // The fake engine never answers. Its sockets close at the end of this block, which fails both requests.
        let _first = engine.accept().await.unwrap();
        let second = timeout(Duration::from_millis(100), engine.accept()).await;
        assert!(second.is_err(), "two requests have reached the engine at once");
    };

    let test = async {
        let config = idle_config(folder.path());
        let tree = Tree::root("test", AGENT, ActorRegistry::default(), drop);
        let proxy = EngineProxy::new(config.engine.clone());
        let actor = ContainerSockets::start_in(&tree, config.clone(), proxy, VERSION_MAX);
        let request = || open(&actor, shared_socket(&config, SocketRole::Full).unwrap());

        let (first, second, ()) = tokio::join!(request(), request(), stall_then_stop_engine);

        for error in [first.unwrap_err(), second.unwrap_err()] {
            assert!(error.message.to_lowercase().contains("engine"), "{error:?}");
        }
        tree.stop().await;
    };
    LocalSet::new().run_until(test).await;
}
