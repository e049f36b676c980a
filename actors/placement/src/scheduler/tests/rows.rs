//! Rules of `docs/internals/design/scheduler.md` that no other test covers, and intended differences
//! from SwarmKit, which that page lists.

use std::{collections::BTreeMap, time::Duration};

use super::*;

const HOUR: Duration = Duration::from_secs(3600);

fn texts_of(board: &mut SchedulerState) -> Vec<String> {
    decide_all(board).iter().map(text).collect()
}

/// A node with every attribute that a constraint can name.
fn described() -> Node {
    node("id1", |node| {
        let labels = [("disk".to_owned(), "ssd".to_owned())];
        let annotations = wire::Annotations { labels: labels.into(), ..Default::default() };
        node.spec.as_mut().expect("a spec").annotations = Some(annotations);
        node.status.as_mut().expect("a status").addr = "10.1.2.3".to_owned();
        node.role = wire::NodeRole::Manager.into();
        let description = node.description.as_mut().expect("a description");
        let engine = description.engine.as_mut().expect("an engine");
        engine.labels.insert("zone".to_owned(), "x".to_owned());
    })
}

#[test]
fn constraints() {
    let cases = [
        ("node.id", "node.id == id1", true),
        ("node.id: values in any case", "node.id == ID1", true),
        ("node.id: another", "node.id != id1", false),
        ("node.hostname", "node.hostname == host-id1", true),
        ("node.ip: an address", "node.ip == 10.1.2.3", true),
        ("node.ip: a range", "node.ip == 10.1.0.0/16", true),
        ("node.ip: outside the range", "node.ip != 10.1.0.0/16", false),
        ("node.ip: neither address nor range, ==", "node.ip == somewhere", false),
        ("node.ip: neither address nor range, !=", "node.ip != somewhere", false),
        ("node.role: the current role", "node.role == manager", true),
        ("node.role: keys in any case", "NODE.ROLE != Worker", true),
        ("node.platform.os", "node.platform.os == linux", true),
        ("node.platform.arch: as reported", "node.platform.arch == x86_64", true),
        ("node.platform.arch: not normalised", "node.platform.arch == amd64", false),
        ("node.labels", "node.labels.disk == SSD", true),
        ("node.labels: names are case-sensitive", "node.labels.Disk == ssd", false),
        ("node.labels: missing, ==", "node.labels.none == x", false),
        ("node.labels: missing, !=", "node.labels.none != x", true),
        ("engine.labels", "engine.labels.zone == x", true),
        ("engine.labels: missing, !=", "engine.labels.none != x", true),
        ("unknown key, ==", "node.colour == red", false),
        ("unknown key, !=", "node.colour != red", false),
        ("no patterns", "node.hostname == host-*", false),
        ("the whole value", "node.hostname == host", false),
    ];
    for (row, expression, expected) in cases {
        let asks = asking("t", |spec| {
            let constraints = vec![expression.to_owned()];
            spec.placement = Some(wire::Placement { constraints, ..Default::default() });
        });
        assert_eq!(fits(described(), &asks), expected, "{row}");
    }
}

#[test]
fn resources_of_completed_tasks_are_free() {
    let ended = |task: Task| {
        let status = TaskStatus { state: TaskState::COMPLETE, ..TaskStatus::default() };
        Task { status, ..task }
    };
    let cases = [
        ("CPU", reserving("x", 2_000_000_000, 0), reserving("t", 1, 0)),
        ("memory", reserving("x", 0, 4 * GIB), reserving("t", 0, 1)),
        ("host ports", publishing("x", 80), publishing("t", 80)),
    ];
    for (row, holder, asking) in cases {
        let view = with([plain("a").into(), running(holder.clone(), "a").into(), asking.into()]);
        let mut board = board(view.clone());
        let waits = texts_of(&mut board);
        assert!(waits[0].starts_with("no suitable node ("), "{row}: in use");
        commit(&mut board, &view, |tx| {
            let meta = tx.task(&"x".into()).expect("there").meta;
            tx.update(Task { meta, ..ended(running(holder.clone(), "a")) }).unwrap();
        });
        assert_eq!(texts_of(&mut board), ["t@a"], "{row}: free again");
    }
}

/// SwarmKit counts only the nodes evaluated since the last one that passed.
#[test]
fn every_node_counts_in_the_reason() {
    let objects = [
        node("a", drained).into(),
        plain("b").into(),
        node("c", drained).into(),
        reserving("1", 2_000_000_000, 0).into(),
        reserving("2", 2_000_000_000, 0).into(),
    ];
    let all = "no suitable node (2 nodes not available for new tasks; \
               insufficient resources on 1 node)";
    assert_eq!(outcome(objects), ["1@b", all], "all nodes count");
}

/// A state and its store after `count` tasks have failed on node `a`.
fn failed_on_a(count: usize, spec_version: Option<u64>) -> (SchedulerState, View) {
    let mut view = with([plain("a").into(), plain("b").into()]);
    let mut board = board(view.clone());
    for number in 0..count {
        let id = format!("x{number}");
        let ran = Task { spec_version, ..running(task(&id), "a") };
        view = commit(&mut board, &view, |tx| tx.create(ran).unwrap());
        view = commit(&mut board, &view, |tx| {
            let mut task = tx.task(&id.as_str().into()).expect("there").as_ref().clone();
            task.status.state = TaskState::FAILED;
            tx.update(task).unwrap();
        });
    }
    (board, view)
}

