//! The service `shop_db` was deployed from `/shop` on the node `a`. It writes `./pg`, and reads `./conf`.

use protocol::{
    project_path::volume_of,
    swarm::{MountPlace, PlacedMount, ProjectRecord, Relocation},
    wire::{
        Annotations, ContainerSpec, Mount, ServiceSpec, TaskSpec, mount::Type, task_spec::Runtime,
    },
};

use super::*;

const DB: &str = "shop_db";

fn bind(source: &str, target: &str, readonly: bool) -> Mount {
    Mount {
        r#type: Type::Bind.into(),
        source: source.into(),
        target: target.into(),
        readonly,
        ..Default::default()
    }
}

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
        folder: "/shop".into(),
        ..Default::default()
    }
}

/// Returns a spec on the node `a` as release 0.6 stores it.
fn released_spec(mounts: Vec<Mount>) -> ServiceSpec {
    let runtime = Some(Runtime::Container(ContainerSpec { mounts, ..Default::default() }));
    let mut task = TaskSpec { runtime, ..Default::default() };
    task.placement.get_or_insert_default().constraints.push("node.id==a".into());

    ServiceSpec {
        annotations: Some(Annotations { name: DB.into(), ..Default::default() }),
        task: Some(task),
        ..Default::default()
    }
}

fn database() -> ServiceSpec {
    let mounts = vec![bind("/shop/pg", "/pg", false), bind("/shop/conf", "/conf", true)];
    let mut spec = released_spec(mounts);
    spec.set_places(lift(&spec, DB, &record()));
    spec
}

/// Records that the service has moved with all its paths.
fn move_service(record: &mut ProjectRecord, spec: &ServiceSpec, from: &str, to: &str) {
    let moved = Relocation {
        from_node_id: from.into(),
        to_node_id: to.into(),
        services: vec![DB.into()],
        paths: paths_on_node("shop", from, record, |_| Some(spec)),
    };
    record_move(record, &moved, || "new".to_owned());
}

fn record_after_move() -> ProjectRecord {
    let mut record = record();
    move_service(&mut record, &database(), "a", "b");
    record
}

fn compiled(mut spec: ServiceSpec, record: &ProjectRecord) -> ServiceSpec {
    compile(&mut spec, "shop", record);
    spec
}

fn sources(spec: &ServiceSpec) -> Vec<String> {
    spec.container().unwrap().mounts.iter().map(|mount| mount.source.clone()).collect()
}

fn fact(target: &str, key: &str, place_id: &str) -> PlacedMount {
    PlacedMount { target: target.into(), key: key.into(), place_id: place_id.into() }
}

#[test]
fn lift_recovers_the_pin_and_the_paths_of_the_project() {
    let mut spec = database();
    spec.container_mut().unwrap().mounts.push(bind("/srv/media", "/media", true));

    let places = lift(&spec, DB, &record());

    assert_eq!(places.pinned_node_id, "a");
    assert_eq!(places.mounts, [fact("/conf", "./conf", ""), fact("/pg", "./pg", "first")]);
}

#[test]
fn constraint_on_a_node_that_was_never_the_home_is_no_pin() {
    assert_eq!(lift(&database(), DB, &ProjectRecord::default()).pinned_node_id, "");
}

#[test]
fn unchanged_record_changes_no_spec() {
    assert_eq!(compiled(database(), &record()), database());
}

#[test]
fn spec_follows_a_move_and_keeps_its_facts() {
    let record = record_after_move();

    let spec = compiled(database(), &record);

    assert_eq!(spec.constraints(), ["node.id==b"]);
    assert_eq!(sources(&spec), [volume_of("shop", "./pg"), volume_of("shop", "./conf")]);
    assert_eq!(spec.places().unwrap().mounts, database().places().unwrap().mounts);
    assert_eq!(spec.places(), Some(&lift(&spec, DB, &record)));
    assert_eq!(compiled(spec.clone(), &record), spec);
}

