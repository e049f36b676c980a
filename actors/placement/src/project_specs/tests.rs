//! Changes by hand of the service `shop_db`. `swarmctl up` has pinned it to the node `a`, where it writes `./pg`.

use std::collections::BTreeMap;

use actors_state::store::Transaction;
use project_plan::facts::{lift, paths_on_node, record_move};
use protocol::{
    facts::labels::{COMPOSE_LABEL, GROUP_LABEL, NEEDS_HEALTHY_LABEL},
    objects::EarlierSpec,
    project_path::volume_of,
    swarm::{MountPlace, PlacedMount, ProjectRecord, Relocation, ServicePlaces},
    wire::{self, Mount, mount::Type, service_spec::Mode, task_spec::Runtime},
};
use rollout::NAMESPACE_LABEL;

use super::*;

const DB: &str = "shop_db";

fn record() -> ProjectRecord {
    let place = MountPlace {
        id: "first".into(),
        node_id: "a".into(),
        path: "/shop/pg".into(),
        ..Default::default()
    };
    ProjectRecord {
        places: [("./pg".to_owned(), place)].into(),
        homes: [(DB.to_owned(), "a".to_owned())].into(),
        ..Default::default()
    }
}

fn store_with(record: &ProjectRecord) -> Transaction {
    let mut tx = Transaction::begin(&View::default());
    tx.put_project("shop", record).unwrap();
    tx
}

fn replicas(replicas: u64) -> Mode {
    Mode::Replicated(wire::ReplicatedService { replicas })
}

fn deployed() -> ServiceSpec {
    let mount = Mount {
        r#type: Type::Bind.into(),
        source: "/shop/pg".into(),
        target: "/pg".into(),
        ..Default::default()
    };
    let container = wire::ContainerSpec { mounts: vec![mount], ..Default::default() };
    let runtime = Some(Runtime::Container(container));
    let labels = [(NAMESPACE_LABEL.to_owned(), "shop".to_owned())].into();

    let mut spec = ServiceSpec {
        annotations: Some(wire::Annotations { name: DB.into(), labels, ..Default::default() }),
        task: Some(wire::TaskSpec { runtime, ..Default::default() }),
        mode: Some(replicas(1)),
        ..Default::default()
    };
    spec.edit_facts(|facts| facts.project = "shop".into());
    spec.add_pin("a");
    spec.set_places(lift(&spec, DB, &record()));
    spec
}

fn service(spec: ServiceSpec) -> Service {
    Service::from(wire::Service { spec: Some(spec), ..Default::default() })
}

fn admitted(stored: ServiceSpec, change: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    let mut submitted = stored.clone();
    change(&mut submitted);

    admit(&store_with(&record()), Some(&service(stored)), &mut submitted);
    submitted
}

fn labels(spec: &mut ServiceSpec) -> &mut BTreeMap<String, String> {
    &mut spec.annotations.as_mut().unwrap().labels
}

fn constraints(spec: &mut ServiceSpec) -> &mut Vec<String> {
    &mut spec.task.as_mut().unwrap().placement.as_mut().unwrap().constraints
}

fn first_source(spec: &ServiceSpec) -> &str {
    &spec.container().unwrap().mounts[0].source
}

#[test]
fn ordinary_field_is_stored_and_the_facts_stay() {
    let spec = admitted(deployed(), |spec| spec.container_mut().unwrap().image = "other".into());

    assert_eq!(spec.container().unwrap().image, "other");
    assert_eq!(spec.compose, deployed().compose);
}

#[test]
fn replicas_end_a_stop() {
    let mut stopped = deployed();
    stopped.stop();

    let spec = admitted(stopped, |spec| spec.mode = Some(replicas(2)));

    assert_eq!(spec.compose, deployed().compose);
    assert_eq!(spec.annotations, deployed().annotations);
}

#[test]
fn removed_pin_leaves_the_facts() {
    let spec = admitted(deployed(), |spec| constraints(spec).clear());

    assert_eq!(spec.pinned_node(), None);
    assert_eq!(spec.places().unwrap().mounts, deployed().places().unwrap().mounts);
}

#[test]
fn pin_that_is_changed_belongs_to_the_user() {
    let spec = admitted(deployed(), |spec| spec.move_pin("b"));

    assert_eq!((spec.required_node(), spec.pinned_node()), (Some("b"), None));
}

#[test]
fn removed_or_changed_mount_leaves_the_facts() {
    let removed = admitted(deployed(), |spec| spec.container_mut().unwrap().mounts.clear());
    let changed = admitted(deployed(), |spec| {
        spec.container_mut().unwrap().mounts[0].source = "/elsewhere".into();
    });

    for spec in [removed, changed] {
        assert_eq!(spec.places().unwrap().mounts, []);
        assert_eq!(spec.pinned_node(), Some("a"));
    }
}

