//! Which containers run on while their health checks fail, and what their status says.

use protocol::{
    facts::labels::{COMPOSE_LABEL, GROUP_LABEL},
    swarm::{RestartPermit, StopReason, UnhealthyPolicy},
};
use serde_json::json;

use super::*;

const NAME: &str = "web.1.t";

const KEPT: &str = "unhealthy, and kept running: dockerexec: unhealthy container: no reply";

/// What a task is to its service.
#[derive(PartialEq)]
enum Role {
    Replica,
    OnlyReplica,
    Member,
}

/// How a task mounts its volume.
#[derive(PartialEq)]
enum Access {
    Read,
    Write,
}

/// Returns a task of a project, with a health check.
fn project_task(role: Role, access: Access) -> wire::Task {
    let test = vec!["CMD".to_owned(), "true".to_owned()];
    let volume = wire::Mount {
        r#type: wire::mount::Type::Volume.into(),
        source: "data".to_owned(),
        target: "/data".to_owned(),
        readonly: access == Access::Read,
        ..Default::default()
    };
    let container = wire::ContainerSpec {
        healthcheck: Some(wire::HealthConfig { test, ..Default::default() }),
        mounts: vec![volume],
        ..Default::default()
    };

    let permit = RestartPermit {
        is_group_member: role == Role::Member,
        is_only_replica: role == Role::OnlyReplica,
        ..Default::default()
    };
    let task = wire::Task { restart_permit: Some(permit.into()), ..task_with("t", container) };
    with_label(task, COMPOSE_LABEL)
}

fn with_label(mut task: wire::Task, label: &str) -> wire::Task {
    let labels = &mut task.service_annotations.get_or_insert_default().labels;
    labels.insert(label.to_owned(), "true".to_owned());
    task
}

fn with_policy(mut task: wire::Task, policy: UnhealthyPolicy) -> wire::Task {
    task.spec.get_or_insert_default().set_unhealthy(policy);
    task
}

fn pass_check(node: &DockerNode) {
    node.fake.set_state(NAME, json!({ "Health": { "Status": "healthy", "FailingStreak": 0 } }));
    node.fake.emit(NAME, "health_status: healthy");
}

/// Fails the third check in a row, an hour after the start of the container.
fn fail_checks(node: &DockerNode) {
    let check = json!({ "End": "2026-01-01T13:00:00Z", "Output": "no reply" });
    let health = json!({ "Status": "unhealthy", "FailingStreak": 3, "Log": [check] });
    node.fake.set_state(NAME, json!({ "StartedAt": "2026-01-01T12:00:00Z", "Health": health }));
    node.fake.emit(NAME, "health_status: unhealthy");
}

/// Starts a container that has not been checked yet.
async fn starting(node: &DockerNode, task: &wire::Task) -> Rc<dyn Controller> {
    let controller = node.controller(task);
    controller.prepare().await.unwrap();

    let report = controller.start().await;
    assert!(matches!(report, Err(ExecutorError::InProgress(_))), "{report:?}");
    assert!(controller.container_status().is_some_and(|status| status.has_health_check));

    timeout(Duration::from_secs(60), controller.start()).await.expect_err("it is not healthy");
    controller
}

/// Starts a container that passes a check, and then fails the next ones.
async fn fallen_ill(node: &DockerNode, task: &wire::Task) -> Rc<dyn Controller> {
    let controller = starting(node, task).await;
    pass_check(node);
    controller.start().await.unwrap();

    fail_checks(node);
    controller
}

/// Repeats the wait as the agent does, and returns whether the container still runs an hour later.
fn is_kept(task: &wire::Task) -> bool {
    let mut runs = false;
    run_node(async |node| {
        let controller = fallen_ill(&node, task).await;

        controller.wait().await.expect_err("the status changes");
        timeout(HOUR, controller.wait()).await.ok();
        runs = node.state(NAME) == "running";
    });
    runs
}

#[test]
fn member_of_a_group_is_kept() {
    assert!(is_kept(&project_task(Role::Member, Access::Read)));
}

#[test]
fn member_of_a_group_is_kept_without_a_permit() {
    let task = wire::Task { restart_permit: None, ..project_task(Role::Replica, Access::Read) };

    assert!(is_kept(&with_label(task, GROUP_LABEL)));
}

#[test]
fn only_replica_is_kept_if_it_has_writable_data() {
    assert!(is_kept(&project_task(Role::OnlyReplica, Access::Write)));
    assert!(!is_kept(&project_task(Role::OnlyReplica, Access::Read)));
}

#[test]
fn device_of_the_machine_is_no_data() {
    let mut task = project_task(Role::OnlyReplica, Access::Write);
    let Some(Runtime::Container(container)) = &mut task.spec.get_or_insert_default().runtime else {
        unreachable!("the task is a container");
    };
    container.mounts[0].set_type(wire::mount::Type::Bind);
    container.mounts[0].source = "/dev/null".to_owned();

    assert!(!is_kept(&task));
}

