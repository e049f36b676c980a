//! The steps of a container without interruptions.

use serde_json::json;

use super::*;

const NAME: &str = "web.1.t";

fn failed(text: &str) -> Result<(), ExecutorError> {
    Err(ExecutorError::Failed(text.to_owned()))
}

/// Prepares and starts the container of a task.
pub(super) async fn started(node: &DockerNode, task: &wire::Task) -> Rc<dyn Controller> {
    let controller = node.controller(task);
    assert_eq!(controller.prepare().await, Ok(()));
    assert_eq!(controller.start().await, Ok(()));
    controller
}

/// A task with a health check.
fn checked_task() -> wire::Task {
    let test = vec!["CMD".to_owned(), "true".to_owned()];
    let healthcheck = Some(wire::HealthConfig { test, ..Default::default() });
    task_with("t", wire::ContainerSpec { healthcheck, ..Default::default() })
}

#[test]
fn exit_code_decides_how_a_task_ends() {
    for code in [0, 3] {
        run_node(async |node: DockerNode| {
            let controller = started(&node, &task("t")).await;
            let status = controller.container_status().unwrap();
            assert_eq!((&*status.container_id, status.pid), ("id-of-web.1.t", 4242));
            let exit = async {
                sleep(Duration::from_secs(3600)).await;
                node.fake.exit(NAME, code);
            };
            let (result, ()) = tokio::join!(controller.wait(), exit);
            let failure = ExecutorError::Exit { code: 3, reason: None };
            assert_eq!(result, if code == 0 { Ok(()) } else { Err(failure) });
            let exit_code = controller.container_status().unwrap().exit_code;
            assert_eq!(i64::from(exit_code), code);
        });
    }
}

#[test]
fn renamed_container_is_followed() {
    run_node(async |node: DockerNode| {
        let controller = started(&node, &task("t")).await;
        let begun = Instant::now();
        let exit = async {
            sleep(Duration::from_secs(60)).await;
            node.fake.rename_container(NAME, "other");
            node.fake.exit("other", 0);
        };
        assert_eq!(tokio::join!(controller.wait(), exit).0, Ok(()));
        assert_eq!(begun.elapsed().as_secs(), 60);
    });
}

#[test]
fn end_without_an_event_is_noticed() {
    run_node(async |node: DockerNode| {
        let controller = started(&node, &task("t")).await;
        let exit = async {
            sleep(Duration::from_secs(60)).await;
            node.fake.set_state(NAME, json!({ "Status": "exited" }));
        };
        let (result, ()) = tokio::join!(timeout(HOUR, controller.wait()), exit);
        assert_eq!(result.expect("an end"), Ok(()));
    });
}

#[test]
fn task_that_waits_for_its_image_asks_for_no_containers() {
    run_node(async |node: DockerNode| {
        node.fake.fail_next("POST /images/create", 500, "the registry is down");
        assert!(node.controller(&task("t")).prepare().await.is_err());
        assert_eq!(node.count("GET /containers/"), 0);
    });
}

#[test]
fn repeated_steps_change_nothing() {
    run_node(async |node: DockerNode| {
        let controller = started(&node, &task("t")).await;
        assert_eq!(controller.prepare().await, Err(ExecutorError::AlreadyPrepared));
        assert_eq!(controller.start().await, Ok(()));
        assert_eq!((node.count("POST /containers/create"), node.fake.containers().len()), (1, 1));
        for _ in 0..2 {
            assert_eq!(controller.shutdown().await, Ok(()));
            assert_eq!(node.state(NAME), "exited");
            assert_eq!(controller.container_status().unwrap().exit_code, 143);
        }
        for _ in 0..2 {
            assert_eq!(controller.remove().await, Ok(()));
            assert_eq!(node.state(NAME), "");
        }
        assert_eq!(controller.shutdown().await, Ok(()));
    });
}

#[test]
fn container_with_a_health_check_has_started_when_it_is_healthy() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&checked_task());
        assert_eq!(controller.prepare().await, Ok(()));
        let start = timeout(Duration::from_secs(60), controller.start());
        assert!(start.await.is_err(), "its health is not known yet");
        node.fake.set_state(NAME, json!({ "Health": { "Status": "healthy" } }));
        node.fake.emit(NAME, "health_status: healthy");
        assert_eq!(controller.start().await, Ok(()));
    });
}

#[test]
fn unhealthy_container_is_stopped() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&checked_task());
        assert_eq!(controller.prepare().await, Ok(()));
        let fail = async {
            sleep(Duration::from_secs(60)).await;
            let health = json!({ "Status": "unhealthy", "FailingStreak": 3 });
            node.fake.set_state(NAME, json!({ "Health": health }));
            node.fake.emit(NAME, "health_status: unhealthy");
        };
        let (result, ()) = tokio::join!(controller.start(), fail);
        assert!(matches!(result, Err(ExecutorError::Temporary(_))), "{result:?}");

        assert_eq!(controller.start().await, failed("dockerexec: unhealthy container"));
        assert_eq!(node.state(NAME), "exited");
    });
}

