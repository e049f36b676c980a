//! How the scheduler loads the store and applies changes, and which failures count.

use std::time::Duration;

use protocol::objects::Kind;

use super::*;

fn texts_of(board: &mut SchedulerState) -> Vec<String> {
    decide_all(board).iter().map(text).collect()
}

fn none() -> Vec<String> {
    Vec::new()
}

/// A task that reserves two CPUs, which is all that a node has.
fn big(id: &str) -> Task {
    reserving(id, 2_000_000_000, 0)
}

fn in_state(task: Task, state: TaskState) -> Task {
    let status = TaskStatus { state, ..task.status.clone() };
    Task { status, ..task }
}

fn change(
    board: &mut SchedulerState,
    view: &View,
    id: &str,
    change: impl FnOnce(&mut Task),
) -> View {
    commit(board, view, |tx| {
        let mut task = tx.task(&id.into()).expect("there").as_ref().clone();
        change(&mut task);
        tx.update(task).unwrap();
    })
}

#[test]
fn initial_load() {
    let bound = |task: Task| Task { node_id: "a".into(), ..task };
    let unwanted = |task: Task| Task { desired_state: TaskState::SHUTDOWN, ..task };
    let cases = [
        ("NEW is ignored", in_state(task("t"), TaskState::NEW), none()),
        ("PENDING", task("t"), vec!["t@a".to_owned()]),
        ("PENDING, desired > COMPLETE", unwanted(task("t")), none()),
        ("PENDING with a node", Task { slot: 0, ..bound(task("t")) }, vec!["t@a".to_owned()]),
        ("PENDING with a node, desired > COMPLETE", unwanted(bound(task("t"))), none()),
        ("ASSIGNED", in_state(bound(task("t")), TaskState::ASSIGNED), none()),
        ("FAILED", in_state(task("t"), TaskState::FAILED), none()),
    ];
    for (row, task, expected) in cases {
        assert_eq!(outcome([plain("a").into(), task.into()]), expected, "initial load: {row}");
    }
    for state in [TaskState::ASSIGNED, TaskState::STARTING, TaskState::RUNNING] {
        let held = in_state(bound(big("x")), state);
        let outcomes = outcome([plain("a").into(), held.into(), big("t").into()]);
        let full = "no suitable node (insufficient resources on 1 node)";
        assert_eq!(outcomes, [full], "counts on its node in {state}");
    }
    for state in [TaskState::COMPLETE, TaskState::FAILED, TaskState::ORPHANED] {
        let held = in_state(bound(big("x")), state);
        let outcomes = outcome([plain("a").into(), held.into(), big("t").into()]);
        assert_eq!(outcomes, ["t@a"], "does not count in {state}");
    }
}

#[test]
fn task_changes_are_applied() {
    let view = with([plain("a").into()]);
    let mut board = board(view.clone());
    let view = commit(&mut board, &view, |tx| {
        tx.create(in_state(big("1"), TaskState::NEW)).unwrap();
    });
    assert_eq!(texts_of(&mut board), none(), "before PENDING it is not scheduled");
    let view = change(&mut board, &view, "1", |task| task.status.state = TaskState::PENDING);
    let decisions = decide_all(&mut board);
    assert_eq!(text(&decisions[0]), "1@a", "PENDING without a node");
    let view = carry_out(&mut board, &view, decisions);
    assert_eq!(texts_of(&mut board), none());
    let view = commit(&mut board, &view, |tx| tx.create(big("2")).unwrap());
    let full = "no suitable node (insufficient resources on 1 node)";
    assert_eq!(texts_of(&mut board), [full], "a new task");
    let view = change(&mut board, &view, "1", |task| task.status.state = TaskState::RUNNING);
    assert_eq!(texts_of(&mut board), none(), "RUNNING frees nothing");
    let view = change(&mut board, &view, "1", |task| task.status.state = TaskState::COMPLETE);
    let decisions = decide_all(&mut board);
    assert_eq!(text(&decisions[0]), "2@a", "COMPLETE frees the node");
    let view = carry_out(&mut board, &view, decisions);
    let view = commit(&mut board, &view, |tx| tx.create(big("3")).unwrap());
    assert_eq!(texts_of(&mut board), [full]);
    let view = commit(&mut board, &view, |tx| {
        tx.remove(Kind::Task, protocol::id::TaskId::from("2").as_id()).unwrap();
    });
    assert_eq!(texts_of(&mut board), ["3@a"], "a removed task frees the node");
    let view = commit(&mut board, &view, |tx| {
        tx.create(running(big("4"), "a")).unwrap();
        tx.create(plain("b")).unwrap();
        tx.create(running(big("5"), "b")).unwrap();
        tx.create(big("6")).unwrap();
    });
    let both = "no suitable node (insufficient resources on 2 nodes)";
    assert_eq!(texts_of(&mut board), [both], "new tasks that already run count");
    commit(&mut board, &view, |tx| {
        tx.remove(Kind::Task, protocol::id::TaskId::from("6").as_id()).unwrap();
        tx.create(Task { node_id: "b".into(), slot: 0, ..task("7") }).unwrap();
    });
    assert_eq!(texts_of(&mut board), ["7@b"], "a preassigned task");
}

