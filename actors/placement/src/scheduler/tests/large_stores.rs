//! A store that is too large to be loaded in one pass.

use std::collections::BTreeSet;

use super::*;

/// A store with `count` nodes of two CPUs, every second of them full, and `count` pending tasks
/// that reserve one CPU.
fn half_full(count: usize) -> View {
    let nodes = (0..count).map(|number| Object::from(plain(&format!("n{number:03}"))));
    let full = (0..count).filter(|number| number % 2 == 0).map(|number| {
        let task = reserving(&format!("x{number:03}"), 2_000_000_000, 0);
        Object::from(running(task, &format!("n{number:03}")))
    });
    let waiting = (0..count).map(|number| reserving(&format!("t{number:03}"), 1_000_000_000, 0));
    with(nodes.chain(full).chain(waiting.map(Object::from)))
}

#[test]
fn no_decision_is_made_before_the_store_is_loaded() {
    let mut board = board(half_full(50));
    let mut slices = 0;
    let decisions = loop {
        assert!(!board.is_idle());
        let decisions = board.decide(begun(), 10, 200);
        if !decisions.is_empty() {
            break decisions;
        }
        slices += 1;
    };
    // 50 nodes, 25 running and 50 pending tasks are loaded. Then the first class evaluates each
    // node.
    assert!(slices >= (50 + 75 + 50) / 10, "{slices} slices decided nothing");
    assert!(decisions.len() <= 10);
    let all = decisions.into_iter().chain(decide_all(&mut board));
    let nodes: BTreeSet<_> =
        all.filter_map(|one| text(&one).split_once('@').map(|(_, node)| node.to_owned())).collect();
    assert_eq!(nodes.len(), 25, "full nodes are known as full");
    assert!(nodes.iter().all(|node| !node.ends_with(['0', '2', '4', '6', '8'])));
}

#[test]
fn changes_during_the_load_are_counted_once() {
    let view = half_full(20);
    // After each number of steps, one task that is loaded early and one that is loaded late end,
    // two nodes are removed and two are added.
    for steps in 0..60 {
        let mut board = board(view.clone());
        if steps > 0 {
            board.decide(begun(), steps, 0);
        }
        let view = commit(&mut board, &view, |tx| {
            for id in ["x000", "x018"] {
                let mut task = tx.task(&id.into()).expect("there").as_ref().clone();
                task.status.state = TaskState::COMPLETE;
                tx.update(task).unwrap();
            }
            for id in ["n001", "n019"] {
                let id = protocol::id::NodeId::from(id);
                tx.remove(protocol::objects::Kind::Node, id.as_id()).unwrap();
            }
            for id in ["n0005", "n9"] {
                tx.create(plain(id)).unwrap();
            }
        });
        let followed: Vec<_> = decide_all(&mut board).iter().map(text).collect();
        board.verify();
        let fresh: Vec<_> = decide_all(&mut super::board(view)).iter().map(text).collect();
        assert_eq!(followed, fresh, "after {steps} steps");
    }
}

#[test]
fn in_flight_assignments_survive_a_resync_until_written_or_failed() {
    for steps in [0, 1, 5, 15, 25, 35, 60] {
        for is_written in [true, false] {
            let view = half_full(20);
            let mut board = board(view.clone());
            let mut decisions = Vec::new();
            while decisions.is_empty() {
                decisions = board.decide(begun(), 100, 7);
            }
            board.resync(view.clone());
            if steps > 0 {
                board.decide(begun(), steps, 0);
            }
            let view = match is_written {
                true => carry_out(&mut board, &view, decisions),
                false => {
                    decisions.iter().for_each(|decision| board.requeue(decision));
                    view
                }
            };
            let rest = decide_all(&mut board);
            board.verify();
            let placed = rest.iter().filter(|decision| text(decision).contains('@')).count();
            let expected = if is_written { 20 - 7 } else { 20 };
            assert_eq!(placed, expected, "after {steps} steps, written: {is_written}");
            assert_eq!(view.tasks().count(), 30);
        }
    }
}

#[test]
fn preassigned_tasks_of_one_node_are_evaluated_once_in_several_passes() {
    let big = |number: usize| {
        let task = reserving(&format!("t{number:02}"), i64::MAX, 0);
        Object::from(Task { node_id: "a".into(), slot: 0, ..task })
    };
    let mut board = board(with((0..30).map(big).chain([plain("a").into()])));
    let mut decided = Vec::new();
    for _ in 0..20 {
        let decisions = board.decide(begun(), 7, 100);
        assert!(decisions.len() <= 7);
        decided.extend(decisions.into_iter().map(|decision| decision.task.id.to_string()));
    }
    assert!(board.is_idle(), "SCHED-4");
    assert_eq!(decided, (0..30).map(|number| format!("t{number:02}")).collect::<Vec<_>>());
}
