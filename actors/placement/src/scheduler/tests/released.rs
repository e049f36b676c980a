//! Which waiting tasks are evaluated again when a task releases the resources of its node.

use super::*;

const CLASSES: i64 = 50;

/// The decisions after one of three tasks on a full node has ended. One task that reserves half a
/// CPU waits, and many classes of tasks that reserve a whole one. The scheduler may take only a few
/// steps more than there are classes.
fn decided_after_the_end_of(ended: &str) -> Vec<String> {
    let used = [("small", 100_000_000), ("medium", 500_000_000), ("large", 1_400_000_000)];
    let used = used.map(|(id, cpus)| Object::from(running(reserving(id, cpus, 0), "a")));
    let large = (0..CLASSES).map(|extra| reserving(&format!("w{extra}"), 1_000_000_000 + extra, 0));
    let waiting = large.chain([reserving("fits", 500_000_000, 0)]).map(Object::from);
    let view = with(used.into_iter().chain(waiting).chain([plain("a").into()]));
    let mut board = board(view.clone());
    assert!(decide_all(&mut board).iter().all(|decision| !text(decision).contains('@')));
    commit(&mut board, &view, |tx| {
        let mut task = tx.task(&ended.into()).expect("there").as_ref().clone();
        task.status.state = TaskState::COMPLETE;
        tx.update(task).unwrap();
    });
    let decisions = board.decide(begun(), CLASSES as usize + 10, 100);
    assert!(board.is_idle(), "no other class is evaluated after the end of {ended}");
    decisions.iter().map(text).collect()
}

#[test]
fn released_resources_concern_only_the_tasks_that_fit() {
    assert_eq!(decided_after_the_end_of("small"), Vec::<String>::new());
    assert_eq!(decided_after_the_end_of("medium"), ["fits@a"]);
}

#[test]
fn released_resources_concern_only_the_preassigned_tasks_of_the_node() {
    let bound = |id: &str, node: &str| {
        Object::from(Task { node_id: node.into(), slot: 0, ..reserving(id, 2_000_000_000, 0) })
    };
    let full = |id: &str| Object::from(running(reserving(id, 2_000_000_000, 0), id));
    let others = (0..20).map(|number| bound(&format!("o{number}"), "b"));
    let nodes = [plain("a").into(), plain("b").into(), full("a"), full("b"), bound("t", "a")];
    let view = with(others.chain(nodes));
    let mut board = board(view.clone());
    decide_all(&mut board);
    commit(&mut board, &view, |tx| {
        let id = protocol::id::TaskId::from("a");
        tx.remove(protocol::objects::Kind::Task, id.as_id()).unwrap();
    });
    let decisions = board.decide(begun(), 10, 100);
    assert_eq!(decisions.iter().map(text).collect::<Vec<_>>(), ["t@a"]);
    assert!(board.is_idle());
}