#[test]
fn withdrawn_assignment_frees_its_node_for_other_tasks() {
    let mut waiting = big("2");
    waiting.status.err = "no suitable node (insufficient resources on 1 node)".into();
    let view = with([plain("a").into(), big("1").into(), waiting.into()]);
    let check = |row, write: fn(&mut Transaction)| {
        let mut board = board(view.clone());
        assert_eq!(texts_of(&mut board), ["1@a"], "the other task already shows its reason");
        commit(&mut board, &view, write);
        assert_eq!(texts_of(&mut board), ["2@a"], "{row} while the assignment is in flight");
    };
    check("deleted", |tx| {
        tx.remove(Kind::Task, protocol::id::TaskId::from("1").as_id()).unwrap();
    });
    check("scaled down", |tx| {
        let task = tx.task(&"1".into()).expect("there").as_ref().clone();
        tx.update(Task { desired_state: TaskState::REMOVE, ..task }).unwrap();
    });
}

#[test]
fn node_changes_are_applied() {
    let view = with([running(big("x"), "b").into(), big("t").into()]);
    let mut board = board(view.clone());
    assert_eq!(texts_of(&mut board), ["no suitable node"]);
    let view = commit(&mut board, &view, |tx| tx.create(plain("b")).unwrap());
    let full = "no suitable node (insufficient resources on 1 node)";
    assert_eq!(texts_of(&mut board), [full], "a new node has the tasks that run on it");
    let view = commit(&mut board, &view, |tx| {
        let meta = tx.node(&"b".into()).expect("there").meta;
        let larger = node("b", |node| {
            let description = node.description.as_mut().expect("a description");
            description.resources.as_mut().expect("resources").nano_cpus = 4_000_000_000;
        });
        tx.update(Node { meta, ..larger }).unwrap();
    });
    let decisions = decide_all(&mut board);
    assert_eq!(text(&decisions[0]), "t@b", "a changed node keeps its tasks");
    let view = carry_out(&mut board, &view, decisions);
    let view = commit(&mut board, &view, |tx| {
        tx.remove(Kind::Node, protocol::id::NodeId::from("b").as_id()).unwrap();
        tx.create(task("u")).unwrap();
    });
    assert_eq!(texts_of(&mut board), ["no suitable node"], "a removed node");
    commit(&mut board, &view, |tx| tx.create(plain("c")).unwrap());
    assert_eq!(texts_of(&mut board), ["u@c"], "an index is reused");
}

#[test]
fn reason_is_written_again_only_if_the_main_cause_changes() {
    let waiting = ["1", "2", "3"].map(|id| big(id).into());
    let busy = ["a", "b", "c"].map(|id| Object::from(running(big(&format!("on {id}")), id)));
    let nodes = ["a", "b", "c"].map(|id| plain(id).into());
    let view = with(nodes.into_iter().chain(busy).chain(waiting));
    let mut board = board(view.clone());
    let decisions = decide_all(&mut board);
    assert_eq!(decisions.len(), 3);
    let mut view = carry_out(&mut board, &view, decisions);
    let drain = |id: &'static str| {
        move |tx: &mut Transaction| {
            let meta = tx.node(&id.into()).expect("there").meta;
            tx.update(Node { meta, ..node(id, drained) }).unwrap();
        }
    };
    for id in ["a", "b"] {
        view = commit(&mut board, &view, drain(id));
        assert_eq!(texts_of(&mut board), none(), "{id} is drained");
        assert_eq!(texts_of(&mut super::board(view.clone())), none(), "nor by a new leader");
    }
    view = commit(&mut board, &view, |tx| tx.create(big("4")).unwrap());
    let both = "no suitable node (2 nodes not available for new tasks; \
                insufficient resources on 1 node)";
    assert_eq!(texts_of(&mut board), [both], "a new task gets the current reason");
    commit(&mut board, &view, drain("c"));
    let drained = "no suitable node (3 nodes not available for new tasks)";
    assert_eq!(texts_of(&mut board), [drained; 4]);
}

