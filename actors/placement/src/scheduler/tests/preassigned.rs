//! Preassigned and outdated tasks, and how decisions are written.

use super::*;

fn bound(id: &str, node: &str) -> Task {
    Task { node_id: node.into(), slot: 0, ..task(id) }
}

fn service(version: u64) -> protocol::objects::Service {
    let spec_version = Some(wire::Version { index: version });
    wire::Service { id: "s".to_owned(), spec_version, ..Default::default() }.into()
}

fn replace_service(tx: &mut Transaction, version: u64) {
    let meta = tx.service(&"s".into()).expect("there").meta;
    tx.update(protocol::objects::Service { meta, ..service(version) }).unwrap();
}

fn texts_of(decisions: &[SchedulingDecision]) -> Vec<String> {
    decisions.iter().map(text).collect()
}

#[test]
fn assigned() {
    let mut waiting = task("t");
    waiting.status.err = "no suitable node".into();
    waiting.status.message = "pending task scheduling".into();
    let decisions = decide_all(&mut board(with([plain("a").into(), waiting.into()])));
    let result = decisions[0].result(NOW);
    let status = &result.status;
    assert_eq!(result.node_id.as_str(), "a", "node");
    assert_eq!(status.state, TaskState::ASSIGNED, "state");
    assert_eq!(&*status.message, "scheduler assigned task to node", "message");
    assert_eq!(&*status.err, "", "err is cleared");
    assert_eq!(status.timestamp, Some(NOW));
}

#[test]
fn preassigned_fits() {
    let decisions = decide_all(&mut board(with([plain("a").into(), bound("t", "a").into()])));
    let result = decisions[0].result(NOW);
    assert_eq!(result.status.state, TaskState::ASSIGNED, "the node is confirmed");
    assert_eq!(&*result.status.message, "scheduler confirmed task can run on preassigned node");
    assert_eq!(result.node_id.as_str(), "a");
}

#[test]
fn preassigned_does_not_fit() {
    let mut big = bound("t", "a");
    big.spec = reserving("", 2_000_000_000, 0).spec;
    let user = running(reserving("x", 1, 0), "a");
    let view = with([plain("a").into(), plain("b").into(), user.into(), big.into()]);
    let mut board = board(view.clone());
    let decisions = decide_all(&mut board);
    let row = "the filter text alone";
    assert_eq!(texts_of(&decisions), ["insufficient resources on 1 node"], "{row}");
    let result = decisions[0].result(NOW);
    assert_eq!(result.status.state, TaskState::PENDING, "it stays pending");
    assert_eq!(result.status.timestamp, Some(NOW), "the timestamp is new");
    let view = carry_out(&mut board, &view, decisions);
    assert_eq!(texts_of(&decide_all(&mut board)), [""; 0], "the reason is written once");
    commit(&mut board, &view, |tx| {
        tx.remove(protocol::objects::Kind::Task, protocol::id::TaskId::from("x").as_id())
            .map(drop)
            .unwrap();
    });
    assert_eq!(texts_of(&decide_all(&mut board)), ["t@a"], "it is tried again");
}

#[test]
fn preassigned_task_does_not_get_a_reason_again_that_is_in_flight() {
    let big = |id| Task { spec: reserving("", 5_000_000_000, 0).spec, ..bound(id, "a") };
    let view = with([plain("a").into(), big("t").into()]);
    let mut board = board(view.clone());
    let decisions = decide_all(&mut board);
    assert_eq!(texts_of(&decisions), ["insufficient resources on 1 node"]);
    // All tasks are evaluated again before the reason is committed.
    let view = commit(&mut board, &view, |tx| tx.create(plain("b")).unwrap());
    assert_eq!(texts_of(&decide_all(&mut board)), [""; 0], "the reason is in flight");
    commit(&mut board, &view, |tx| {
        let meta = tx.node(&"a".into()).expect("there").meta;
        tx.update(Node { meta, ..node("a", drained) }).unwrap();
    });
    let changed = decide_all(&mut board);
    assert_eq!(texts_of(&changed), ["1 node not available for new tasks"], "it is another reason");
    board.requeue(&changed[0]);
    assert_eq!(texts_of(&decide_all(&mut board)), texts_of(&changed), "it was not written");
}

