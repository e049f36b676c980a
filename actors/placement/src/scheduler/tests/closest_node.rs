//! Why nodes cannot run a task, as data, and which node comes closest.

use super::*;
use crate::scheduler::{Filter, MissingRequirement};

fn labelled(id: &str, change: impl FnOnce(&mut wire::Node)) -> Node {
    node(id, |node| {
        let labels = [("disk".to_owned(), "ssd".to_owned())].into();
        let annotations = Some(wire::Annotations { labels, ..Default::default() });
        node.spec.as_mut().expect("a spec").annotations = annotations;
        change(node);
    })
}

/// A task that reserves one and a half CPUs and requires the label of [`labelled`].
fn demanding() -> Task {
    asking("t", |spec| {
        spec.resources = reserving("", 1_500_000_000, 0).spec.resources.clone();
        let constraints = vec!["node.labels.disk == ssd".to_owned()];
        spec.placement = Some(wire::Placement { constraints, ..Default::default() });
    })
}

fn user(id: &str, node: &str, nano_cpus: i64) -> Object {
    running(reserving(id, nano_cpus, 0), node).into()
}

#[test]
fn closest_node_fails_fewest_then_latest_filters_then_lacks_least() {
    let cpus = |free| MissingRequirement::NanoCpus { wanted: 1_500_000_000, free };
    let label = MissingRequirement::Constraint { expression: "node.labels.disk == ssd".to_owned() };
    let (full, emptier) = (user("x", "a", 2_000_000_000), user("y", "b", 1_000_000_000));
    let cases: [(&str, Vec<Object>, &str, Vec<MissingRequirement>); 4] = [
        (
            "one failed filter before two",
            vec![plain("a").into(), labelled("b", |_| {}).into(), full.clone(), emptier.clone()],
            "b",
            vec![cpus(1_000_000_000)],
        ),
        (
            "a later filter before an earlier one",
            vec![plain("a").into(), labelled("b", |_| {}).into(), emptier.clone()],
            "a",
            vec![label.clone()],
        ),
        (
            "less missing before more",
            vec![labelled("a", |_| {}).into(), labelled("b", |_| {}).into(), full.clone(), emptier],
            "b",
            vec![cpus(1_000_000_000)],
        ),
        (
            "the lower ID, with everything that it lacks",
            vec![plain("b").into(), plain("a").into(), full, user("y", "b", 2_000_000_000)],
            "a",
            vec![cpus(0), label],
        ),
    ];
    for (name, objects, nearest, lacks) in cases {
        let explanation = explain(&with(objects), &demanding());
        let miss = explanation.closest.expect(name);
        assert_eq!((miss.node.as_str(), miss.lacks), (nearest, lacks), "{name}");
        assert_eq!(explanation.suitable, 0, "{name}");
    }
}

#[test]
fn explanation_equals_the_reason_that_the_task_shows() {
    let view = with([
        node("a", drained).into(),
        plain("b").into(),
        labelled("c", |_| {}).into(),
        user("x", "c", 1_000_000_000),
    ]);
    let explanation = explain(&view, &demanding());
    let counts = [(Filter::Ready, 1), (Filter::Resources, 1), (Filter::Constraints, 1)];
    assert_eq!(explanation.failed, counts);
    let reasons = outcome(
        view.objects().filter(|object| object.id().as_str() != "s").chain([demanding().into()]),
    );
    assert_eq!(reasons, [format!("no suitable node ({explanation})")]);
}

#[test]
fn suitable_node_is_counted_and_is_not_the_closest() {
    let explanation = explain(&with([labelled("a", |_| {}).into()]), &demanding());
    assert_eq!((explanation.suitable, explanation.closest), (1, None));
}

#[test]
fn every_failed_filter_has_a_missing_requirement() {
    let view = with([node("a", drained).into(), running(publishing("x", 80), "a").into()]);
    let mut task = publishing("t", 80);
    let spec = Arc::make_mut(&mut task.spec);
    spec.resources = reserving("", i64::MAX, i64::MAX).spec.resources.clone();
    spec.log_driver = Some(wire::Driver { name: "gelf".to_owned(), ..Default::default() });
    spec.placement = Some(wire::Placement {
        constraints: vec!["node.id == b".to_owned()],
        platforms: vec![wire::Platform { os: "plan9".to_owned(), ..Default::default() }],
        max_replicas: 1,
        ..Default::default()
    });
    let mounts = vec![wire::Mount {
        r#type: wire::mount::Type::Cluster.into(),
        source: "none".to_owned(),
        ..Default::default()
    }];
    let container = wire::ContainerSpec { image: "redis".to_owned(), mounts, ..Default::default() };
    spec.runtime = Some(wire::task_spec::Runtime::Container(container));
    let miss = explain(&view, &task).closest.expect("a node");
    let mut filters: Vec<_> = miss.lacks.iter().map(MissingRequirement::filter).collect();
    filters.dedup();
    let unused = [
        Filter::Release,
        Filter::Disk,
        Filter::Engine,
        Filter::Device,
        Filter::Plugin,
        Filter::Overlay,
        Filter::Encryption,
    ];
    let expected = Filter::ALL.into_iter().filter(|filter| !unused.contains(filter));
    assert_eq!(filters, expected.collect::<Vec<_>>(), "log plugins are only checked if listed");
}

#[test]
fn node_with_a_full_disk_gets_no_tasks() {
    let error = "no space left".to_owned();
    let full = node("a", |node| node.description.as_mut().unwrap().set_disk_error(error.clone()));
    let both = [full.clone().into(), plain("b").into(), task("t").into(), task("u").into()];
    assert_eq!(outcome(both), ["t@b", "u@b"]);
    let reasons = outcome([full.clone().into(), task("t").into()]);
    assert_eq!(reasons, ["no suitable node (disk full or not writable on 1 node)"]);
    let miss = explain(&with([full.into()]), &task("t")).closest.expect("a node");
    assert_eq!(miss.lacks, [MissingRequirement::Disk { error }]);
}
