//! How the conditions of nodes affect placement.

use protocol::{
    condition::{ConditionKind, NodeCondition},
    container_option::KEEP_IMAGE_VOLUMES,
};

use super::*;

/// A node for processes and containers that has one condition.
fn node_with(id: &str, kind: ConditionKind) -> Object {
    let node = node(id, |node| {
        let docker = wire::PluginDescription { r#type: "Runtime".into(), name: "docker".into() };
        let description = node.description.get_or_insert_default();
        description.engine.get_or_insert_default().plugins.push(docker);
        description.set_condition(NodeCondition::new(kind, "details"));
    });
    node.into()
}

fn redis(id: &str) -> Object {
    let container = wire::ContainerSpec { image: "redis".to_owned(), ..Default::default() };
    asking(id, |spec| spec.runtime = Some(wire::task_spec::Runtime::Container(container))).into()
}

#[test]
fn node_whose_engine_is_down_gets_no_containers() {
    for kind in [ConditionKind::EngineStopped, ConditionKind::EngineHung] {
        let reasons = outcome([node_with("a", kind), redis("t")]);
        assert_eq!(reasons, ["no suitable node (engine stopped or not answering on 1 node)"]);
    }
}

#[test]
fn node_whose_engine_is_down_gets_processes() {
    assert_eq!(outcome([node_with("a", ConditionKind::EngineStopped), task("t").into()]), ["t@a"]);
}

#[test]
fn containers_avoid_a_full_engine_disk() {
    let full = node_with("a", ConditionKind::EngineDiskFull);
    let low = node_with("b", ConditionKind::EngineDiskLow);
    assert_eq!(outcome([full, low, redis("t"), redis("u")]), ["t@b", "u@b"]);
}

#[test]
fn only_node_gets_containers_despite_a_full_engine_disk() {
    assert_eq!(outcome([node_with("a", ConditionKind::EngineDiskFull), redis("t")]), ["t@a"]);
}

#[test]
fn task_whose_image_has_no_volumes_does_not_wait_for_its_last_engine() {
    let mut container = wire::ContainerSpec { image: "web".to_owned(), ..Default::default() };
    container.add_option(KEEP_IMAGE_VOLUMES, "true").expect("a known option");
    let runtime = wire::task_spec::Runtime::Container(container);
    let next = asking("t", |spec| spec.runtime = Some(runtime));
    let failed = Task {
        id: "old".into(),
        node_id: "a".into(),
        running_since: 1,
        desired_state: TaskState::SHUTDOWN,
        status: TaskStatus { state: TaskState::FAILED, ..TaskStatus::default() },
        ..next.clone()
    };

    let stopped = node_with("a", ConditionKind::EngineStopped);
    let working = node_with("b", ConditionKind::EngineDiskLow);
    assert_eq!(outcome([stopped, working, failed.into(), next.into()]), ["t@b"]);
}