#[test]
fn spec_without_facts_follows_a_move_alike() {
    let record = record_after_move();
    let released = ServiceSpec { compose: None, ..database() };

    assert_eq!(compiled(released, &record).task, compiled(database(), &record).task);
}

#[test]
fn data_is_followed_after_the_record_has_forgotten_the_move() {
    let mut record = record_after_move();
    record.data = None;

    assert_eq!(sources(&compiled(database(), &record))[0], volume_of("shop", "./pg"));
}

#[test]
fn earlier_spec_keeps_its_own_data_after_another_place_was_chosen() {
    let mut record = record();
    let other = MountPlace { id: "second".into(), path: "/other/pg".into(), ..Default::default() };
    record.places.insert("./pg".into(), other);

    assert_eq!(compiled(database(), &record), database());
}

#[test]
fn service_that_has_returned_does_not_repeat_its_moves() {
    let mut record = record_after_move();
    let moved = compiled(database(), &record);
    move_service(&mut record, &moved, "b", "a");
    let redeployed = released_spec(vec![bind("/shop/conf", "/conf", true)]);

    assert_eq!(compiled(redeployed.clone(), &record).task, redeployed.task);
}

#[test]
fn reader_of_an_outer_folder_gets_the_moved_data_after_a_return() {
    let mut record = record();
    let mounts = vec![bind("/shop/pg", "/pg", false), bind("/shop", "/all", true)];
    let writer = released_spec(mounts);
    move_service(&mut record, &writer, "a", "b");
    let moved = compiled(writer, &record);
    move_service(&mut record, &moved, "b", "a");

    let reader = compiled(released_spec(vec![bind("/shop", "/all", true)]), &record);

    assert_eq!(reader.constraints(), ["node.id==a"]);
    assert!(sources(&reader).contains(&volume_of("shop", "./pg")));
}

#[test]
fn same_path_on_another_node_is_another_place() {
    let mut record = record();
    record.places.get_mut("./pg").unwrap().node_id = "b".into();

    assert_eq!(lift(&database(), DB, &record).mounts[1], fact("/pg", "./pg", ""));
}

#[test]
fn move_leaves_a_constraint_of_the_user() {
    let mut spec = released_spec(Vec::new());
    spec.set_places(Default::default());

    assert_eq!(compiled(spec, &record_after_move()).constraints(), ["node.id==a"]);
}

/// Returns the record after `./pg` has moved to the node `b` and back, and the spec from the time between.
fn after_return() -> (ProjectRecord, ServiceSpec) {
    let mut record = record();
    let spec = database();
    let path = paths_on_node("shop", "a", &record, |_| Some(&spec)).remove(0);
    move_service(&mut record, &spec, "a", "b");
    let away = compiled(spec, &record);

    move_service(&mut record, &away, "b", "a");
    record_return(&mut record, &path, &[DB.to_owned()]);
    (record, away)
}

#[test]
fn returned_folder_is_the_same_place_as_before() {
    assert_eq!(after_return().0.places, record().places);
}

#[test]
fn spec_from_the_time_away_mounts_the_returned_folder() {
    let (record, away) = after_return();

    let spec = compiled(away, &record);

    assert_eq!(spec.constraints(), ["node.id==a"]);
    assert_eq!(sources(&spec)[0], "/shop/pg");
    assert_eq!(compiled(spec.clone(), &record), spec);
}

#[test]
fn spec_from_before_the_move_is_right_after_the_return() {
    assert_eq!(compiled(database(), &after_return().0), database());
}

#[test]
fn spec_follows_the_node_of_its_place() {
    let mut record = record();
    record.places.get_mut("./pg").unwrap().node_id = "b".into();
    record.homes.insert(DB.into(), "b".into());

    assert_eq!(compiled(database(), &record).constraints(), ["node.id==b"]);
}

#[test]
fn compile_mounts_the_volume_whatever_the_name_of_the_project() {
    let mut record = record_after_move();
    record.data = None;
    let mut spec = database();

    compile(&mut spec, "", &record);

    assert_eq!(sources(&spec)[0], volume_of("", "./pg"));
}
