//! What users are told about a node whose `swarmd` is too old.

use protocol::{
    objects::{Node, Task, TaskState, TaskStatus},
    release::Release,
    swarm::{ExplainRequest, ExplainResponse, NearestMiss},
    wire::{self, NodeRole, ServiceSpec, node_spec::Availability, service_spec::Mode},
};

use super::{
    NOW, View,
    advisor::{MIB, node, wanted},
    refusal, write,
};
use crate::control::{
    logic::{self, explain, service},
    validate::ValidService,
};

/// Returns a cluster whose only node, `old`, runs a retired release.
fn cluster() -> View {
    let description = Some(wire::NodeDescription::of_swarmd(Release::of("0.5.0")).into());
    let old = Node { description, ..node("old", MIB, Availability::Active) };

    write(&View::default(), |transaction| transaction.create(old)).unwrap()
}

fn cluster_with(spec: ServiceSpec) -> View {
    let valid = ValidService::try_from(Some(spec)).unwrap();

    write(&cluster(), |transaction| service::create(transaction, "s".into(), &valid, NOW)).unwrap()
}

fn explained(view: &View) -> ExplainResponse {
    explain::answer(view, &ExplainRequest { service_id: "s".into(), ..Default::default() }).unwrap()
}

#[track_caller]
fn assert_advises_upgrade(node: &NearestMiss) {
    let remedies = Vec::from_iter(node.lacks.iter().map(|lack| lack.remedy.clone()));

    assert_eq!(remedies, [format!("upgrade swarmd there to {}", Release::own())]);
}

#[test]
fn waiting_task_names_the_release() {
    let spec = wanted(1, 0);
    let task = Task {
        id: "t".into(),
        service_id: "s".into(),
        slot: 1,
        spec: spec.task.clone().unwrap().into(),
        desired_state: TaskState::RUNNING,
        status: TaskStatus { state: TaskState::PENDING, ..TaskStatus::default() },
        ..Task::default()
    };
    let view = write(&cluster_with(spec), |transaction| transaction.create(task)).unwrap();

    assert_advises_upgrade(explained(&view).tasks[0].nearest.as_ref().unwrap());
}

#[test]
fn global_service_names_the_release() {
    let spec = ServiceSpec { mode: Some(Mode::Global(wire::GlobalService {})), ..wanted(1, 0) };

    assert_advises_upgrade(&explained(&cluster_with(spec)).excluded_nodes[0]);
}

#[test]
fn retired_node_is_not_promoted() {
    let view = cluster();
    let version = view.node(&"old".into()).unwrap().meta.version;
    let spec = wire::NodeSpec { desired_role: NodeRole::Manager.into(), ..Default::default() };

    let outcome = write(&view, |transaction| {
        logic::node::update(transaction, "old", version, spec, &Default::default())
    });

    let text = refusal(&outcome.unwrap_err());
    assert!(text.starts_with("FP: node old cannot be a manager"), "{text}");
}