#[test]
fn preassigned_task_comes_first_and_uses_resources() {
    let one = |task: Task| Task { spec: reserving("", 2_000_000_000, 0).spec, ..task };
    let objects = [plain("a").into(), one(task("1")).into(), one(bound("2", "a")).into()];
    let full = "no suitable node (insufficient resources on 1 node)";
    assert_eq!(outcome(objects), ["2@a", full], "preassigned tasks first");
}

#[test]
fn preassigned_to_an_unknown_node() {
    let view = with([bound("t", "a").into()]);
    let mut board = board(view.clone());
    assert_eq!(texts_of(&decide_all(&mut board)), [""; 0], "unknown node: no decision");
    commit(&mut board, &view, |tx| tx.create(plain("a")).unwrap());
    assert_eq!(texts_of(&decide_all(&mut board)), ["t@a"]);
}

#[test]
fn no_suitable_node_keeps_the_message() {
    let mut waiting = task("t");
    waiting.status.message = "pending task scheduling".into();
    let decisions = decide_all(&mut board(with([waiting.into()])));
    let result = decisions[0].result(NOW);
    assert_eq!(&*result.status.err, "no suitable node", "no filter texts");
    assert_eq!(&*result.status.message, "pending task scheduling", "the message is unchanged");
}

#[test]
fn reason_is_written_once_and_again_when_it_changes() {
    let view = with([node("a", drained).into(), reserving("t", i64::MAX, 0).into()]);
    let mut board = board(view.clone());
    let decisions = decide_all(&mut board);
    assert_eq!(decisions.len(), 1);
    let view = carry_out(&mut board, &view, decisions);
    assert_eq!(texts_of(&decide_all(&mut board)), [""; 0], "the same reason is not written again");
    commit(&mut board, &view, |tx| tx.create(plain("b")).unwrap());
    let both = "no suitable node (1 node not available for new tasks; \
                insufficient resources on 1 node)";
    assert_eq!(texts_of(&decide_all(&mut board)), [both]);
}

#[test]
fn task_of_a_removed_service_is_not_scheduled() {
    let stray = Task { service_id: "gone".into(), ..task("t") };
    let view = with([node("a", drained).into(), stray.into()]);
    let mut board = board(view.clone());
    assert_eq!(texts_of(&decide_all(&mut board)), [""; 0], "its service is gone");
    commit(&mut board, &view, |tx| tx.create(plain("b")).unwrap());
    assert_eq!(texts_of(&decide_all(&mut board)), [""; 0], "it is not queued again");
}

#[test]
fn task_without_a_service_gets_a_reason() {
    let alone = Task { service_id: "".into(), spec_version: None, slot: 0, ..task("t") };
    let reasons = outcome([node("a", drained).into(), alone.into()]);
    assert_eq!(reasons, ["no suitable node (1 node not available for new tasks)"]);
}

#[test]
fn outdated_task_is_not_scheduled() {
    let view = with([node("a", drained).into(), task("t").into()]);
    let mut board = board(view.clone());
    let view = commit(&mut board, &view, |tx| replace_service(tx, 2));
    let row = "outdated tasks are not queued again";
    assert_eq!(texts_of(&decide_all(&mut board)), [""; 0], "{row}");
    let view = commit(&mut board, &view, |tx| tx.create(plain("b")).unwrap());
    assert_eq!(texts_of(&decide_all(&mut board)), [""; 0], "{row}");
    commit(&mut board, &view, |tx| {
        let mut task = tx.task(&"t".into()).expect("there").as_ref().clone();
        task.desired_state = TaskState::SHUTDOWN;
        task.status.err = "no suitable node".into();
        tx.update(task).unwrap();
    });
    let decisions = decide_all(&mut board);
    assert_eq!(texts_of(&decisions), ["t stopped"], "outdated and stopping");
    let result = decisions[0].result(NOW);
    assert_eq!((result.status.state, &*result.status.err), (TaskState::SHUTDOWN, ""));
}