#[test]
fn active_tasks() {
    let stopping = Task { desired_state: TaskState::SHUTDOWN, ..running(task("x"), "a") };
    let objects = [plain("a").into(), plain("b").into(), running(task("y"), "b").into()];
    let outcomes = outcome(objects.into_iter().chain([stopping.into(), task("t").into()]));
    assert_eq!(outcomes, ["t@a"], "a stopping task is not active");
    let view = with([plain("a").into(), plain("b").into(), running(task("x"), "a").into()]);
    let mut board = board(view.clone());
    let view = change(&mut board, &view, "x", |task| task.desired_state = TaskState::SHUTDOWN);
    commit(&mut board, &view, |tx| tx.create(task("t")).unwrap());
    assert_eq!(texts_of(&mut board), ["t@a"], "a task that begins to stop is no longer active");
}

/// A task that ranks a node behind an empty one.
fn of_another_service(node: &str) -> Task {
    Task { service_id: "another".into(), ..running(task("another"), node) }
}

#[test]
fn five_failures_within_five_minutes_put_a_node_last() {
    let view = with([plain("a").into(), plain("b").into(), of_another_service("b").into()]);
    let best_at = |failures: usize, state: TaskState, asking: &Task, after: Duration| {
        let mut board = board(view.clone());
        let mut view = view.clone();
        for number in 0..failures {
            let id = format!("x{number}");
            let ran = running(task(&id), "a");
            view = commit(&mut board, &view, |tx| tx.create(ran).unwrap());
            view = change(&mut board, &view, &id, |task| task.status.state = state);
            view = change(&mut board, &view, &id, |task| task.status.err = "again".into());
        }
        commit(&mut board, &view, |tx| tx.create(asking.clone()).unwrap());
        let later = board.decide(begun() + after, 1000, 1000);
        text(&later[0])
    };
    let soon = Duration::from_secs(200);
    let other_version = Task { spec_version: Some(2), ..task("t") };
    let other_service = Task { service_id: "other".into(), ..task("t") };
    let cases = [
        ("four", 4, TaskState::FAILED, task("t"), soon, "t@a"),
        ("five", 5, TaskState::FAILED, task("t"), soon, "t@b"),
        ("REJECTED counts", 5, TaskState::REJECTED, task("t"), soon, "t@b"),
        ("COMPLETE does not count", 9, TaskState::COMPLETE, task("t"), soon, "t@a"),
        ("expired ones", 9, TaskState::FAILED, task("t"), Duration::from_secs(301), "t@a"),
        ("per spec version", 9, TaskState::FAILED, other_version, soon, "t@a"),
        ("per service", 9, TaskState::FAILED, other_service, soon, "t@a"),
    ];
    for (row, failures, state, asking, after, expected) in cases {
        assert_eq!(best_at(failures, state, &asking, after), expected, "{row}");
    }
}

#[test]
fn failures_of_preassigned_tasks_do_not_count() {
    let view = with([plain("a").into(), plain("b").into(), of_another_service("b").into()]);
    let mut board = board(view.clone());
    let mut view = view;
    for number in 0..9 {
        let id = format!("x{number}");
        let ran = Task { slot: 0, ..running(task(&id), "a") };
        view = commit(&mut board, &view, |tx| tx.create(ran).unwrap());
        view = change(&mut board, &view, &id, |task| task.status.state = TaskState::FAILED);
    }
    commit(&mut board, &view, |tx| tx.create(task("t")).unwrap());
    assert_eq!(texts_of(&mut board), ["t@a"], "failures of preassigned tasks do not count");
}

#[test]
fn expired_failures_do_not_count_for_nodes_that_are_already_ranked() {
    let view = with([plain("a").into(), plain("b").into()]);
    let mut board = board(view.clone());
    let mut view = view;
    for number in 0..5 {
        let id = format!("x{number}");
        view = commit(&mut board, &view, |tx| tx.create(running(task(&id), "a")).unwrap());
        view = change(&mut board, &view, &id, |task| task.status.state = TaskState::FAILED);
    }
    view = commit(&mut board, &view, |tx| tx.create(task("t")).unwrap());
    let decisions = board.decide(begun(), 1000, 1000);
    assert_eq!(text(&decisions[0]), "t@b");
    view = carry_out(&mut board, &view, decisions);
    commit(&mut board, &view, |tx| tx.create(task("u")).unwrap());
    let later = board.decide(begun() + Duration::from_secs(301), 1000, 1000);
    assert_eq!(text(&later[0]), "u@a");
}