/// Starts a container of a Compose project whose third health check in a row has failed at a time. The container
/// has started at 12:00. As the agent does, it repeats the step after a temporary error.
async fn start_with_check_failed_at(node: &DockerNode, time: &str) -> Result<(), ExecutorError> {
    let mut task = checked_task();
    let labels = &mut task.service_annotations.get_or_insert_default().labels;
    labels.insert(protocol::facts::labels::COMPOSE_LABEL.to_owned(), "true".to_owned());
    let controller = node.controller(&task);
    assert_eq!(controller.prepare().await, Ok(()));
    assert!(matches!(controller.start().await, Err(ExecutorError::InProgress(_))));

    let fail = async {
        sleep(Duration::from_secs(60)).await;
        let check = json!({ "End": format!("2026-01-01T{time}:00Z"), "Output": "no reply" });
        let health = json!({ "Status": "unhealthy", "FailingStreak": 3, "Log": [check] });
        node.fake.set_state(NAME, json!({ "StartedAt": "2026-01-01T12:00:00Z", "Health": health }));
        node.fake.emit(NAME, "health_status: unhealthy");
    };
    let (first_result, ()) = tokio::join!(controller.start(), fail);
    assert!(matches!(first_result, Err(ExecutorError::Temporary(_))), "{first_result:?}");

    controller.start().await
}

#[test]
fn container_of_a_project_runs_on_while_its_first_checks_fail() {
    run_node(async |node: DockerNode| {
        let result = start_with_check_failed_at(&node, "12:09").await;

        let status = "not healthy yet: dockerexec: unhealthy container: no reply";
        assert_eq!(result, Err(ExecutorError::Temporary(status.to_owned())));
        assert_eq!(node.state(NAME), "running");
    });
}

#[test]
fn container_of_a_project_is_stopped_after_ten_minutes_without_health() {
    run_node(async |node: DockerNode| {
        let result = start_with_check_failed_at(&node, "12:10").await;

        assert_eq!(result, failed("dockerexec: unhealthy container: no reply"));
        assert_eq!(node.state(NAME), "exited");
    });
}

#[test]
fn container_that_ends_before_it_is_healthy_has_not_started() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&checked_task());
        assert_eq!(controller.prepare().await, Ok(()));
        let exit = async {
            sleep(Duration::from_secs(60)).await;
            node.fake.exit(NAME, 1);
        };
        let (result, ()) = tokio::join!(controller.start(), exit);
        assert_eq!(result, Err(ExecutorError::Exit { code: 1, reason: None }));
    });
}

#[test]
fn refused_start_fails_with_the_words_of_the_engine() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&task("t"));
        assert_eq!(controller.prepare().await, Ok(()));
        node.fake.fail_next("/start", 400, "exec: \"/nope\": no such file or directory");
        node.fake.set_state(NAME, json!({ "ExitCode": 127 }));
        let text = "starting container failed: Error response from daemon: \
                    exec: \"/nope\": no such file or directory";
        assert_eq!(controller.start().await, failed(text));
        assert_eq!(controller.container_status().unwrap().exit_code, 127);
    });
}

#[test]
fn container_that_was_removed_by_hand_fails() {
    run_node(async |node: DockerNode| {
        let controller = started(&node, &task("t")).await;
        let remove = async {
            sleep(Duration::from_secs(60)).await;
            let engine = Engine::new(node.fake.address());
            let remove = |docker: Docker| async move { docker.remove_container(NAME, None).await };
            engine.call(CALL_TIMEOUT, remove).await.unwrap();
        };
        let (result, ()) = tokio::join!(controller.wait(), remove);
        assert_eq!(result, failed("dockerexec: container destroyed"));
        assert_eq!(controller.remove().await, Ok(()));
    });
}

#[test]
fn container_without_our_labels_is_left_alone() {
    run_node(async |node: DockerNode| {
        node.fake.add_container(NAME, json!({}));
        node.fake.set_state(NAME, json!({ "Status": "running", "Running": true }));
        let controller = node.controller(&task("t"));
        let refused = controller.prepare().await.unwrap_err();
        assert!(matches!(&refused, ExecutorError::Failed(text) if text.contains("already in use")));
        assert_eq!(controller.shutdown().await, Ok(()));
        assert_eq!(controller.remove().await, Ok(()));
        assert_eq!(node.state(NAME), "running");
    });
}

#[test]
fn task_that_no_container_can_run_is_refused_and_removed() {
    run_node(async |node: DockerNode| {
        let mut task = task("t");
        started(&node, &task).await;
        // A newer daemon refuses what this one has started.
        task.spec = None;
        let controller = node.controller(&task);
        assert_eq!(controller.start().await, Ok(()));
        assert_eq!(controller.remove().await, Ok(()));
        assert_eq!(node.state(NAME), "");
        assert_eq!(controller.prepare().await, failed("exec: unsupported runtime"));
    });
}

