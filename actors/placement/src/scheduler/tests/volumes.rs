//! Cluster volumes: which ones match a mount, and when they are published.

use std::{collections::BTreeMap, time::Duration};

use actors_state::store::CHANGES_PER_TRANSACTION;
use protocol::objects::Volume;
use tokio::time::sleep;
use wire::{
    volume_access_mode::{Scope, Sharing},
    volume_publish_status::State as Publish,
    volume_spec::VolumeAvailability,
};

use super::{actor::run, *};
use crate::scheduler::MissingRequirement;

const NO_VOLUME: &str = "no suitable node (cannot fulfill requested CSI volume mounts on 1 node)";

/// A volume that any number of tasks can use, named like its ID, changed by the test.
fn volume(id: &str, change: impl FnOnce(&mut wire::Volume)) -> Volume {
    let access_mode = wire::VolumeAccessMode {
        scope: Scope::MultiNode.into(),
        sharing: Sharing::All.into(),
        ..Default::default()
    };
    let annotations = Some(wire::Annotations { name: id.to_owned(), ..Default::default() });
    let driver = Some(wire::Driver { name: "disks".to_owned(), ..Default::default() });
    let spec = wire::VolumeSpec {
        annotations,
        driver,
        access_mode: Some(access_mode),
        ..Default::default()
    };
    let info = wire::VolumeInfo { volume_id: format!("made-{id}"), ..Default::default() };
    let mut volume = wire::Volume {
        id: id.to_owned(),
        spec: Some(spec),
        volume_info: Some(info),
        ..Default::default()
    };
    change(&mut volume);
    volume.into()
}

fn mode(scope: Scope, sharing: Sharing) -> impl FnOnce(&mut wire::Volume) {
    move |volume| {
        let mode = volume.spec.as_mut().expect("a spec").access_mode.as_mut().expect("a mode");
        mode.set_scope(scope);
        mode.set_sharing(sharing);
    }
}

fn of_group(volume: &mut wire::Volume) {
    volume.spec.as_mut().expect("a spec").group = "g".to_owned();
}

/// A task that mounts these sources, those that end in `:ro` read-only.
fn mounting(id: &str, sources: &[&str]) -> Task {
    let mount = |source: &&str| wire::Mount {
        r#type: wire::mount::Type::Cluster.into(),
        source: source.trim_end_matches(":ro").to_owned(),
        target: format!("/{source}"),
        readonly: source.ends_with(":ro"),
        ..Default::default()
    };
    let mounts = sources.iter().map(mount).collect();
    asking(id, |spec| {
        let container =
            wire::ContainerSpec { image: "host".to_owned(), mounts, ..Default::default() };
        spec.runtime = Some(wire::task_spec::Runtime::Container(container));
    })
}

fn using(task: Task, volume: &str, node: &str) -> Task {
    let mounts = match &task.spec.runtime {
        Some(wire::task_spec::Runtime::Container(container)) => container.mounts.clone(),
        _ => Vec::new(),
    };
    let attachment = wire::VolumeAttachment {
        id: volume.to_owned(),
        source: mounts[0].source.clone(),
        target: mounts[0].target.clone(),
    };
    Task { volumes: [attachment].into(), ..running(task, node) }
}

