//! A node can be READY before it has said what it can run.

use std::time::Duration;

use protocol::{
    objects::{Node, Task},
    wire::{TaskState, node_status::State},
};
use rollout::object::mode::scale_spec;

use super::*;

/// Whether a rollout whose task finds no node ends within half a minute.
fn gives_up(description: Option<wire::NodeDescription>) -> bool {
    let mut rig = StackRig::new();
    let mut node = wire::Node { id: "new".into(), description, ..Default::default() };
    node.status.get_or_insert_default().set_state(State::Ready);
    rig.write(|tx, _| tx.create(Node::from(node))).unwrap();

    let mut request = rig.request(CONTAINER);
    scale_spec(request.services[0].spec.as_mut().unwrap(), 1).unwrap();
    rig.submit(request, &admin()).unwrap();
    rig.settle();

    let web = rig.view.service_named("a_web").unwrap();
    let mut task = wire::Task {
        id: "task".into(),
        service_id: web.id.to_string(),
        slot: 1,
        spec: web.spec.task.clone(),
        ..Default::default()
    };
    task.set_desired_state(TaskState::Running);
    let status = task.status.get_or_insert_default();
    status.set_state(TaskState::Pending);
    status.err = "no suitable node (overlay network not available on 1 node)".into();
    rig.write(|tx, _| tx.create(Task::from(task))).unwrap();

    let mut rollouts = Rollouts::default();
    let start = tokio::time::Instant::now().into_std();
    (0..30).any(|second| {
        let now = PlanTime { wall: NOW, instant: start + Duration::from_secs(second) };
        rollouts.decide(&rig.view, STACK, now).is_some()
    })
}

#[test]
fn rollout_waits_until_a_ready_node_has_described_itself() {
    assert!(!gives_up(None));
    assert!(gives_up(Some(wire::NodeDescription::default())));
}