#[test]
fn pending_task_is_scheduled_again_after_a_rollback() {
    let view = with([node("a", drained).into(), task("t").into()]);
    let mut board = board(view.clone());
    let view = commit(&mut board, &view, |tx| replace_service(tx, 2));
    assert_eq!(texts_of(&decide_all(&mut board)), [""; 0], "it is outdated");
    let view = commit(&mut board, &view, |tx| tx.create(plain("b")).unwrap());
    assert_eq!(texts_of(&decide_all(&mut board)), [""; 0], "it still is");
    commit(&mut board, &view, |tx| replace_service(tx, 1));
    assert_eq!(texts_of(&decide_all(&mut board)), ["t@b"], "it is up to date again");
}

#[test]
fn scaled_service_keeps_its_pending_tasks() {
    let view = with([node("a", drained).into(), task("t").into()]);
    let mut board = board(view.clone());
    let view = commit(&mut board, &view, |tx| {
        let spec = wire::ServiceSpec {
            task: Some((*tx.task(&"t".into()).expect("there").spec).clone()),
            ..wire::ServiceSpec::default()
        };
        let meta = tx.service(&"s".into()).expect("there").meta;
        let spec = Arc::new(spec);
        tx.update(protocol::objects::Service { meta, spec, ..service(2) }).unwrap();
    });
    assert!(texts_of(&decide_all(&mut board))[0].starts_with("no suitable node"));
    commit(&mut board, &view, |tx| tx.create(plain("b")).unwrap());
    assert_eq!(texts_of(&decide_all(&mut board)), ["t@b"]);
}

#[test]
fn decision_is_written_only_if_it_is_still_valid() {
    let view = with([plain("a").into(), task("t").into()]);
    let decisions = decide_all(&mut board(view.clone()));
    let write = |change: &dyn Fn(&mut Transaction)| {
        let mut tx = Transaction::begin(&view);
        change(&mut tx);
        let tx = tx.seal(2, NOW).view;
        let mut tx = Transaction::begin(&tx);
        let failed = write(&mut tx, decisions.clone());
        (failed.len(), tx.task(&"t".into()).map(|task| task.status.state))
    };
    assert_eq!(write(&|_| {}), (0, Some(TaskState::ASSIGNED)), "nothing has changed");
    let gone = |tx: &mut Transaction| {
        let id = protocol::id::TaskId::from("t");
        tx.remove(protocol::objects::Kind::Task, id.as_id()).unwrap();
    };
    assert_eq!(write(&gone), (1, None), "the task is gone");
    let changed = |tx: &mut Transaction| {
        let task = tx.task(&"t".into()).expect("there").as_ref().clone();
        tx.update(task).unwrap();
    };
    let row = "the task has changed";
    assert_eq!(write(&changed), (1, Some(TaskState::PENDING)), "{row}");
    let away = |tx: &mut Transaction| {
        let meta = tx.node(&"a".into()).expect("there").meta;
        tx.update(Node { meta, ..node("a", drained) }).unwrap();
    };
    let row = "the node is no longer ready";
    assert_eq!(write(&away), (1, Some(TaskState::PENDING)), "{row}");
}

#[test]
fn failed_assignment_is_decided_again() {
    let view = with([plain("a").into(), reserving("t", 2_000_000_000, 0).into()]);
    let mut board = board(view);
    let decisions = decide_all(&mut board);
    assert_eq!(texts_of(&decisions), ["t@a"]);
    assert!(board.is_idle());
    board.requeue(&decisions[0]);
    board.verify();
    assert_eq!(texts_of(&decide_all(&mut board)), ["t@a"], "it is queued again");
}

#[test]
fn failure_of_an_outdated_decision_keeps_the_newer_one() {
    let view = with([plain("a").into(), reserving("t", 2_000_000_000, 0).into()]);
    let mut board = board(view.clone());
    let first = decide_all(&mut board);
    // Another transaction changes the task before the first decision is written.
    commit(&mut board, &view, |tx| {
        let task = tx.task(&"t".into()).expect("there").as_ref().clone();
        tx.update(task).unwrap();
    });
    assert_eq!(texts_of(&decide_all(&mut board)), ["t@a"]);
    board.requeue(&first[0]);
    board.verify();
    assert_eq!(texts_of(&decide_all(&mut board)), [""; 0], "the second decision stands");
}
