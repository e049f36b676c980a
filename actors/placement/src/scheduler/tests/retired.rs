//! Nodes that get no tasks, or only those of SwarmKit, because of the program that they run.

use protocol::{container_option::KEEP_IMAGE_VOLUMES, swarm::DeclaredVolumes};

use super::*;
use crate::scheduler::MissingRequirement;

fn retired(id: &str) -> Node {
    node(id, |node| node.description.get_or_insert_default().set_version("0.5.0"))
}

fn docker(id: &str) -> Node {
    node(id, |node| node.description.get_or_insert_default().engine = Some(Default::default()))
}

fn swarmd(id: &str) -> Node {
    node(id, |node| node.description = Some(wire::NodeDescription::of_swarmd(Release::own())))
}

fn missing_on(node: Node, task: &Task) -> Vec<MissingRequirement> {
    let mut tx = Transaction::begin(&View::default());
    tx.create(node).unwrap();

    explain(&tx, task).closest.map(|closest| closest.lacks).unwrap_or_default()
}

#[test]
fn retired_node_gets_no_task() {
    let reasons = outcome([retired("a").into(), task("t").into()]);

    assert_eq!(reasons, ["no suitable node (swarmd too old on 1 node)"]);
    assert_eq!(missing_on(retired("a"), &task("t")), [MissingRequirement::Release]);
}

#[test]
fn tasks_go_to_the_other_nodes() {
    let objects = [retired("a").into(), plain("b").into(), task("t").into(), task("u").into()];

    assert_eq!(outcome(objects), ["t@b", "u@b"]);
}

#[test]
fn task_waits_for_a_retired_node_that_has_the_volumes_of_its_image() {
    let mut container = wire::ContainerSpec { image: "db".to_owned(), ..Default::default() };
    container.add_option(KEEP_IMAGE_VOLUMES, "true").expect("a known option");
    let runtime = wire::task_spec::Runtime::Container(container);
    let next = asking("t", |spec| spec.runtime = Some(runtime));

    let image_volumes = Some(DeclaredVolumes::new(&["/data".to_owned()]).into());
    let container = Some(wire::ContainerStatus { image_volumes, ..Default::default() }.into());
    let failed = Task {
        id: "old".into(),
        node_id: "a".into(),
        running_since: 1,
        desired_state: TaskState::SHUTDOWN,
        status: TaskStatus { state: TaskState::FAILED, container, ..TaskStatus::default() },
        ..next.clone()
    };

    let placed = outcome([retired("a").into(), swarmd("b").into(), failed.into(), next.into()]);

    assert!(placed[0].contains("swarmd too old"), "{placed:?}");
}

#[test]
fn task_with_one_of_our_settings_is_kept_from_docker() {
    let task = asking("t", |spec| {
        let container = wire::ContainerSpec { image: "redis".to_owned(), ..Default::default() };
        spec.runtime = Some(wire::task_spec::Runtime::Container(container));
        spec.set_unhealthy(protocol::swarm::UnhealthyPolicy::Keep);
    });
    let name = "the setting unhealthy".to_owned();

    assert!(!fits(docker("a"), &task));
    assert_eq!(missing_on(docker("a"), &task), [MissingRequirement::Extension { name }]);
    assert!(fits(swarmd("a"), &task));
}