#[test]
fn volume_matches() {
    use {Scope::*, Sharing as Share};
    let user = |source: &str, node: &str| Some(using(mounting("x", &[source]), "v", node));
    let cases = [
        ("sharing ALL", MultiNode, Share::All, user("v", "b"), "v", true),
        ("scope SINGLE_NODE: elsewhere", SingleNode, Share::All, user("v", "b"), "v", false),
        ("scope SINGLE_NODE: here", SingleNode, Share::All, user("v", "a"), "v", true),
        ("sharing NONE: no other task", MultiNode, Share::None, None, "v", true),
        ("sharing NONE: a reader", MultiNode, Share::None, user("v:ro", "a"), "v:ro", false),
        ("sharing READ_ONLY: reader", MultiNode, Share::ReadOnly, user("v:ro", "b"), "v:ro", true),
        ("sharing READ_ONLY: writer", MultiNode, Share::ReadOnly, None, "v", false),
        ("sharing ONE_WRITER: a second", MultiNode, Share::OneWriter, user("v", "b"), "v", false),
        (
            "sharing ONE_WRITER: the first",
            MultiNode,
            Share::OneWriter,
            user("v:ro", "b"),
            "v",
            true,
        ),
        ("sharing ONE_WRITER: a reader", MultiNode, Share::OneWriter, user("v", "b"), "v:ro", true),
    ];
    for (row, scope, sharing, user, source, expected) in cases {
        let objects = [plain("a").into(), volume("v", mode(scope, sharing)).into()];
        let objects = objects.into_iter().chain(user.map(Object::from));
        let outcomes = outcome(objects.chain([mounting("t", &[source]).into()]));
        assert_eq!(outcomes, [if expected { "t@a" } else { NO_VOLUME }], "{row}");
    }
    for availability in [VolumeAvailability::Pause, VolumeAvailability::Drain] {
        let inactive = volume("v", |volume| {
            volume.spec.as_mut().expect("a spec").set_availability(availability);
        });
        let outcomes = outcome([plain("a").into(), inactive.into(), mounting("t", &["v"]).into()]);
        assert_eq!(outcomes, [NO_VOLUME], "availability {availability:?}");
    }
    let unmade = volume("v", |volume| volume.volume_info = None);
    let outcomes = outcome([plain("a").into(), unmade.into(), mounting("t", &["v"]).into()]);
    assert_eq!(outcomes, [NO_VOLUME], "no plugin has created it");
}

#[test]
fn volume_needs_its_plugin_on_the_node_and_no_pending_deletion() {
    let without_plugin = |is_engine: bool| {
        node("a", |node| {
            let description = node.description.as_mut().expect("a description");
            description.csi_info.clear();
            if is_engine {
                description.engine = Some(wire::EngineDescription::default());
            }
        })
    };
    let container = asking("t", |spec| {
        let Some(wire::task_spec::Runtime::Container(mut container)) =
            mounting("t", &["v"]).spec.runtime.clone()
        else {
            unreachable!("it has a container")
        };
        container.image = "redis".to_owned();
        spec.runtime = Some(wire::task_spec::Runtime::Container(container));
    });
    for (node, task, pending_delete, expected) in [
        (without_plugin(false), mounting("t", &["v"]), false, NO_VOLUME),
        (without_plugin(true), container, false, NO_VOLUME),
        (plain("a"), mounting("t", &["v"]), true, NO_VOLUME),
    ] {
        let volume = volume("v", |volume| volume.pending_delete = pending_delete);
        assert_eq!(outcome([node.into(), volume.into(), task.into()]), [expected]);
    }
}

#[test]
fn topology() {
    let segments = |segments: &[(&str, &str)]| wire::Topology {
        segments: segments
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect(),
    };
    let in_zone = |zone: Option<&str>| {
        node("a", |node| {
            let info = wire::NodeCsiInfo {
                plugin_name: "disks".to_owned(),
                accessible_topology: zone.map(|zone| segments(&[("zone", zone), ("rack", "1")])),
                ..Default::default()
            };
            node.description.as_mut().expect("a description").csi_info = vec![info];
        })
    };
    let reachable = |topologies: Vec<wire::Topology>| {
        volume("v", |volume| {
            volume.volume_info.as_mut().expect("made").accessible_topology = topologies;
        })
    };
    let cases = [
        ("the node says nothing", in_zone(None), vec![segments(&[("zone", "x")])], true),
        ("the plugin reports no topology", plain("a"), vec![segments(&[("zone", "x")])], true),
        ("the volume says nothing", in_zone(Some("y")), vec![], true),
        ("every segment", in_zone(Some("x")), vec![segments(&[("zone", "x")])], true),
        ("another value", in_zone(Some("y")), vec![segments(&[("zone", "x")])], false),
        (
            "a segment that the node lacks",
            in_zone(Some("x")),
            vec![segments(&[("zone", "x"), ("room", "1")])],
            false,
        ),
        (
            "one of several",
            in_zone(Some("y")),
            vec![segments(&[("zone", "x")]), segments(&[("zone", "y")])],
            true,
        ),
    ];
    for (row, node, topologies, expected) in cases {
        let objects = [node.into(), reachable(topologies).into(), mounting("t", &["v"]).into()];
        let outcomes = outcome(objects);
        assert_eq!(outcomes, [if expected { "t@a" } else { NO_VOLUME }], "topology: {row}");
    }
}

