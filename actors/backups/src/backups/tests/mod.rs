//! Tests of the decisions about backups. The simulation covers the actor and its calls to nodes.

mod fetch;
mod jobs;
mod marker;
mod plan;
mod records;
mod restore_plan;
mod retention;
mod schedule;

use actors_state::store::{Transaction, View};
use protocol::{
    backups::{DAY, HOUR},
    objects::{Node, Service},
    swarm::{
        BackupSet, BackupSettings, BackupSnapshot, ComposeService, CopyIdentity, LocalVolume,
        SavedGroup, SavedVolume, SnapshotItem, VolumeBinding,
    },
    wire::{self, mount, node_status::State, service_spec::Mode, task_spec::Runtime},
};
use rollout::NAMESPACE_LABEL;

use super::logic::{
    plan::{BackupPlan, data_key},
    records::{Achievement, Attempt, outdated_sets, record_attempt, update_set},
};

/// Noon of a Thursday, in UTC.
const NOON: i64 = 20_006 * DAY + 12 * HOUR;

const SHOP: &str = "project-shop";

/// Returns a store with the ready nodes `a` and `b`.
fn cluster() -> Transaction {
    let mut tx = Transaction::begin(&View::default());
    for id in ["a", "b"] {
        let status = Some(wire::NodeStatus { state: State::Ready.into(), ..Default::default() });
        tx.create(Node::from(wire::Node { id: id.into(), status, ..Default::default() })).unwrap();
    }
    tx
}

fn take_down(tx: &mut Transaction, node: &str) {
    let mut node = Node::clone(tx.node(&node.into()).unwrap());
    node.status.set_state(State::Down);
    tx.update(node).unwrap();
}

/// Adds a service that writes to volumes on a node, at `/0`, `/1` and so on. A name such as `shop_db` puts it in a stack.
fn add_service(tx: &mut Transaction, name: &str, node: &str, volumes: &[&str]) {
    add_compose_service(tx, name, node, volumes, None);
}

fn add_compose_service(
    tx: &mut Transaction,
    name: &str,
    node: &str,
    volumes: &[&str],
    compose: Option<ComposeService>,
) {
    let mounts = volumes.iter().enumerate().map(|(position, &volume)| wire::Mount {
        r#type: mount::Type::Volume.into(),
        source: volume.into(),
        target: format!("/{position}"),
        ..Default::default()
    });
    let container = wire::ContainerSpec {
        image: "postgres".into(),
        mounts: mounts.collect(),
        ..Default::default()
    };
    let stack =
        name.split_once('_').map(|(stack, _)| (NAMESPACE_LABEL.to_owned(), stack.to_owned()));

    let spec = Some(wire::ServiceSpec {
        annotations: Some(wire::Annotations {
            name: name.into(),
            labels: stack.into_iter().collect(),
            ..Default::default()
        }),
        task: Some(wire::TaskSpec {
            runtime: Some(Runtime::Container(container)),
            ..Default::default()
        }),
        mode: Some(Mode::Replicated(wire::ReplicatedService { replicas: 1 })),
        compose: compose.map(Box::new),
        ..Default::default()
    });
    tx.create(Service::from(wire::Service { id: name.into(), spec, ..Default::default() }))
        .unwrap();

    let binding = VolumeBinding { node_id: node.into(), ..Default::default() };
    for volume in volumes {
        tx.put_state(&format!("{volume}/"), &binding).unwrap();
        tx.put_state(&format!("{volume}/{name}.1"), &binding).unwrap();
    }
}

fn plan_of(view: &View) -> BackupPlan {
    BackupPlan::of(view, &BackupSettings::default())
}

fn update_sets(tx: &mut Transaction, now: i64) {
    for listing in outdated_sets(tx, &plan_of(tx), now) {
        update_set(tx, &listing, now).unwrap();
    }
}

fn stored_set(view: &View, repository: &str) -> BackupSet {
    view.state(repository).unwrap()
}

/// Records a snapshot of each group on some nodes, with an ID such as `shop_data@100`.
fn save_nodes(tx: &mut Transaction, nodes: &[&str], now: i64) {
    update_sets(tx, now);
    let plan = plan_of(tx);

    for (repository, set) in &plan.sets {
        let keys_of_set =
            Vec::from_iter(set.groups.iter().flat_map(|group| &group.volumes).map(data_key));

        for group in set.groups.iter().filter(|group| nodes.contains(&&*group.node_id)) {
            let snapshot = BackupSnapshot {
                keys_of_set: keys_of_set.clone(),
                ..snapshot_of(&plan, group, now)
            };
            let keys = group.volumes.iter().map(data_key).collect();
            let outcome = Ok(Achievement { snapshot: Some(snapshot), ..Default::default() });
            let attempt = Attempt {
                keys,
                began_at: now,
                is_of_night: false,
                has_interrupted: false,
                outcome,
            };
            record_attempt(tx, repository, &attempt).unwrap();
        }
    }
}

fn save_all(tx: &mut Transaction, now: i64) {
    save_nodes(tx, &["a", "b"], now);
}

fn snapshot_of(plan: &BackupPlan, group: &SavedGroup, now: i64) -> BackupSnapshot {
    let item = |volume: &SavedVolume| SnapshotItem {
        key: data_key(volume),
        label: plan.labels.of(volume),
        path: format!("/{}", volume.name),
        ..Default::default()
    };
    let saved = |volume: &SavedVolume| SavedVolume {
        archive_id: format!("{}@{now}", volume.name),
        copy: Some(LocalVolume { name: volume.name.clone(), ..Default::default() }),
        ..volume.clone()
    };

    BackupSnapshot {
        id: format!("{}@{now}", group.volumes[0].name),
        taken_at: now,
        items: group.volumes.iter().map(item).collect(),
        group: Some(SavedGroup {
            volumes: group.volumes.iter().map(saved).collect(),
            ..group.clone()
        }),
        uses: plan.uses_around(group),
        ..Default::default()
    }
}

/// Gives the only volume of a snapshot an identity.
fn with_lineage(mut snapshot: BackupSnapshot, lineage: &str) -> BackupSnapshot {
    let identity = Some(CopyIdentity { id: lineage.into(), ..Default::default() });
    let volumes = &mut snapshot.group.get_or_insert_default().volumes;

    volumes.resize(1, SavedVolume::default());
    volumes[0].copy.get_or_insert_default().identity = identity;
    snapshot
}
