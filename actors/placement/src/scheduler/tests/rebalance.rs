//! Which running tasks would be placed on other nodes now.

use std::collections::BTreeMap;

use super::*;

/// The moves of a service whose tasks are all like this one, as `from>to`.
fn moves(nodes: Vec<Node>, counts: &[(&str, usize)], like: &Task) -> Vec<String> {
    let mut tasks = Vec::new();
    for (node, count) in counts {
        for number in 0..*count {
            let id = format!("{node}-{number}").as_str().into();
            tasks.push(Arc::new(Task { id, ..running(like.clone(), node) }));
        }
    }
    let objects = nodes.into_iter().map(Object::from);
    let mut board = board(with(objects.chain(tasks.iter().cloned().map(Object::from))));
    let mut steps = usize::MAX;
    assert!(board.load_next(&mut steps));
    let task = Some(like.spec.as_ref().clone());
    let service = wire::Service {
        id: "s".to_owned(),
        spec: Some(wire::ServiceSpec { task, ..Default::default() }),
        ..Default::default()
    };
    let moves = board.plan_moves(&service.into(), tasks, 100, begun(), &mut steps);
    moves.iter().map(|one| format!("{}>{}", one.task.node_id, one.to)).collect()
}

#[test]
fn tasks_move_only_if_nodes_differ_by_two() {
    type Tasks<'t> = &'t [(&'t str, usize)];
    let cases: [(&str, Tasks<'_>, &[&str]); 6] = [
        ("a new node", &[("a", 4)], &["a>b", "a>b"]),
        ("a difference of two", &[("a", 3), ("b", 1)], &["a>b"]),
        ("a difference of one", &[("a", 3), ("b", 2)], &[]),
        ("one task", &[("a", 1)], &[]),
        ("no task", &[], &[]),
        ("the same numbers", &[("a", 3), ("b", 3)], &[]),
    ];
    for (row, counts, expected) in cases {
        assert_eq!(moves(vec![plain("a"), plain("b")], counts, &task("")), expected, "{row}");
    }
    let nodes = ["a", "b", "c"].map(plain).to_vec();
    let expected = ["a>c", "a>c"];
    assert_eq!(moves(nodes, &[("a", 5), ("b", 3)], &task("")), expected, "as few as possible");
}

#[test]
fn tasks_move_only_between_nodes_that_can_run_them() {
    let four = [("a", 4)];
    assert!(moves(vec![plain("a"), node("b", drained)], &four, &task("")).is_empty(), "to b");
    assert!(moves(vec![node("a", drained), plain("b")], &four, &task("")).is_empty(), "from a");
    let bound = asking("", |spec| {
        let constraints = vec!["node.id == a".to_owned()];
        spec.placement = Some(wire::Placement { constraints, ..Default::default() });
    });
    assert!(moves(vec![plain("a"), plain("b")], &four, &bound).is_empty(), "constraints");
    let reserving = reserving("", 500_000_000, 0);
    let small = node("b", |node| {
        let description = node.description.as_mut().expect("a description");
        description.resources.as_mut().expect("resources").nano_cpus = 500_000_000;
    });
    assert_eq!(moves(vec![plain("a"), small], &four, &reserving), ["a>b"], "it is full then");
}

/// The numbers of tasks after all moves. The first letter of a node is its rack.
fn rebalanced_over_racks(counts: &[(&str, usize)]) -> (BTreeMap<String, usize>, usize) {
    let racked = |id: &str| {
        let labels = [("rack".to_owned(), id[..1].to_owned())].into();
        let annotations = Some(wire::Annotations { labels, ..Default::default() });
        node(id, |node| node.spec.as_mut().expect("a spec").annotations = annotations)
    };
    let over_racks = asking("", |spec| {
        let spread = wire::SpreadOver { spread_descriptor: "node.labels.rack".to_owned() };
        let preference = Some(wire::placement_preference::Preference::Spread(spread));
        let preferences = vec![wire::PlacementPreference { preference }];
        spec.placement = Some(wire::Placement { preferences, ..Default::default() });
    });
    let nodes = counts.iter().map(|(id, _)| racked(id)).collect();
    let moves = moves(nodes, counts, &over_racks);
    let counts = counts.iter().map(|(id, count)| ((*id).to_owned(), *count));
    let mut counts: BTreeMap<_, _> = counts.collect();
    for one in &moves {
        let (from, to) = one.split_once('>').expect("two nodes");
        *counts.get_mut(from).expect("a node") -= 1;
        *counts.get_mut(to).expect("a node") += 1;
    }
    (counts, moves.len())
}

#[test]
fn values_of_spread_preferences_are_balanced_before_nodes() {
    let (counts, moved) = rebalanced_over_racks(&[("a1", 3), ("a2", 3), ("b1", 4)]);
    assert_eq!((counts["a1"] + counts["a2"], counts["b1"], moved), (5, 5, 1));
    // The racks are balanced, and a new node has joined the one with more tasks.
    let (counts, moved) = rebalanced_over_racks(&[("a1", 5), ("a2", 0), ("b1", 4)]);
    assert!(counts["a1"].abs_diff(counts["a2"]) <= 1, "{counts:?}");
    assert!((counts["a1"] + counts["a2"]).abs_diff(counts["b1"]) <= 1, "{counts:?}");
    assert!(moved <= 3, "{moved} moves");
}