#[test]
fn a_group_gives_each_mount_a_volume_of_its_own() {
    let alone = |volume: &mut wire::Volume| {
        of_group(volume);
        mode(Scope::SingleNode, Sharing::None)(volume);
    };
    let objects = [
        plain("a").into(),
        volume("v1", alone).into(),
        volume("v2", alone).into(),
        volume("v3", alone).into(),
        mounting("t", &["group:g", "group:g:ro"]).into(),
        mounting("u", &["group:g", "group:g:ro"]).into(),
    ];
    let decisions = decide_all(&mut board(with(objects)));
    let volumes = decisions[0].result(NOW).volumes;
    let ids: Vec<_> = volumes.iter().map(|one| one.id.as_str()).collect();
    assert_eq!(ids, ["v1", "v2"], "different volumes");
    let targets: Vec<_> = volumes.iter().map(|one| (&*one.source, &*one.target)).collect();
    assert_eq!(targets, [("group:g", "/group:g"), ("group:g", "/group:g:ro")], "as in the mount");
    assert_eq!(text(&decisions[1]), NO_VOLUME, "every mount needs a volume");
}

#[test]
fn a_preassigned_task_without_a_volume() {
    let bound = Task { node_id: "a".into(), slot: 0, ..mounting("t", &["v"]) };
    let outcomes = outcome([plain("a").into(), bound.into()]);
    assert_eq!(outcomes, ["cannot find volume to satisfy mount with source v"]);
}

#[test]
fn the_next_node_is_taken_when_the_best_cannot_reach_the_volume() {
    let single = volume("v", mode(Scope::SingleNode, Sharing::All));
    let objects = [
        plain("a").into(),
        plain("b").into(),
        single.into(),
        using(mounting("x", &["v"]), "v", "b").into(),
        mounting("t", &["v"]).into(),
    ];
    assert_eq!(outcome(objects), ["t@b"]);
}

fn publications(view: &View) -> Vec<(String, Publish)> {
    let volume = view.volume(&"v".into()).expect("there");
    volume.body.publish_status.iter().map(|one| (one.node_id.clone(), one.state())).collect()
}

#[test]
fn volume_is_published_while_a_task_uses_it() {
    let objects = [plain("a").into(), volume("v", |_| {}).into(), mounting("t", &["v"]).into()];
    let view = with(objects);
    let mut board = board(view.clone());
    let decisions = decide_all(&mut board);
    let view = carry_out(&mut board, &view, decisions);
    let pending = [("a".to_owned(), Publish::PendingPublish)];
    assert_eq!(publications(&view), pending, "publication is requested");
    let view = commit(&mut board, &view, |tx| {
        let mut volume = tx.volume(&"v".into()).expect("there").as_ref().clone();
        Arc::make_mut(&mut volume.body).publish_status[0].set_state(Publish::Published);
        tx.update(volume).unwrap();
    });
    assert_eq!(board.take_unused(100), [], "it is in use");
    let view = commit(&mut board, &view, |tx| {
        let mut task = tx.task(&"t".into()).expect("there").as_ref().clone();
        task.status.state = TaskState::COMPLETE;
        tx.update(task).unwrap();
    });
    let unused = board.take_unused(100);
    assert_eq!(unused.len(), 1, "no task uses it there");
    let view = commit(&mut board, &view, |tx| {
        decision::unpublish(tx, &unused).unwrap();
    });
    assert_eq!(publications(&view), [("a".to_owned(), Publish::PendingNodeUnpublish)]);
    assert_eq!(board.take_unused(100), []);
}

