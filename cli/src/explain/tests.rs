//! Tests of spec differences, and of the output of explanations and plans.

use protocol::{
    swarm::{
        ExplainResponse, FailedFilter, Lack, NearestMiss, PlanResponse, PlannedTask, TaskEnd,
        TaskExplanation, planned_task::Action, task_explanation::Restart,
    },
    wire::{
        Service, TaskState, UpdateConfig, list_service_statuses_response::ServiceStatus,
        update_config::UpdateOrder,
    },
};
use serde_json::{Value, json};
use swarm_client::diff::diff;
use swarm_client::resolve::NodeNames;

use super::page;

#[track_caller]
fn check(before: &Value, after: &Value, expected: &[(&str, Value, Value)]) {
    let found = diff(before, after);
    let found: Vec<_> = found.into_iter().map(|one| (one.field, one.before, one.after)).collect();
    let expected: Vec<_> = expected
        .iter()
        .map(|(field, before, after)| ((*field).to_owned(), before.clone(), after.clone()))
        .collect();
    assert_eq!(found, expected);
}

#[test]
fn differing_fields_are_named_by_their_path() {
    let null = Value::Null;
    check(&json!({"a": 1}), &json!({"a": 1}), &[]);
    check(
        &json!({"a": {"b": 1, "c": 2}}),
        &json!({"a": {"b": 3, "c": 2}}),
        &[("a.b", json!(1), json!(3))],
    );
    check(&json!({}), &json!({"a": {"b": ["x"]}}), &[("a.b", null.clone(), json!(["x"]))]);
    check(&json!({"a": {"b": "x"}}), &json!({}), &[("a.b", json!("x"), null.clone())]);
    check(&json!({}), &json!({"a": {"b": 0, "c": "", "d": []}}), &[]);
    check(&json!({"a": true}), &json!({"a": false}), &[("a", json!(true), json!(false))]);
    check(&json!({}), &json!({"global": {}}), &[("global", null, json!({}))]);
}

#[test]
fn waiting_task_names_the_remedy() {
    let lack = Lack {
        filter: "ready".to_owned(),
        text: "its availability is DRAIN".to_owned(),
        remedy: "activate the node".to_owned(),
    };
    let task = TaskExplanation {
        task_id: "t1".to_owned(),
        slot: 2,
        reason: "no suitable node".to_owned(),
        failed: vec![FailedFilter { filter: "ready".to_owned(), nodes: 3 }],
        nearest: Some(NearestMiss { node_id: "n1".to_owned(), lacks: vec![lack] }),
        ..TaskExplanation::default()
    };
    let shown = page::task(&task, "", "node-1");
    for line in [": t1", ": no suitable node", ": 3", ": node-1"] {
        assert!(shown.lines().any(|found| found.ends_with(line)), "no {line} in:\n{shown}");
    }
    assert!(shown.contains(": its availability is DRAIN; activate the node"), "{shown}");
}

#[test]
fn a_task_that_failed_names_its_exit_code_and_its_restarts() {
    let end = TaskEnd {
        task_id: "t1".to_owned(),
        state: TaskState::Failed.into(),
        error: "task: non-zero exit (3)".to_owned(),
        exit_code: Some(3),
        ..TaskEnd::default()
    };
    let failed = TaskExplanation {
        task_id: "t1".to_owned(),
        slot: 1,
        last_end: Some(end),
        restart: Restart::GaveUp.into(),
        restarts: 2,
        restarts_max: 2,
        ..TaskExplanation::default()
    };
    let check = |task: &TaskExplanation, lines: &[&str]| {
        let page = page::task(task, "", "");
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let page: Vec<_> = page.lines().map(words).collect();
        for line in lines {
            assert!(page.iter().any(|found| found == line), "no {line} in:\n{page:#?}");
        }
    };
    check(&failed, &["Exit code : 3", "Restarts : 2 of 2, gave up"]);
    let waiting = TaskExplanation {
        task_id: "t2".to_owned(),
        restart: Restart::Allowed.into(),
        restarts_max: 0,
        ..failed.clone()
    };
    let error = "Error : task: non-zero exit (3)";
    check(
        &waiting,
        &["Previous task : t1, FAILED", error, "Exit code : 3", "Restarts : at least 2"],
    );
    let nodes = NodeNames::default();
    let of_node = TaskExplanation { slot: 0, node_id: "n1".to_owned(), ..failed.clone() };
    let lines = page::failures(&[of_node], &nodes);
    assert!(lines.contains("  n1\t: task: non-zero exit (3); "), "{lines}");
    let many = vec![failed; 7];
    let lines = page::failures(&many, &nodes);
    assert!(lines.contains("Slot 1\t: task: non-zero exit (3); restarts: 2 of 2, gave up\n"));
    assert_eq!(lines.lines().count(), 7, "a head, five failures, and where the others are");
    assert_eq!(page::failures(&[TaskExplanation::default()], &nodes), "");
}

