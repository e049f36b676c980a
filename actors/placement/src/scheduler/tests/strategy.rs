//! The strategies of services and clusters.

use protocol::{objects::Cluster, swarm::PlacementStrategy};

use super::*;

fn with_strategy(mut task: Task, strategy: PlacementStrategy) -> Task {
    let placement = Arc::make_mut(&mut task.spec).placement.get_or_insert_default();
    placement.set_strategy(strategy);
    task
}

fn packed(task: Task) -> Task {
    with_strategy(task, PlacementStrategy::Binpack)
}

fn cluster(strategy: PlacementStrategy) -> Cluster {
    let strategy = strategy.into();
    let orchestration = Some(wire::OrchestrationConfig { strategy, ..Default::default() });
    let name = "default".to_owned();
    let annotations = Some(wire::Annotations { name, ..Default::default() });
    let spec = wire::ClusterSpec { annotations, orchestration, ..Default::default() };
    wire::Cluster { id: "c".to_owned(), spec: Some(spec), ..Default::default() }.into()
}

/// A running task of another service.
fn another(id: &str, node: &str) -> Object {
    Task { service_id: "other".into(), ..running(task(id), node) }.into()
}

#[test]
fn strategy_of_a_service_comes_before_that_of_the_cluster() {
    const UNSET: PlacementStrategy = PlacementStrategy::Default;
    const SPREAD: PlacementStrategy = PlacementStrategy::Spread;
    const BINPACK: PlacementStrategy = PlacementStrategy::Binpack;
    for (of_cluster, own, expected) in [
        (None, UNSET, "t@empty"),
        (None, BINPACK, "t@used"),
        (Some(UNSET), UNSET, "t@empty"),
        (Some(SPREAD), BINPACK, "t@used"),
        (Some(BINPACK), UNSET, "t@used"),
        (Some(BINPACK), SPREAD, "t@empty"),
    ] {
        let nodes = [plain("empty").into(), plain("used").into()];
        let tasks = [another("x", "used"), with_strategy(task("t"), own).into()];
        let cluster = of_cluster.map(|strategy| Object::from(cluster(strategy)));
        let objects = nodes.into_iter().chain(tasks).chain(cluster);
        assert_eq!(outcome(objects), [expected], "{of_cluster:?}, {own:?}");
    }
}

#[test]
fn packed_tasks_fill_one_node_after_the_other() {
    let nodes = ["a", "b", "c"].map(|id| plain(id).into());
    let tasks = ["1", "2", "3", "4", "5"].map(|id| packed(reserving(id, 1_000_000_000, 0)).into());
    let outcomes = outcome(nodes.into_iter().chain([another("x", "b")]).chain(tasks));
    let nodes: Vec<_> = outcomes.iter().filter_map(|text| text.split_once('@')).collect();
    let nodes: Vec<_> = nodes.into_iter().map(|(_, node)| node).collect();
    assert_eq!(nodes[..2], ["b", "b"], "the node with the most tasks first");
    assert_eq!(nodes[2], nodes[3], "then another one until it is full");
    assert!(nodes[4] != "b" && nodes[4] != nodes[3], "{nodes:?}");
}

#[test]
fn spread_preferences_and_failures_come_before_the_strategy() {
    let racked = |id: &str| {
        let labels = [("rack".to_owned(), id.to_owned())].into();
        let annotations = Some(wire::Annotations { labels, ..Default::default() });
        let change = |node: &mut wire::Node| {
            node.spec.as_mut().expect("a spec").annotations = annotations;
        };
        Object::from(node(id, change))
    };
    let descriptor = wire::SpreadOver { spread_descriptor: "node.labels.rack".to_owned() };
    let preference = Some(wire::placement_preference::Preference::Spread(descriptor));
    let over_racks = |id: &str| {
        let preferences = vec![wire::PlacementPreference { preference: preference.clone() }];
        let placement = wire::Placement { preferences, ..Default::default() };
        packed(asking(id, |spec| spec.placement = Some(placement)))
    };
    let tasks = [running(over_racks("x"), "a"), over_racks("t")].map(Object::from);
    assert_eq!(outcome([racked("a"), racked("b")].into_iter().chain(tasks)), ["t@b"]);

    let mut view = with([plain("a").into(), plain("b").into(), another("x", "a")]);
    let mut board = board(view.clone());
    for number in 0..5 {
        let failing = running(task(&format!("x{number}")), "a");
        let id = failing.id.clone();
        view = commit(&mut board, &view, |tx| tx.create(failing).unwrap());
        view = commit(&mut board, &view, |tx| {
            let mut task = tx.task(&id).expect("there").as_ref().clone();
            task.status.state = TaskState::FAILED;
            tx.update(task).unwrap();
        });
    }
    commit(&mut board, &view, |tx| tx.create(packed(task("t"))).unwrap());
    assert_eq!(text(&board.decide(begun(), 1000, 1000)[0]), "t@b", "failures");
}

#[test]
fn another_strategy_of_the_cluster_applies_to_the_next_task() {
    let objects = [plain("a").into(), plain("b").into(), cluster(PlacementStrategy::Spread).into()];
    let others = ["x", "y", "z"].map(|id| another(id, "b"));
    let view = with(objects.into_iter().chain(others).chain(["1", "2"].map(|id| task(id).into())));
    let mut board = board(view.clone());
    let decisions = decide_all(&mut board);
    assert_eq!(decisions.iter().map(text).collect::<Vec<_>>(), ["1@a", "2@b"]);
    let view = carry_out(&mut board, &view, decisions);
    commit(&mut board, &view, |tx| {
        let meta = tx.default_cluster().expect("there").meta;
        tx.update(Cluster { meta, ..cluster(PlacementStrategy::Binpack) }).unwrap();
        tx.create(task("3")).unwrap();
    });
    assert_eq!(text(&decide_all(&mut board)[0]), "3@b");
}
