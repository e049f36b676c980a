//! What an operator does to containers with Docker's own commands.

use protocol::swarm::StopReason;
use serde_json::{Value, json};

use super::{
    container::{connected_task, started},
    *,
};
use crate::observed_container::manual_changes::ChangeableSettings;

const NAME: &str = "web.1.t";
const MINUTE: Duration = Duration::from_secs(60);

/// Returns the result of `wait`, during which the container changes.
async fn wait_during(controller: &Rc<dyn Controller>, change: impl FnOnce()) -> ExecutorError {
    let change = async {
        sleep(MINUTE).await;
        change();
    };
    let (result, ()) = tokio::join!(timeout(2 * MINUTE, controller.wait()), change);
    result.expect("an event ends the wait").unwrap_err()
}

/// Starts the container by hand, and checks that it does not run on.
async fn check_stays_stopped(node: &DockerNode) {
    node.fake.start_container(NAME);
    sleep(MINUTE).await;
    assert_eq!(node.state(NAME), "exited");
}

#[test]
fn restarted_container_fails_its_task_also_if_no_daemon_saw_its_end() {
    for is_daemon_down in [false, true] {
        run_node(async |mut node: DockerNode| {
            let mut controller = started(&node, &task("t")).await;
            if is_daemon_down {
                node.restart_daemon();
                controller = node.controller(&task("t"));
            }
            node.fake.exit(NAME, 143);
            node.fake.start_container(NAME);

            controller.wait().await.expect_err("the stop is announced");
            assert_eq!(
                controller.container_status().unwrap().stop_reason(),
                StopReason::OutsideStart
            );

            let restarted = "the container was restarted outside of swarmd".to_owned();
            assert_eq!(controller.wait().await, Err(ExecutorError::Failed(restarted)));
            assert_eq!(node.state(NAME), "exited");
        });
    }
}

#[test]
fn container_of_an_ended_task_stays_stopped() {
    run_node(async |mut node: DockerNode| {
        let controller = started(&node, &task("t")).await;
        wait_during(&controller, || node.fake.exit(NAME, 7)).await;
        check_stays_stopped(&node).await;
        check_stays_stopped(&node).await;
        assert_eq!(controller.container_status().unwrap().exit_code, 7);

        drop(controller);
        node.restart_daemon();
        node.fake.start_container(NAME);
        // The agent shuts down every task that has ended when it starts.
        let controller = node.controller(&task("t"));
        assert_eq!(controller.shutdown().await, Ok(()));
        assert_eq!(node.state(NAME), "exited");
        check_stays_stopped(&node).await;

        let calls = node.fake.calls().len();
        sleep(HOUR).await;
        assert_eq!(node.fake.calls().len(), calls, "it only waits for events");
        assert_eq!(controller.remove().await, Ok(()));
        sleep(MINUTE).await;
        assert_eq!(node.fake.followers(), 0);
    });
}

#[test]
fn container_does_not_run_before_its_task_starts() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&task("t"));
        assert_eq!(controller.prepare().await, Ok(()));
        check_stays_stopped(&node).await;
        let started = "the container was started outside of swarmd".to_owned();
        assert_eq!(controller.start().await, Err(ExecutorError::Failed(started)));
    });
}

#[test]
fn restart_policy_is_removed_from_running_and_ended_containers() {
    run_node(async |node: DockerNode| {
        let controller = started(&node, &task("t")).await;
        let check = async || {
            let policy = ["HostConfig", "RestartPolicy", "Name"];
            node.fake.change(NAME, "update", &policy, json!("always"));
            sleep(MINUTE).await;
            assert_eq!(node.fake.containers()[NAME]["HostConfig"]["RestartPolicy"]["Name"], "no");
        };
        let (result, ()) = tokio::join!(timeout(HOUR, controller.wait()), check());
        assert!(result.is_err(), "the task runs on: {result:?}");
        assert_eq!(controller.shutdown().await, Ok(()));
        check().await;
    });
}

#[test]
fn harmless_changes_are_shown_until_they_are_undone() {
    let networks = ["NetworkSettings", "Networks"];
    let more = json!({ "bridge": {}, "proxy": {} });
    let cases: [(_, &[&str], _, _, _); 5] = [
        ("pause", &["State", "Status"], json!("paused"), json!("running"), "`docker unpause`"),
        ("rename", &["Name"], json!("/other"), json!("/web.1.t"), "renamed to other"),
        ("update", &["HostConfig", "Memory"], json!(1 << 30), Value::Null, "another memory limit"),
        ("update", &["HostConfig", "MemoryReservation"], json!(1), Value::Null, "reservation"),
        ("connect", &networks, more, json!({ "bridge": {} }), "connected to proxy"),
    ];
    for (action, path, changed, undone, expected) in cases {
        run_node(async |mut node: DockerNode| {
            let controller = started(&node, &task("t")).await;
            let change = |value: &Value| node.fake.change(NAME, action, path, value.clone());
            let shown = wait_during(&controller, || change(&changed)).await;
            let is_shown =
                matches!(&shown, ExecutorError::Temporary(text) if text.ends_with(expected));
            assert!(is_shown, "{shown:?}");
            assert!(!controller.container_status().unwrap().is_unhealthy, "{action}");
            let cleared = ExecutorError::InProgress("started".to_owned());
            assert_eq!(wait_during(&controller, || change(&undone)).await, cleared);
            // The stored status may show a change that was undone while no daemon ran.
            node.restart_daemon();
            let controller = node.controller(&task("t"));
            assert_eq!(controller.wait().await, Err(cleared));
            assert!(timeout(HOUR, controller.wait()).await.is_err());
        });
    }
}

#[test]
fn paused_container_has_not_started() {
    run_node(async |node: DockerNode| {
        let controller = started(&node, &task("t")).await;
        node.fake.set_state(NAME, json!({ "Status": "paused" }));
        assert!(matches!(controller.start().await, Err(ExecutorError::Temporary(_))));
    });
}

#[test]
fn container_that_is_disconnected_from_a_network_fails() {
    for (task, left, lost) in [
        (task("t"), json!({}), "bridge"),
        (connected_task("t", &["front", "back"]), json!({ "front": {} }), "back"),
    ] {
        run_node(async |node: DockerNode| {
            let controller = started(&node, &task).await;
            let disconnect =
                || node.fake.change(NAME, "disconnect", &["NetworkSettings", "Networks"], left);

            wait_during(&controller, disconnect).await;
            assert_eq!(
                controller.container_status().unwrap().stop_reason(),
                StopReason::Disconnected
            );

            let error = format!("the container has lost its interface to the network {lost}");
            assert_eq!(controller.wait().await, Err(ExecutorError::Failed(error)));
            assert_eq!(node.state(NAME), "exited");
        });
    }
}

#[test]
fn mac_address_that_the_engine_has_not_kept_is_reported() {
    let mut task = task("t");
    let container = task.spec.as_mut().and_then(|spec| spec.container_mut()).unwrap();
    container.set_mac_address("lan", "02-42-AC-11-00-09");
    let remark = |found: &str| {
        let networks = json!({ "lan": { "MacAddress": found } });
        let inspected = json!({ "NetworkSettings": { "Networks": networks } });
        ChangeableSettings::new(&inspected).describe_lost_mac_address(&task)
    };

    assert_eq!(remark("02:42:ac:11:00:09"), None);

    let lost = remark("02:42:ac:11:00:02").unwrap();
    assert!(lost.contains("02:42:ac:11:00:02 instead of 02-42-AC-11-00-09"), "{lost}");
}