#[test]
fn mount_of_a_place_that_is_added_by_hand_gets_its_facts() {
    let unmounted = admitted(deployed(), |spec| spec.container_mut().unwrap().mounts.clear());

    let spec = admitted(unmounted, |spec| spec.task = deployed().task);

    assert_eq!(spec.places(), deployed().places());
}

#[test]
fn spec_from_the_history_is_compiled_like_that_of_a_rollback() {
    let mut record = record();
    let earlier = deployed();
    let moved = Relocation {
        from_node_id: "a".into(),
        to_node_id: "b".into(),
        services: vec![DB.into()],
        paths: paths_on_node("shop", "a", &record, |_| Some(&earlier)),
    };
    record_move(&mut record, &moved, String::new);
    let view = store_with(&record);

    let mut present = deployed();
    present.move_pin("b");
    let mut stored = service(present);
    stored.history =
        [EarlierSpec { spec: deployed().into(), version: 1, replaced_at: None }].into();

    let mut submitted = deployed();
    admit(&view, Some(&stored), &mut submitted);
    let mut rolled_back = deployed();
    restore(&view, Some(&stored), &mut rolled_back);

    assert_eq!(submitted, rolled_back);
    assert_eq!(submitted.pinned_node(), Some("b"));
    assert_eq!(first_source(&submitted), volume_of("shop", "./pg"));
}

#[test]
fn rollback_of_a_service_follows_its_project_folder() {
    let mut record = record();
    record.data.get_or_insert_default().moved_folders.insert("/shop".into(), "/srv".into());
    record.places.get_mut("./pg").unwrap().path = "/srv/pg".into();

    let mut earlier = deployed();
    restore(&store_with(&record), Some(&service(deployed())), &mut earlier);

    assert_eq!(first_source(&earlier), "/srv/pg");
}

#[test]
fn rollback_follows_a_folder_that_has_swapped_names_with_another() {
    let mut record = record();
    let renamed = MountPlace { path: "/shop/logs".into(), ..record.places["./pg"].clone() };
    record.places.insert("./logs".into(), renamed);
    record.places.get_mut("./pg").unwrap().id = "second".into();

    for is_read_only in [false, true] {
        let mut earlier = deployed();
        earlier.container_mut().unwrap().mounts[0].readonly = is_read_only;

        restore(&store_with(&record), Some(&service(deployed())), &mut earlier);

        assert_eq!(first_source(&earlier), "/shop/logs");
        assert_eq!(earlier.places().unwrap().mounts[0].key, "./logs");
    }
}

#[test]
fn edited_label_is_written_again() {
    let spec = admitted(deployed(), |spec| {
        labels(spec).insert(NEEDS_HEALTHY_LABEL.into(), "shop_web".into());
    });

    assert_eq!(spec, deployed());
}

#[test]
fn submitted_facts_count_for_nothing() {
    let claimed =
        PlacedMount { target: "/other".into(), key: "./pg".into(), place_id: "first".into() };

    let spec = admitted(deployed(), |spec| {
        spec.set_places(ServicePlaces { pinned_node_id: "b".into(), mounts: vec![claimed] });
        spec.compose.as_mut().unwrap().group = "claimed".into();
    });

    assert_eq!(spec, deployed());
}

#[test]
fn label_of_a_group_becomes_the_fact() {
    let spec = admitted(deployed(), |spec| {
        labels(spec).insert(GROUP_LABEL.into(), "etcd".into());
    });

    assert_eq!(spec.compose.unwrap().group, "etcd");
}

#[test]
fn service_leaves_its_project_with_the_label() {
    let spec = admitted(deployed(), |spec| {
        labels(spec).remove(COMPOSE_LABEL);
    });

    assert!(!spec.is_of_project());
}

#[test]
fn run_has_the_places_of_its_service() {
    let mut job = ServiceSpec { task: deployed().task, ..Default::default() };

    admit_run(&store_with(&record()), &service(deployed()), &mut job);

    assert_eq!(job.places(), deployed().places());
}

#[test]
fn all_specs_of_a_released_service_get_their_facts_once() {
    let view = store_with(&record());
    let mut released = deployed();
    released.forget_facts();

    let mut stored = service(released.clone());
    stored.previous_spec = Some(released.clone().into());
    stored.history =
        [EarlierSpec { spec: released.clone().into(), version: 2, replaced_at: None }].into();
    stored.set_stable(1, Some(released));

    let lifted = with_facts(&view, &stored).unwrap();

    assert_eq!(*lifted.spec, deployed());
    assert_eq!(Vec::from_iter(earlier_specs(&lifted).cloned()), vec![deployed(); 3]);
    assert!(with_facts(&view, &lifted).is_none());
}
