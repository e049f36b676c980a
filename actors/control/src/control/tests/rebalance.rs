//! Requests to move the tasks of a service to emptier nodes.

use std::sync::Arc;

use protocol::{
    objects::{Task, TaskState, TaskStatus},
    swarm::RebalanceResponse,
    wire::{GlobalService, ServiceSpec, node_spec::Availability, service_spec::Mode},
};

use super::{
    NOW, View,
    advisor::{MIB, node, nodes, wanted},
    refusal,
    service::create,
    write,
};
use crate::control::{
    Error,
    logic::{plan::PlanTime, rebalance},
};

/// The service `s1`, whose tasks run on the node `small`, beside a new node.
fn with_tasks(count: u64, update_iteration: u32) -> View {
    let spec = wanted(count, 0);
    let view = create(&nodes(), "s1", spec.clone()).unwrap();
    let spec = Arc::new(spec.task.unwrap());
    let written = write(&view, |transaction| {
        transaction.create(node("new", 32 * MIB, Availability::Active))?;
        (1..=count).try_for_each(|slot| {
            transaction.create(Task {
                id: format!("t{slot:03}").as_str().into(),
                service_id: "s1".into(),
                slot,
                node_id: "small".into(),
                spec_version: Some(0),
                spec: spec.clone(),
                desired_state: TaskState::RUNNING,
                status: TaskStatus { state: TaskState::RUNNING, ..TaskStatus::default() },
                update_iteration,
                ..Task::default()
            })
        })
    });
    written.unwrap()
}

fn plan(view: &View, id: &str) -> Result<RebalanceResponse, Error> {
    let instant = tokio::time::Instant::now().into_std();
    rebalance::plan(view, id, PlanTime { wall: NOW, instant })
}

fn refused(view: &View, id: &str) -> String {
    refusal(&plan(view, id).expect_err("refused"))
}

#[test]
fn planned_moves_start_once() {
    let view = with_tasks(4, 0);
    let planned = plan(&view, "s1").unwrap();
    let moves = planned.moves.iter().map(|one| (&*one.from_node_id, &*one.to_node_id));
    assert_eq!(moves.collect::<Vec<_>>(), [("small", "new"); 2]);
    assert_eq!(planned.left_out, 0);
    let view = write(&view, |transaction| rebalance::start(transaction, &planned.moves)).unwrap();
    let marked = view.tasks().filter(|task| task.must_move).map(|task| task.slot);
    let mut slots: Vec<_> = planned.moves.iter().map(|one| one.slot).collect();
    slots.sort_unstable();
    assert_eq!(marked.collect::<Vec<_>>(), slots);
    let expected = "FP: service s1 cannot be rebalanced: some of its tasks are still moving";
    assert_eq!(refused(&view, "s1"), expected);
}

#[test]
fn moves_beyond_the_limit_have_to_wait() {
    let planned = plan(&with_tasks(300, 0), "s1").unwrap();
    assert_eq!((planned.moves.len(), planned.left_out), (100, 50));
}

#[test]
fn request_moves_tasks_that_an_update_has_just_created() {
    let planned = plan(&with_tasks(4, 1), "s1").unwrap();
    assert_eq!((planned.moves.len(), planned.left_out), (2, 0));
}

#[test]
fn only_replicated_services_are_rebalanced() {
    let mode = Some(Mode::Global(GlobalService {}));
    let view = create(&nodes(), "s1", ServiceSpec { mode, ..wanted(1, 0) }).unwrap();
    let expected =
        "FP: service s1 cannot be rebalanced: only the tasks of replicated services move";
    assert_eq!(refused(&view, "s1"), expected);
    assert_eq!(refused(&view, "s9"), "NF: service s9 not found");
}