#[test]
fn a_plan_names_changes_and_nodes() {
    let changes = diff(&json!({"a": 1}), &json!({"a": 2, "b": "x"}));
    let task = PlannedTask {
        slot: 1,
        action: Action::Create.into(),
        node_id: "node-1".to_owned(),
        ..PlannedTask::default()
    };
    let plan = PlanResponse { tasks: vec![task], kept: 4, left_out: 7, ..Default::default() };
    let shown = page::plan(&changes, &plan, None, &NodeNames::default());
    assert_eq!(
        shown,
        "Changes:\n  a: 1 -> 2\n  b: \"x\"\nTasks that stay: 4\n\n\
         Slot  Action  Node    Reason\n----  ------  ----    ------\n1     CREATE  node-1  \n\
         ... and 7 more tasks\n"
    );
}

#[test]
fn a_plan_of_a_global_service_has_nodes_instead_of_slots() {
    let task = |action: Action, node: &str, reason: &str| PlannedTask {
        action: action.into(),
        reason: reason.to_owned(),
        instance_node_id: node.to_owned(),
        ..PlannedTask::default()
    };
    let tasks = vec![task(Action::Replace, "n1", ""), task(Action::Create, "n2", "port in use")];
    let plan = PlanResponse { tasks, ..PlanResponse::default() };
    let shown = page::plan(&[], &plan, None, &NodeNames::default());
    assert_eq!(
        shown,
        "Changes:\nTasks that stay: 0\n\n\
         Node  Action   Reason\n----  ------   ------\n\
         n1    REPLACE  \nn2    CREATE   port in use\n"
    );
}

#[test]
fn a_plan_says_how_an_update_proceeds_and_where_it_is_held_up() {
    let replaced = |slot, node: &str, reason: &str| PlannedTask {
        slot,
        action: Action::Replace.into(),
        node_id: node.to_owned(),
        reason: reason.to_owned(),
        ..PlannedTask::default()
    };
    let tasks = vec![
        replaced(1, "", "no suitable node"),
        replaced(2, "n1", "stops first: no room"),
        replaced(3, "", "port in use"),
    ];
    let plan = PlanResponse { tasks, ..PlanResponse::default() };
    let delay = Some(prost_types::Duration { seconds: 90, nanos: 0 });
    let order = UpdateOrder::StartFirst.into();
    for (parallelism, timing, held_up) in [
        (0, "all tasks at once, start-first", ""),
        (1, "1 task at a time, start-first, delay 1m30s", "Held up at slot 1: no suitable node\n"),
        (2, "2 tasks at a time, start-first, delay 1m30s", "Held up at slot 3: port in use\n"),
        (3, "3 tasks at a time, start-first, delay 1m30s", ""),
    ] {
        let settings = UpdateConfig { parallelism, delay, order, ..UpdateConfig::default() };
        let shown = page::plan(&[], &plan, Some(&settings), &NodeNames::default());
        let start = format!("Changes:\nTasks that stay: 0\nUpdate: {timing}\n{held_up}\nSlot ");
        assert!(shown.starts_with(&start), "{shown}");
    }
}

#[test]
fn waiting_updates_and_skipped_nodes_are_explained() {
    let waits = ["outdated tasks left: 3".to_owned()];
    let shown = page::service(&Service::default(), &ServiceStatus::default(), &waits);
    assert!(shown.lines().any(|line| line.ends_with(": outdated tasks left: 3")), "{shown}");
    let lack = Lack {
        text: "its availability is DRAIN".to_owned(),
        remedy: "activate the node".to_owned(),
        ..Lack::default()
    };
    let answer = ExplainResponse {
        excluded_nodes: vec![NearestMiss { node_id: "n1".to_owned(), lacks: vec![lack] }],
        excluded_nodes_left_out: 2,
        ..ExplainResponse::default()
    };
    let shown = page::excluded_nodes(&answer, &NodeNames::default());
    let row = shown.lines().find(|line| line.starts_with("n1")).unwrap();
    let row: Vec<_> = row.split("  ").filter(|cell| !cell.is_empty()).map(str::trim).collect();
    assert_eq!(row, ["n1", "its availability is DRAIN", "activate the node"]);
    assert!(shown.ends_with("... and 2 more nodes\n"), "{shown}");
    assert_eq!(page::excluded_nodes(&ExplainResponse::default(), &NodeNames::default()), "");
}