#[test]
fn only_replica_is_kept_if_its_image_declares_a_volume() {
    run_node(async |node| {
        let controller = fallen_ill(&node, &project_task(Role::OnlyReplica, Access::Read)).await;
        node.fake.change(NAME, "update", &["Config", "Volumes"], json!({ "/var/lib/db": {} }));

        assert_eq!(controller.wait().await, Err(ExecutorError::Temporary(KEPT.to_owned())));
    });
}

#[test]
fn successor_that_never_becomes_healthy_is_stopped_beside_its_predecessor() {
    run_node(async |node| {
        let mut task = project_task(Role::OnlyReplica, Access::Write);
        task.restart_permit.get_or_insert_default().has_predecessor = true;
        let controller = starting(&node, &task).await;

        fail_checks(&node);

        controller.start().await.expect_err("the stop is announced");
        controller.start().await.expect_err("it has been stopped");
        assert_eq!(node.state(NAME), "exited");
    });
}

#[test]
fn one_of_several_replicas_is_stopped() {
    assert!(!is_kept(&project_task(Role::Replica, Access::Write)));
}

#[test]
fn setting_overrides_the_default() {
    assert!(is_kept(&with_policy(
        project_task(Role::Replica, Access::Read),
        UnhealthyPolicy::Keep
    )));
    assert!(!is_kept(&with_policy(
        project_task(Role::Member, Access::Write),
        UnhealthyPolicy::Restart
    )));
}

#[test]
fn new_permit_keeps_a_running_container() {
    run_node(async |node| {
        let controller = fallen_ill(&node, &project_task(Role::Replica, Access::Read)).await;

        controller.update(&project_task(Role::Member, Access::Read)).await.unwrap();

        assert_eq!(controller.wait().await, Err(ExecutorError::Temporary(KEPT.to_owned())));
    });
}

#[test]
fn status_is_unhealthy_until_a_check_passes() {
    run_node(async |node| {
        let controller = fallen_ill(&node, &project_task(Role::Member, Access::Read)).await;
        assert_eq!(controller.wait().await, Err(ExecutorError::Temporary(KEPT.to_owned())));
        assert!(controller.container_status().unwrap().is_unhealthy);

        pass_check(&node);

        assert!(matches!(controller.wait().await, Err(ExecutorError::InProgress(_))));
        assert!(!controller.container_status().unwrap().is_unhealthy);
    });
}

#[test]
fn member_that_has_never_been_healthy_is_kept_after_its_deadline() {
    run_node(async |node| {
        let controller = starting(&node, &project_task(Role::Member, Access::Read)).await;

        fail_checks(&node);

        for _attempt in 0..2 {
            assert_eq!(controller.start().await, Err(ExecutorError::Temporary(KEPT.to_owned())));
        }
        assert!(controller.container_status().unwrap().is_unhealthy);
    });
}

#[test]
fn kept_container_that_exits_reports_its_own_code() {
    run_node(async |node| {
        let controller = fallen_ill(&node, &project_task(Role::Member, Access::Read)).await;
        controller.wait().await.expect_err("the status changes");

        node.fake.exit(NAME, 3);

        assert_eq!(controller.wait().await, Err(ExecutorError::Exit { code: 3, reason: None }));
        assert!(!controller.container_status().unwrap().is_unhealthy);
    });
}

#[test]
fn container_that_an_earlier_daemon_has_stopped_reports_its_failed_checks() {
    run_node(async |mut node| {
        let task = project_task(Role::Replica, Access::Read);
        drop(fallen_ill(&node, &task).await);
        node.fake.exit(NAME, 0);
        node.restart_daemon();

        let result = node.controller(&task).wait().await;

        let error = "dockerexec: unhealthy container: no reply".to_owned();
        assert_eq!(result, Err(ExecutorError::Failed(error)));
    });
}

#[test]
fn stop_is_reported_with_its_reason_before_it_begins() {
    run_node(async |node| {
        let controller = fallen_ill(&node, &project_task(Role::Replica, Access::Read)).await;

        let announcement = controller.wait().await.unwrap_err().to_string();

        assert!(announcement.starts_with("unhealthy, so the cluster stops it: "), "{announcement}");
        assert_eq!(controller.container_status().unwrap().stop_reason(), StopReason::Unhealthy);
        assert_eq!(node.state(NAME), "running");
    });
}

#[test]
fn reason_of_a_stop_lasts_until_the_next_run() {
    run_node(async |node| {
        let controller = fallen_ill(&node, &project_task(Role::Replica, Access::Read)).await;
        controller.wait().await.expect_err("the stop is announced");
        controller.wait().await.expect_err("it has been stopped");
        assert_eq!(controller.container_status().unwrap().stop_reason(), StopReason::Unhealthy);

        controller.restart().await.unwrap();

        assert_eq!(controller.container_status().unwrap().stop_reason(), StopReason::None);
    });
}
