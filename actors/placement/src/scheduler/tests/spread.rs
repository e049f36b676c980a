//! Spread preferences.

use std::collections::BTreeMap;

use super::*;

/// A node with labels, given as `name=value`. Names that begin with `engine.` are labels of its
/// engine.
fn labelled(id: &str, labels: &[&str]) -> Node {
    node(id, |node| {
        let mut own = wire::Annotations::default();
        for label in labels {
            let (name, value) = label.split_once('=').expect("name=value");
            match name.strip_prefix("engine.") {
                Some(name) => {
                    let description = node.description.as_mut().expect("a description");
                    let engine = description.engine.as_mut().expect("an engine");
                    engine.labels.insert(name.to_owned(), value.to_owned());
                }
                None => drop(own.labels.insert(name.to_owned(), value.to_owned())),
            }
        }
        node.spec.as_mut().expect("a spec").annotations = Some(own);
    })
}

fn over(id: &str, descriptors: &[&str]) -> Task {
    let preference = |descriptor: &&str| {
        let spread = wire::SpreadOver { spread_descriptor: (*descriptor).to_owned() };
        let preference = Some(wire::placement_preference::Preference::Spread(spread));
        wire::PlacementPreference { preference }
    };
    let preferences = descriptors.iter().map(preference).collect();
    asking(id, |spec| {
        spec.placement = Some(wire::Placement { preferences, ..Default::default() });
    })
}

/// The number of tasks that each node gets.
fn shares(
    objects: impl IntoIterator<Item = Object>,
    tasks: impl IntoIterator<Item = Task>,
) -> BTreeMap<String, usize> {
    let mut shares = BTreeMap::new();
    let tasks = tasks.into_iter().map(Object::from);
    for outcome in outcome(objects.into_iter().chain(tasks)) {
        let node = outcome.split_once('@').map_or("nowhere", |(_, node)| node);
        *shares.entry(node.to_owned()).or_default() += 1;
    }
    shares
}

fn expected(shares: &[(&str, usize)]) -> BTreeMap<String, usize> {
    shares.iter().map(|(node, count)| ((*node).to_owned(), *count)).collect()
}

fn many(count: usize, descriptors: &[&str]) -> Vec<Task> {
    (0..count).map(|number| over(&format!("t{number:03}"), descriptors)).collect()
}

#[test]
fn over_labels() {
    let racks = || {
        vec![
            labelled("a1", &["rack=a", "engine.zone=x"]).into(),
            labelled("a2", &["rack=a", "engine.zone=y"]).into(),
            labelled("a3", &["rack=a", "engine.zone=y"]).into(),
            labelled("b1", &["rack=b", "engine.zone=x"]).into(),
        ]
    };
    let even = expected(&[("a1", 6), ("a2", 6), ("a3", 6), ("b1", 6)]);
    let by_rack = expected(&[("a1", 4), ("a2", 4), ("a3", 4), ("b1", 12)]);
    let by_zone = expected(&[("a1", 6), ("a2", 6), ("a3", 6), ("b1", 6)]);
    let by_both = expected(&[("a1", 6), ("a2", 3), ("a3", 3), ("b1", 12)]);
    let cases: [(&str, &[&str], _); 8] = [
        ("no preference", &[], even.clone()),
        ("a node label", &["node.labels.rack"], by_rack.clone()),
        ("the prefix in any case", &["NODE.Labels.rack"], by_rack.clone()),
        ("names are case-sensitive: no node has it", &["node.labels.Rack"], even.clone()),
        ("an engine label", &["engine.labels.zone"], by_zone),
        ("two levels", &["node.labels.rack", "engine.labels.zone"], by_both),
        ("other descriptors are ignored", &["node.id", "node.labels.rack"], by_rack),
        ("an empty name is ignored", &["node.labels."], even),
    ];
    for (row, descriptors, expected) in cases {
        assert_eq!(shares(racks(), many(24, descriptors)), expected, "{row}");
    }
}

#[test]
fn services_with_one_task_each_are_spread_over_the_values_as_well() {
    let zones = || ["a", "b", "c"].map(|zone| labelled(zone, &[&format!("zone={zone}")]));
    let of_service = |number: usize| {
        let id = format!("service {number}");
        Task { service_id: id.as_str().into(), ..over(&id, &["node.labels.zone"]) }
    };
    let nodes = || zones().map(Object::from);
    let even = expected(&[("a", 2), ("b", 2), ("c", 2)]);
    assert_eq!(shares(nodes(), (0..6).map(of_service)), even, "at once");
    let view = with(nodes());
    let mut board = board(view.clone());
    let view = (0..6).fold(view, |view, number| {
        let view = commit(&mut board, &view, |tx| tx.create(of_service(number)).unwrap());
        let decisions = decide_all(&mut board);
        carry_out(&mut board, &view, decisions)
    });
    for zone in ["a", "b", "c"] {
        assert_eq!(view.tasks_on_node(&zone.into()).count(), 2, "one after the other");
    }
}

