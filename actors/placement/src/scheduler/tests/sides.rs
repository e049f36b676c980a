//! Overlay networks belong to Docker engines or to `swarmd` nodes. An encrypted network also needs nodes that can
//! encrypt it.
//!
//! The outcome `t@e` means that the task `t` gets the node `e`. The nodes are `e` from `engine`,
//! `d` from `swarmd`, and `k` from `swarmd_with_key`, which alone has a WireGuard key. The argument
//! of `swarmd` is why the node cannot route. Only the network named `encrypted` asks for
//! encryption.

use protocol::{
    objects::{Cluster, Kind},
    overlay::{DataPath, SIDE_LABEL, key_label},
};

use super::*;
use crate::scheduler::{MissingRequirement, NetworkSide};

fn plugin(r#type: &str, name: &str) -> Vec<wire::PluginDescription> {
    vec![wire::PluginDescription { r#type: r#type.to_owned(), name: name.to_owned() }]
}

fn described(id: &str, engine: wire::EngineDescription) -> Object {
    node(id, |node| node.description.as_mut().unwrap().engine = Some(engine)).into()
}

fn engine() -> Object {
    described(
        "e",
        wire::EngineDescription { plugins: plugin("Network", "overlay"), ..Default::default() },
    )
}

fn swarmd(obstacle: Option<&str>) -> Object {
    let path = DataPath { address: 1.into(), mtu: 1500, obstacle: obstacle.map(str::to_owned) };
    let (labels, plugins) = (path.labels(), plugin("Runtime", "docker"));
    described("d", wire::EngineDescription { labels, plugins, ..Default::default() })
}

/// A container in overlay networks. Their names can be `encrypted`, or the value of their label.
fn attached(id: &str, networks: &[&str], constraint: Option<&str>) -> Task {
    let attachment = |name: &&str| {
        let labels =
            ["engines", "swarmd"].contains(name).then(|| (SIDE_LABEL.into(), (*name).into()));
        let (name, labels) = ((*name).to_owned(), labels.into_iter().collect());
        let driver = wire::Driver {
            name: "overlay".into(),
            options: [(name.clone(), String::new())].into(),
        };
        let annotations =
            Some(wire::Annotations { name: name.clone(), labels, ..Default::default() });
        let spec = wire::NetworkSpec {
            annotations,
            driver_config: Some(driver.clone()),
            ..Default::default()
        };
        let network = wire::Network {
            id: name,
            spec: Some(spec),
            driver_state: Some(driver),
            ..Default::default()
        };
        wire::NetworkAttachment { network: Some(network), ..Default::default() }
    };
    let task = asking(id, |spec| {
        let container = wire::ContainerSpec { image: "redis".into(), ..Default::default() };
        spec.runtime = Some(wire::task_spec::Runtime::Container(container));
        let constraints = Vec::from_iter(constraint.map(str::to_owned));
        spec.placement = Some(wire::Placement { constraints, ..Default::default() });
    });
    Task { networks: Vec::from_iter(networks.iter().map(attachment)).into(), ..task }
}

#[test]
fn live_tasks_or_a_label_decide_the_side_and_otherwise_engines_are_preferred() {
    let on =
        |network: &str, node: &str| Object::from(running(attached(node, &[network], None), node));
    let pending = |networks: &[&str]| Object::from(attached("t", networks, None));
    let only_swarmd = attached("t", &["a"], Some("node.id==d")).into();
    let unplaced = "no suitable node (overlay network not available on 2 nodes)";
    for (case, objects, expected) in [
        ("no task", vec![pending(&["a"])], "t@e"),
        ("no engine fits", vec![only_swarmd], "t@d"),
        ("a live task", vec![on("a", "d"), pending(&["b", "a"])], "t@d"),
        ("a task of another network", vec![on("b", "d"), pending(&["a"])], "t@e"),
        ("the label", vec![pending(&["swarmd"])], "t@d"),
        ("encryption", vec![pending(&["encrypted"])], "t@e"),
        ("tasks disagree", vec![on("a", "d"), on("b", "e"), pending(&["a", "b"])], unplaced),
        ("labels disagree", vec![pending(&["swarmd", "engines"])], unplaced),
    ] {
        assert_eq!(
            outcome([engine(), swarmd(None)].into_iter().chain(objects)),
            [expected],
            "{case}"
        );
    }
}

#[test]
fn first_assignment_binds_the_tasks_of_the_same_pass() {
    let first = attached("t1", &["a"], Some("node.id==d"));
    let second = attached("t2", &["a"], Some("node.id==e"));
    let decided = outcome([engine(), swarmd(None), first.into(), second.into()]);
    assert_eq!(decided.iter().filter(|text| text.contains('@')).count(), 1, "{decided:?}");
}

#[test]
fn network_changes_sides_when_its_last_task_has_ended() {
    let waiting = attached("t", &["a"], Some("node.id==d"));
    let old = running(attached("old", &["a"], None), "e");
    let view = with([engine(), swarmd(None), old.into(), waiting.clone().into()]);
    let lacks = explain(&view, &waiting).closest.unwrap().lacks;
    assert!(lacks.len() == 1, "{lacks:?}");
    let mut board = board(view.clone());
    let decisions = decide_all(&mut board);
    assert!(text(&decisions[0]).starts_with("no suitable node"));
    let view = carry_out(&mut board, &view, decisions);
    commit(&mut board, &view, |tx| tx.remove(Kind::Task, &"old".into()).unwrap());
    assert_eq!(Vec::from_iter(decide_all(&mut board).iter().map(text)), ["t@d"]);
}

#[test]
fn swarmd_node_needs_routers_and_for_an_encrypted_network_a_key() {
    for (obstacle, network, side) in [
        (Some("no nft"), "a", NetworkSide::Swarmd(None)),
        (None, "encrypted", NetworkSide::Encrypted("encrypted".into())),
    ] {
        let task = attached("t", &[network], None);
        let view = with([swarmd(obstacle), task.clone().into()]);
        assert_eq!(explain(&view, &task).closest.unwrap().lacks, [MissingRequirement::Side(side)]);
    }
    assert_eq!(outcome([swarmd(None), attached("t", &["a"], None).into()]), ["t@d"]);
}

/// Returns the `swarmd` node `k`, which has a key for WireGuard.
fn swarmd_with_key() -> Object {
    let mut labels = DataPath { address: 2.into(), mtu: 1500, obstacle: None }.labels();
    labels.extend([key_label(Ok([1; 32]))]);

    let plugins = plugin("Runtime", "docker");
    described("k", wire::EngineDescription { labels, plugins, ..Default::default() })
}

fn cluster_that_encrypts_all_networks() -> Object {
    let spec = wire::ClusterSpec {
        annotations: Some(wire::Annotations { name: "default".into(), ..Default::default() }),
        encrypt_networks: Some(true),
        ..Default::default()
    };
    Cluster::from(wire::Cluster { id: "c".into(), spec: Some(spec), ..Default::default() }).into()
}

#[test]
fn encrypted_network_selects_a_node_with_a_key() {
    let task = attached("t", &["encrypted"], None).into();
    assert_eq!(outcome([swarmd_with_key(), swarmd(None), task]), ["t@k"]);
}

#[test]
fn encryption_by_the_cluster_keeps_a_plain_network_off_engines() {
    let cluster = cluster_that_encrypts_all_networks();
    let task = attached("t", &["a"], None).into();
    assert_eq!(outcome([cluster, engine(), swarmd_with_key(), swarmd(None), task]), ["t@k"]);
}

#[test]
fn encryption_by_the_cluster_leaves_engines_a_network_that_they_encrypt() {
    let cluster = cluster_that_encrypts_all_networks();
    let task = attached("t", &["encrypted"], None).into();
    assert_eq!(outcome([cluster, engine(), swarmd_with_key(), swarmd(None), task]), ["t@e"]);
}

#[test]
fn encryption_by_the_cluster_lets_a_task_wait_for_a_node_with_a_key() {
    let cluster = cluster_that_encrypts_all_networks();
    let task = attached("t", &["a"], None).into();
    assert_eq!(
        outcome([cluster, swarmd(None), task]),
        ["no suitable node (encrypted networks not supported on 1 node)"]
    );
}
