//! Explanations for viewers.

use protocol::{
    objects::{Service, Task, TaskState, TaskStatus},
    swarm::ExplainRequest,
    wire::{UpdateStatus, update_status::UpdateState},
};

use super::{NOW, View, advisor, write};
use crate::control::{
    logic::{explain, service, viewer},
    validate::ValidService,
};

const HOOK_ERROR: &str = "post_start[0] has failed: hunter2";

fn task(id: &str, desired_state: TaskState, state: TaskState, error: &str) -> Task {
    Task {
        id: id.into(),
        service_id: "s1".into(),
        slot: 1,
        node_id: "small".into(),
        spec_version: Some(0),
        desired_state,
        status: TaskStatus { state, err: error.into(), ..TaskStatus::default() },
        ..Task::default()
    }
}

/// Returns a view with the service `s1` and these tasks.
fn view_with(tasks: Vec<Task>) -> View {
    let valid = ValidService::try_from(Some(advisor::wanted(1, 0))).unwrap();
    let view = write(&advisor::nodes(), |tx| service::create(tx, "s1".into(), &valid, NOW));

    write(&view.unwrap(), |tx| tasks.into_iter().try_for_each(|task| tx.create(task))).unwrap()
}

#[track_caller]
fn assert_only_the_cause_is_hidden(view: &View, request: &ExplainRequest) {
    let whole = format!("{:?}", explain::answer(view, request).unwrap());
    let visible = format!("{:?}", viewer::explain(view, request).unwrap());

    assert!(whole.contains(HOOK_ERROR), "{whole}");
    assert_eq!(visible, whole.replace(HOOK_ERROR, "post_start[0] has failed"));
}

#[test]
fn paused_update_names_its_failed_task_without_the_cause() {
    let view = view_with(vec![task("t1", TaskState::SHUTDOWN, TaskState::FAILED, HOOK_ERROR)]);
    let mut paused = Service::clone(view.service(&"s1".into()).unwrap());
    let status = UpdateStatus {
        state: UpdateState::Paused.into(),
        message: "update paused due to failure or early termination of task t1".into(),
        ..Default::default()
    };
    paused.update_status = Some(status);
    let view = write(&view, |tx| tx.update(paused)).unwrap();

    let request = ExplainRequest { service_id: "s1".into(), ..Default::default() };
    assert_only_the_cause_is_hidden(&view, &request);
}

#[test]
fn pending_task_does_not_quote_the_cause_of_its_predecessor() {
    let view = view_with(vec![
        task("t1", TaskState::SHUTDOWN, TaskState::RUNNING, HOOK_ERROR),
        task("t2", TaskState::READY, TaskState::PENDING, ""),
    ]);

    let request = ExplainRequest { task_id: "t2".into(), ..Default::default() };
    assert_only_the_cause_is_hidden(&view, &request);
}

#[test]
fn reason_of_the_scheduler_stays_whole() {
    let reason = "no suitable node (missing plugin: nfs)";
    let view = view_with(vec![task("t1", TaskState::RUNNING, TaskState::PENDING, reason)]);
    let request = ExplainRequest { task_id: "t1".into(), ..Default::default() };

    assert_eq!(viewer::explain(&view, &request).unwrap().tasks[0].reason, reason);
}