#[test]
fn unused_volumes_are_unpublished_in_several_transactions() {
    let unused = |count: usize, bytes: usize| {
        (0..count).map(move |number| {
            Object::from(volume(&format!("v{number:03}"), |volume| {
                let annotations = volume.spec.as_mut().expect("a spec").annotations.as_mut();
                let labels = &mut annotations.expect("a name").labels;
                labels.insert("x".to_owned(), "y".repeat(bytes));
                volume.publish_status.push(wire::VolumePublishStatus {
                    node_id: "a".to_owned(),
                    state: Publish::Published.into(),
                    ..Default::default()
                });
            }))
        })
    };
    let many = 2 * CHANGES_PER_TRANSACTION + 7;
    for (case, count, bytes, transactions) in
        [("too large", 12, 200_000, 3), ("too many", many, 0, 3), ("none", 0, 0, 0)]
    {
        let view = with(unused(count, bytes).chain([plain("a").into()]));
        run(view, Duration::ZERO, async |store| {
            sleep(Duration::from_secs(5)).await;
            let mut versions = BTreeMap::<_, usize>::new();
            for volume in store.view().volumes() {
                let state = volume.body.publish_status[0].state();
                assert_eq!(state, Publish::PendingNodeUnpublish, "{case}: {}", volume.id);
                *versions.entry(volume.meta.version).or_default() += 1;
            }
            assert_eq!(versions.len(), transactions, "{case}: {versions:?}");
            assert!(versions.into_values().all(|count| count <= CHANGES_PER_TRANSACTION), "{case}");
        });
    }
}

#[test]
fn volume_that_becomes_inactive_fails_the_assignment() {
    let view = with([plain("a").into(), volume("v", |_| {}).into(), mounting("t", &["v"]).into()]);
    let decisions = decide_all(&mut board(view.clone()));
    let mut tx = Transaction::begin(&view);
    let mut drained = tx.volume(&"v".into()).expect("there").as_ref().clone();
    let spec = Arc::make_mut(&mut drained.body).spec.as_mut().expect("a spec");
    spec.set_availability(VolumeAvailability::Drain);
    tx.update(drained).unwrap();
    let failed = write(&mut tx, decisions);
    assert_eq!(failed.len(), 1, "every volume must be active");
}

#[test]
fn refused_assignment_frees_its_node_for_other_tasks() {
    let big = |id: &str| reserving(id, 2_000_000_000, 0);
    let mut first = mounting("1", &["v"]);
    Arc::make_mut(&mut first.spec).resources = big("").spec.resources.clone();
    let view = with([plain("a").into(), volume("v", |_| {}).into(), first.into()]);
    let mut board = board(view.clone());
    let refused = decide_all(&mut board);
    assert_eq!(text(&refused[0]), "1@a");
    let view = commit(&mut board, &view, |tx| {
        let mut paused = tx.volume(&"v".into()).expect("there").as_ref().clone();
        let spec = Arc::make_mut(&mut paused.body).spec.as_mut().expect("a spec");
        spec.set_availability(VolumeAvailability::Pause);
        tx.update(paused).unwrap();
        tx.create(big("2")).unwrap();
    });
    let decisions = decide_all(&mut board);
    carry_out(&mut board, &view, decisions);
    assert_eq!(decide_all(&mut board), [], "the other task shows its reason");
    board.requeue(&refused[0]);
    let outcomes: Vec<_> = decide_all(&mut board).iter().map(text).collect();
    assert!(outcomes.contains(&"2@a".to_owned()), "{outcomes:?}");
}

#[test]
fn volumes_of_running_tasks_are_reserved_from_the_start() {
    let alone = volume("v", mode(Scope::MultiNode, Sharing::None));
    let objects = [
        plain("a").into(),
        alone.into(),
        using(mounting("x", &["v"]), "v", "a").into(),
        mounting("t", &["v"]).into(),
    ];
    assert_eq!(outcome(objects), [NO_VOLUME], "it is in use");
}