#[test]
fn of_equal_values_the_one_with_fewer_tasks_in_all_is_next() {
    let on = |id: &str, node: &str| {
        Object::from(Task { service_id: "other".into(), ..running(task(id), node) })
    };
    let objects = [
        labelled("a1", &["zone=a"]).into(),
        labelled("a2", &["zone=a"]).into(),
        labelled("b1", &["zone=b"]).into(),
        on("x", "a1"),
        on("y", "a1"),
        on("z", "b1"),
    ];
    let shares = shares(objects, many(3, &["node.labels.zone"]));
    assert_eq!(shares, expected(&[("a2", 1), ("b1", 2)]));
}

#[test]
fn a_node_without_the_label_goes_to_the_empty_value() {
    let nodes = [labelled("a", &["rack=a"]).into(), plain("b").into(), plain("c").into()];
    let shares = shares(nodes, many(8, &["node.labels.rack"]));
    assert_eq!(shares, expected(&[("a", 4), ("b", 2), ("c", 2)]), "they share one value");
}

#[test]
fn existing_tasks_count() {
    let on = |id: &str, node: &str| Object::from(running(over(id, &["node.labels.rack"]), node));
    let objects = [
        labelled("a", &["rack=a"]).into(),
        labelled("b", &["rack=b"]).into(),
        on("x", "a"),
        on("y", "a"),
        on("z", "a"),
    ];
    let shares = shares(objects, many(5, &["node.labels.rack"]));
    assert_eq!(shares, expected(&[("a", 1), ("b", 4)]), "the emptier rack first");
}

#[test]
fn tasks_of_a_full_branch_go_to_the_others() {
    let big = |id: String| {
        let mut task = over(&id, &["node.labels.rack"]);
        Arc::make_mut(&mut task.spec).resources =
            reserving("", 1_000_000_000, 0).spec.resources.clone();
        task
    };
    let nodes = [
        labelled("a", &["rack=a"]).into(),
        labelled("b1", &["rack=b"]).into(),
        labelled("b2", &["rack=b"]).into(),
    ];
    let tasks = (0..8).map(|number| big(number.to_string()));
    let shares = shares(nodes, tasks);
    let expected = expected(&[("a", 2), ("b1", 2), ("b2", 2), ("nowhere", 2)]);
    assert_eq!(shares, expected, "full racks are skipped");
}

#[test]
fn tasks_on_full_nodes_count_for_their_branch() {
    let mut small = labelled("a1", &["rack=a"]);
    let mut described = (**small.description.as_ref().expect("a description")).clone();
    described.resources.as_mut().expect("resources").nano_cpus = 1_000_000_000;
    small.description = Some(Arc::new(described));
    let nodes =
        [small.into(), labelled("a2", &["rack=a"]).into(), labelled("b", &["rack=b"]).into()];
    let tasks = (0..4).map(|number| {
        let mut task = over(&number.to_string(), &["node.labels.rack"]);
        Arc::make_mut(&mut task.spec).resources =
            reserving("", 1_000_000_000, 0).spec.resources.clone();
        task
    });
    assert_eq!(shares(nodes, tasks), expected(&[("a1", 1), ("a2", 1), ("b", 2)]));
}

#[test]
fn node_with_a_changed_label_changes_its_branch() {
    let nodes = [labelled("a", &["rack=a"]).into(), labelled("b", &["rack=b"]).into()];
    let tasks = many(4, &["node.labels.rack"]).into_iter().map(Object::from);
    let view = with(nodes.into_iter().chain(tasks));
    let mut board = board(view.clone());
    let decisions = decide_all(&mut board);
    let view = carry_out(&mut board, &view, decisions);
    // Rack a has four tasks now, and rack c has none.
    commit(&mut board, &view, |tx| {
        let meta = tx.node(&"b".into()).expect("there").meta;
        tx.update(Node { meta, ..labelled("b", &["rack=a"]) }).unwrap();
        tx.create(labelled("c", &["rack=c"])).unwrap();
        for number in 0..6 {
            tx.create(over(&format!("u{number}"), &["node.labels.rack"])).unwrap();
        }
    });
    let decisions = decide_all(&mut board);
    let on_c = decisions.iter().filter(|decision| text(decision).ends_with("@c")).count();
    assert_eq!((decisions.len(), on_c), (6, 5));
}