#[test]
fn failures() {
    let (mut board, view) = failed_on_a(5, None);
    let unversioned = Task { spec_version: None, ..task("t") };
    commit(&mut board, &view, |tx| tx.create(unversioned).unwrap());
    let row = "tasks without a spec version count together";
    assert_eq!(text(&board.decide(begun(), 1000, 1000)[0]), "t@b", "{row}");

    let (mut board, view) = failed_on_a(5, Some(1));
    commit(&mut board, &view, |tx| {
        tx.create(running(task("y"), "b")).unwrap();
        tx.create(running(task("z"), "b")).unwrap();
        tx.create(task("t")).unwrap();
    });
    let row = "failures come before tasks of the service";
    assert_eq!(text(&board.decide(begun(), 1000, 1000)[0]), "t@b", "{row}");

    let (mut board, mut view) = failed_on_a(5, Some(1));
    for number in 0..5 {
        let id = format!("y{number}");
        view = commit(&mut board, &view, |tx| tx.create(running(task(&id), "b")).unwrap());
        view = commit(&mut board, &view, |tx| {
            let mut task = tx.task(&id.as_str().into()).expect("there").as_ref().clone();
            task.status.state = TaskState::FAILED;
            tx.update(task).unwrap();
        });
    }
    commit(&mut board, &view, |tx| {
        tx.create(running(task("z"), "a")).unwrap();
        tx.create(task("t")).unwrap();
    });
    let row = "equal failures: the next rule decides";
    assert_eq!(text(&board.decide(begun(), 1000, 1000)[0]), "t@b", "{row}");
}

#[test]
fn removed_failures_do_not_count() {
    let (mut board, view) = failed_on_a(5, Some(1));
    let view = commit(&mut board, &view, |tx| tx.create(task("t")).unwrap());
    let decisions = board.decide(begun(), 1000, 1000);
    assert_eq!(text(&decisions[0]), "t@b", "the node is avoided");
    let view = carry_out(&mut board, &view, decisions);
    board.forget_old_failures(begun() + HOUR);
    commit(&mut board, &view, |tx| tx.create(task("u")).unwrap());
    let later = board.decide(begun() + HOUR, 1000, 1000);
    assert_eq!(text(&later[0]), "u@a", "the failures have expired");
}

#[test]
fn distribution_over_branches() {
    let labelled = |id: &str, rack: &str| {
        node(id, |node| {
            let labels = [("rack".to_owned(), rack.to_owned())].into();
            let annotations = Some(wire::Annotations { labels, ..Default::default() });
            node.spec.as_mut().expect("a spec").annotations = annotations;
        })
    };
    let over = |id: &str| {
        let spread = wire::SpreadOver { spread_descriptor: "node.labels.rack".to_owned() };
        let preference = Some(wire::placement_preference::Preference::Spread(spread));
        asking(id, |spec| {
            spec.placement = Some(wire::Placement {
                preferences: vec![wire::PlacementPreference { preference }],
                ..Default::default()
            });
        })
    };
    // Racks a, b and c have five, one and no tasks. Each case has the number of new tasks and their
    // distribution.
    let cases = [
        ("the emptiest rack first", 1, [0, 0, 1]),
        ("then the next one", 3, [0, 1, 2]),
        ("a fuller rack gets nothing", 9, [0, 4, 5]),
        ("then evenly", 12, [1, 5, 6]),
        ("still evenly", 15, [2, 6, 7]),
    ];
    for (row, count, expected) in cases {
        let racks = ["a", "b", "c"].map(|rack| Object::from(labelled(rack, rack)));
        let existing = [("a", 5), ("b", 1)].into_iter().flat_map(|(node, count)| {
            (0..count).map(move |number| (node, format!("{node}{number}")))
        });
        let existing = existing.map(|(node, id)| Object::from(running(over(&id), node)));
        let asked = (0..count).map(|number| Object::from(over(&format!("t{number:02}"))));
        let mut shares = BTreeMap::from([("a", 0), ("b", 0), ("c", 0)]);
        for outcome in outcome(racks.into_iter().chain(existing).chain(asked)) {
            let (_, node) = outcome.split_once('@').expect("it has a node");
            *shares.get_mut(node).expect("one of three") += 1;
        }
        assert_eq!(shares.into_values().collect::<Vec<_>>(), expected, "{row}");
    }
}

#[test]
fn groups() {
    let of = |id: &str, version: u64| Task { spec_version: Some(version), ..reserving(id, 1, 0) };
    let view = with([of("1", 1).into(), of("2", 2).into(), of("3", 1).into()]);
    let mut board = board(view.clone());
    let view = commit(&mut board, &view, |tx| {
        let meta = tx.service(&"s".into()).expect("there").meta;
        let spec_version = Some(wire::Version { index: 2 });
        let newer = wire::Service { id: "s".to_owned(), spec_version, ..Default::default() };
        tx.update(protocol::objects::Service { meta, ..newer.into() }).unwrap();
    });
    let decisions = decide_all(&mut board);
    let ids: Vec<_> = decisions.iter().map(|decision| decision.task.id.as_str()).collect();
    assert_eq!(ids, ["2"], "tasks of an older spec are not scheduled");
    assert_eq!(text(&decisions[0]), "no suitable node", "it fits no node");
    commit(&mut board, &view, |tx| tx.create(plain("a")).unwrap());
    assert_eq!(texts_of(&mut board), ["2@a"], "it is tried again");
}

#[test]
fn unwritten_batch_is_decided_again_completely() {
    let view = with([plain("a").into(), task("1").into(), task("2").into(), task("3").into()]);
    let mut board = board(view);
    let decisions = decide_all(&mut board);
    assert_eq!(decisions.len(), 3);
    decisions.iter().for_each(|decision| board.requeue(decision));
    board.verify();
    assert_eq!(decide_all(&mut board), decisions, "all decisions are made again");
}