/// A task with networks of the driver `bridge`.
pub(super) fn connected_task(id: &str, networks: &[&str]) -> wire::Task {
    let attachment = |name: &&str| {
        let annotations = wire::Annotations { name: (*name).to_owned(), ..Default::default() };
        let driver = wire::Driver { name: "bridge".to_owned(), ..Default::default() };
        let spec = wire::NetworkSpec {
            annotations: Some(annotations),
            driver_config: Some(driver),
            ..Default::default()
        };
        let network =
            wire::Network { id: format!("id of {name}"), spec: Some(spec), ..Default::default() };
        wire::NetworkAttachment { network: Some(network), ..Default::default() }
    };
    wire::Task { networks: networks.iter().map(attachment).collect(), ..task(id) }
}

#[test]
fn container_is_in_all_its_networks_when_it_starts() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&connected_task("t", &["front", "back"]));
        assert_eq!(controller.prepare().await, Ok(()));
        let other = node.controller(&task("other"));
        assert_eq!(other.prepare().await, Ok(()));
        assert_eq!(other.remove().await, Ok(()));
        assert_eq!(node.count("DELETE /networks/back"), 1, "nothing has used it yet");
        assert_eq!(controller.start().await, Ok(()));
        let containers = node.fake.containers();
        let endpoints = &containers[NAME]["Config"]["NetworkingConfig"]["EndpointsConfig"];
        assert!(endpoints["front"].is_object() && endpoints["back"].is_object(), "{endpoints}");
    });
}

#[test]
fn containers_share_a_network_until_the_last_one_is_removed() {
    run_node(async |node: DockerNode| {
        let [a, b] = ["a", "b"].map(|id| node.controller(&connected_task(id, &["backend"])));
        assert_eq!(tokio::join!(a.prepare(), b.prepare()), (Ok(()), Ok(())));
        assert_eq!(node.count("POST /networks/create"), 1);
        assert_eq!(a.remove().await, Ok(()));
        assert_eq!(node.count("DELETE /networks/"), 0, "b has yet to start");
        assert_eq!(b.remove().await, Ok(()));
        assert_eq!(node.count("DELETE /networks/backend"), 1);
    });
}

#[test]
fn last_node_in_a_network_removes_it() {
    run_node(async |node: DockerNode| {
        let record_folder = node.config.record_folder.with_extension("m");
        let config = Config { node_id: "m".to_owned(), record_folder, ..node.config.clone() };
        let task = wire::Task { node_id: "m".to_owned(), ..connected_task("b", &["backend"]) };
        let last = DockerExecutor::new(config).controller(&task, &node.payloads).unwrap();
        let first = started(&node, &connected_task("a", &["backend"])).await;
        assert_eq!(last.prepare().await, Ok(()));
        assert_eq!(first.remove().await, Ok(()));
        assert_eq!(last.remove().await, Ok(()));
        assert_eq!((node.count("POST /networks/create"), node.count("DELETE /networks/")), (1, 1));
    });
}

#[test]
fn new_network_waits_until_an_earlier_one_of_its_name_can_be_removed() {
    run_node(async |node: DockerNode| {
        started(&node, &connected_task("old", &["backend"])).await;
        let mut task = connected_task("t", &["backend"]);
        task.networks[0].network.as_mut().unwrap().id = "new".to_owned();
        let controller = node.controller(&task);
        node.fake.fail_next("DELETE /networks/", 403, "network has active endpoints");
        let text = "an earlier network named backend is still in use on the engine";
        assert_eq!(controller.prepare().await, Err(ExecutorError::Temporary(text.to_owned())));
        assert_eq!(controller.prepare().await, Ok(()));
        assert_eq!(node.count("POST /networks/create"), 2);
    });
}

#[test]
fn wait_for_an_earlier_network_names_the_containers_from_before_a_rejoin() {
    run_node(async |node: DockerNode| {
        started(&node, &connected_task("old", &["backend"])).await;
        let mut task = connected_task("t", &["backend"]);
        task.networks[0].network.as_mut().unwrap().id = "new".to_owned();
        let stray = serde_json::json!({
            "Names": ["/db.1.old"],
            "State": "running",
            "Labels": { "com.docker.swarm.node.id": "removed" },
        });
        node.fake.set_answer("GET /containers/json", vec![stray].into());
        node.fake.fail_next("DELETE /networks/", 403, "network has active endpoints");

        let error = node.controller(&task).prepare().await.unwrap_err().to_string();

        assert!(error.contains("`docker stop db.1.old`"), "{error}");
    });
}

#[test]
fn network_that_the_engine_refuses_fails_the_task() {
    run_node(async |node: DockerNode| {
        node.fake.fail_next("POST /networks/create", 403, "Pool overlaps");
        let refused = node.controller(&connected_task("t", &["backend"])).prepare().await;
        assert_eq!(refused, failed("Error response from daemon: Pool overlaps"));
    });
}