#[test]
fn volume_changes_are_applied() {
    let view = with([plain("a").into(), mounting("t", &["v"]).into()]);
    let mut board = board(view.clone());
    let outcomes =
        |board: &mut SchedulerState| -> Vec<_> { decide_all(board).iter().map(text).collect() };
    assert_eq!(outcomes(&mut board), [NO_VOLUME]);
    let unmade = volume("v", |volume| volume.volume_info = None);
    let view = commit(&mut board, &view, |tx| tx.create(unmade).unwrap());
    assert_eq!(outcomes(&mut board), [""; 0], "no plugin has created it yet");
    let set = |tx: &mut Transaction, changed: Volume| {
        let meta = tx.volume(&"v".into()).expect("there").meta;
        tx.update(Volume { meta, ..changed }).unwrap();
    };
    let paused = volume("v", |volume| {
        volume.spec.as_mut().expect("a spec").set_availability(VolumeAvailability::Pause);
    });
    let view = commit(&mut board, &view, |tx| set(tx, paused));
    assert_eq!(outcomes(&mut board), [""; 0]);
    let view = commit(&mut board, &view, |tx| set(tx, volume("v", |_| {})));
    let decisions = decide_all(&mut board);
    let row = "a changed volume replaces the old one";
    assert_eq!(decisions.iter().map(text).collect::<Vec<_>>(), ["t@a"], "{row}");
    let view = carry_out(&mut board, &view, decisions);
    let single = mounting("u", &["v"]);
    let view = commit(&mut board, &view, |tx| tx.create(single).unwrap());
    let decisions = decide_all(&mut board);
    let view = carry_out(&mut board, &view, decisions);
    let once = [("a".to_owned(), Publish::PendingPublish)];
    assert_eq!(publications(&view), once, "one publish status for each node");
}

/// A node whose plugin allows two volumes, the volumes `v1` to `v3` of that plugin and `other` of
/// another one, and these tasks.
fn limited_to_two(tasks: impl IntoIterator<Item = Task>) -> View {
    let limited = node("a", |node| {
        let plugins = &mut node.description.as_mut().expect("a description").csi_info;
        plugins[0].max_volumes_per_node = 2;
        plugins.push(wire::NodeCsiInfo { plugin_name: "shares".into(), ..Default::default() });
    });
    let other = volume("other", |volume| {
        volume.spec.as_mut().unwrap().driver.as_mut().unwrap().name = "shares".into();
    });
    let volumes = ["v1", "v2", "v3"].map(|id| volume(id, |_| {})).into_iter().chain([other]);
    let objects = volumes.map(Object::from).chain(tasks.into_iter().map(Object::from));
    with(objects.chain([limited.into()]))
}

#[test]
fn node_gets_no_more_volumes_than_its_plugin_allows() {
    let rows: [(&[&[&str]], usize); 5] = [
        (&[&["v1"], &["v2"], &["v3"]], 2),
        (&[&["v1", "v2", "v3"]], 0),
        (&[&["v1", "v1:ro", "v2"]], 1),
        (&[&["v1"], &["v2"], &["v1"], &["v2", "v1"]], 4),
        (&[&["other"], &["v1", "v2"], &["other", "v1"]], 3),
    ];
    for (mounts, expected) in rows {
        let tasks = mounts.iter().enumerate().map(|(at, all)| mounting(&format!("t{at}"), all));
        let mut board = board(limited_to_two(tasks));
        let assigned = decide_all(&mut board).iter().filter(|one| text(one) != NO_VOLUME).count();
        assert_eq!(assigned, expected, "{mounts:?}");
        board.verify();
    }
}

#[test]
fn volume_counts_for_the_limit_until_it_is_detached() {
    let view = limited_to_two([mounting("old", &["v1", "v2"])]);
    let mut board = board(view.clone());
    let decisions = decide_all(&mut board);
    let view = carry_out(&mut board, &view, decisions);
    let view = commit(&mut board, &view, |tx| {
        let mut ended = Task::clone(tx.task(&"old".into()).unwrap());
        ended.status.state = TaskState::COMPLETE;
        tx.update(ended).unwrap();
        tx.create(mounting("new", &["v3"])).unwrap();
    });
    assert_eq!(Vec::from_iter(decide_all(&mut board).iter().map(text)), [NO_VOLUME]);
    let lacks = explain(&view, &mounting("new", &["v3"])).closest.expect("a node").lacks;
    assert_eq!(lacks, [MissingRequirement::Volume { source: "v3".into(), limit: Some(2) }]);
    commit(&mut board, &view, |tx| {
        let mut detached = Volume::clone(tx.volume(&"v1".into()).unwrap());
        Arc::make_mut(&mut detached.body).publish_status.clear();
        tx.update(detached).unwrap();
    });
    assert_eq!(Vec::from_iter(decide_all(&mut board).iter().map(text)), ["new@a"]);
}
