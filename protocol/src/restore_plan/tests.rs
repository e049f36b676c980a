//! The project `shop` is restored after changes of its mounts.

use prost::Message;

use super::*;
use crate::{
    state::State,
    swarm::{LocalVolume, ReportedImage, ServiceImages},
    wire::{self, Mount, ServiceSpec, StoreSnapshot, TaskSpec},
};

fn written(service: &str, target: &str, place: &str) -> PlaceUse {
    PlaceUse {
        project: "shop".into(),
        service: service.into(),
        slot: 1,
        target: target.into(),
        place: place.into(),
        is_written: true,
        is_deployed: true,
        ..Default::default()
    }
}

fn group(node: &str, names: &[&str]) -> SavedGroup {
    let volume = |name: &&str| SavedVolume {
        name: (*name).to_owned(),
        users: vec![String::new()],
        archive_id: format!("{node}-{name}"),
        ..Default::default()
    };
    let volumes = names.iter().map(volume).collect();
    SavedGroup { node_id: node.into(), volumes, ..Default::default() }
}

fn catalog(groups: Vec<SavedGroup>, uses: Vec<PlaceUse>) -> VolumeCatalog {
    let deployed_services =
        uses.iter().map(|one| (one.service.clone(), one.project.clone())).collect();

    VolumeCatalog {
        groups,
        uses: Some(PlaceUses { uses, deployed_services }),
        ..Default::default()
    }
}

/// Returns a catalog in which `db` has one place at `/data`.
fn database_in(place: &str) -> VolumeCatalog {
    catalog(vec![group("a", &[place])], vec![written("db", "/data", place)])
}

fn plan_all(backup: &VolumeCatalog, present: &VolumeCatalog) -> RestorePlan {
    plan_restore(backup, &Vec::from_iter(&backup.groups), &[], present)
}

fn names(plan: &RestorePlan) -> Vec<Vec<String>> {
    plan.groups.iter().map(SavedGroup::names).collect()
}

fn image_volume(service_id: &str) -> String {
    VolumeOwner::new("db", 1, service_id).volume_at("/data")
}

#[test]
fn archive_goes_into_the_place_that_its_service_mounts_now() {
    let backup = database_in("old");
    let present = database_in("new");

    assert_eq!(names(&plan_all(&backup, &present)), [["new"]]);
    assert_eq!(saved_name("new", &backup, &present), "old");
}

#[test]
fn renamed_service_keeps_the_place_with_the_saved_name() {
    let present = catalog(Vec::new(), vec![written("postgres", "/pg", "data")]);

    assert_eq!(names(&plan_all(&database_in("data"), &present)), [["data"]]);
}

#[test]
fn place_that_no_service_would_mount_is_refused() {
    let present = catalog(Vec::new(), vec![written("postgres", "/data", "new")]);

    let plan = plan_all(&database_in("old"), &present);

    assert!(plan.groups.is_empty());
    assert!(plan.refusals[0].contains("no service would mount it"), "{plan:?}");
}

#[test]
fn volume_of_a_replica_that_was_scaled_away_asks_for_that_replica() {
    let second = PlaceUse { slot: 2, ..written("db", "/data", "data-2") };
    let groups = vec![group("a", &["data"]), group("a", &["data-2"])];
    let backup = catalog(groups, vec![written("db", "/data", "data"), second]);

    let plan = plan_all(&backup, &database_in("data"));

    assert!(plan.refusals[0].contains("scale db up, so that replica 2 runs"), "{plan:?}");
}

#[test]
fn place_that_was_out_of_use_at_the_backup_keeps_its_name() {
    let mut backup = database_in("data");
    backup.groups.push(group("a", &["left"]));

    let plan = plan_all(&backup, &database_in("data"));

    assert_eq!(names(&plan), [["data"], ["left"]]);
    assert_eq!(plan.spare, ["left"]);
}

#[test]
fn volume_of_an_image_awaits_the_first_deployment_in_a_new_cluster() {
    let name = image_volume("old");
    let of_image = PlaceUse { is_of_image: true, ..written("db", "/data", &name) };
    let backup = catalog(vec![group("a", &[name.as_str()])], vec![of_image.clone()]);

    let plan = plan_all(&backup, &catalog(Vec::new(), Vec::new()));

    assert_eq!(plan.groups[0].awaited_uses, [of_image]);
    assert!(plan.spare.is_empty());
}

#[test]
fn anonymous_volume_with_an_inherited_name_awaits_its_service() {
    for name in ["a".repeat(64), image_volume("old")] {
        let plan = plan_all(&database_in(&name), &catalog(Vec::new(), Vec::new()));

        assert_eq!(plan.groups[0].awaited_uses, [written("db", "/data", &name)]);
    }
}

#[test]
fn volume_of_an_image_in_a_backup_without_uses_follows_its_name() {
    let backup = VolumeCatalog { uses: None, ..database_in(&image_volume("old")) };

    let plan = plan_all(&backup, &database_in(&image_volume("new")));

    assert_eq!(names(&plan), [[image_volume("new")]]);
}

#[test]
fn left_volume_in_a_backup_without_uses_does_not_take_the_place_of_its_successor() {
    let present = database_in(&image_volume("new"));
    let mut backup = VolumeCatalog { uses: None, ..present.clone() };
    backup.groups.push(group("a", &[image_volume("old").as_str()]));

    assert_eq!(names(&plan_all(&backup, &present)), [[image_volume("new")], [image_volume("old")]]);
}

#[test]
fn sent_file_that_has_become_direct_is_restored_at_its_path() {
    let mut backup = database_in("state");
    backup.groups[0].volumes[0].copy =
        Some(LocalVolume { has_single_file: true, ..Default::default() });
    let path = ProjectPath { path: "/shop/state".into(), ..Default::default() };
    let direct = PlaceUse { project_path: Some(path), ..written("db", "/data", "state") };

    let plan = plan_all(&backup, &catalog(Vec::new(), vec![direct]));

    let restored = plan.groups[0].volumes[0].project_path().unwrap();
    assert!(restored.is_file && restored.path == "/shop/state");
}

#[test]
fn group_is_refused_whole_if_one_place_has_become_a_part_of_another() {
    let log = written("db", "/log", "log");
    let backup =
        catalog(vec![group("a", &["pg", "log"])], vec![written("db", "/pg", "pg"), log.clone()]);
    let part = PlaceUse { subpath: "pg".into(), ..written("db", "/pg", "all") };

    let plan = plan_all(&backup, &catalog(Vec::new(), vec![part, log]));

    assert!(plan.groups.is_empty());
    assert_eq!(plan.refusals.len(), 1);
}

#[test]
fn two_archives_for_one_place_need_a_choice() {
    let mut backup = database_in("old");
    backup.groups.push(group("a", &["new"]));
    let present = database_in("new");
    assert!(plan_all(&backup, &present).groups.is_empty());

    let plan = plan_restore(&backup, &[&backup.groups[0]], &["old".to_owned()], &present);

    assert_eq!(plan.named, ["new"]);
    assert_eq!(plan.groups[0].volumes[0].archive_id, "a-old");
}

#[test]
fn places_that_are_mounted_together_now_are_restored_together() {
    let backup =
        catalog(vec![group("a", &["x"]), group("a", &["y"]), group("b", &["z"])], Vec::new());
    let present = catalog(vec![group("a", &["z", "x"]), group("a", &["y"])], Vec::new());

    assert_eq!(names(&plan_all(&backup, &present)), [vec!["x", "z"], vec!["y"]]);
}

#[test]
fn saved_group_is_split_only_if_its_places_are_on_several_nodes_now() {
    let backup = catalog(vec![group("a", &["x", "y", "z"])], Vec::new());
    let present =
        catalog(vec![group("a", &["x"]), group("a", &["y"]), group("b", &["z"])], Vec::new());

    assert_eq!(names(&plan_all(&backup, &present)), [vec!["x", "y"], vec!["z"]]);
}

#[test]
fn separate_copies_of_replicas_are_not_joined() {
    let backup = catalog(vec![group("a", &["data"]), group("b", &["data"])], Vec::new());

    assert_eq!(plan_all(&backup, &backup).groups.len(), 2);
}

/// Returns the catalog of a backup that lists no uses. Its service `db` has the ID `old`, and an image that declares `/data`.
fn backup_of_earlier_release(place: &str, mounts: Vec<Mount>) -> VolumeCatalog {
    let container = wire::ContainerSpec { mounts, ..Default::default() };
    let spec = ServiceSpec {
        annotations: Some(wire::Annotations { name: "db".into(), ..Default::default() }),
        task: Some(TaskSpec {
            runtime: Some(wire::task_spec::Runtime::Container(container)),
            ..Default::default()
        }),
        mode: Some(wire::service_spec::Mode::Replicated(wire::ReplicatedService { replicas: 1 })),
        ..Default::default()
    };

    let image = ReportedImage { paths: vec!["/data".into()], ..Default::default() };
    let images = ServiceImages { images: vec![image], ..Default::default() };
    let resource = wire::Resource {
        id: format!("{}/old", ServiceImages::KIND),
        payload: Some(prost_types::Any { value: images.encode_to_vec(), ..Default::default() }),
        ..Default::default()
    };

    let mut services = SavedServices::default();
    services.add(StoreSnapshot {
        services: vec![wire::Service { id: "old".into(), spec: Some(spec), ..Default::default() }],
        resources: vec![resource],
        ..Default::default()
    });

    let backup = VolumeCatalog { groups: vec![group("a", &[place])], ..Default::default() };
    VolumeCatalog { uses: Some(services.uses(&backup)), ..backup }
}

#[test]
fn renamed_volume_gets_the_archive_of_an_earlier_release() {
    let mount = Mount::of_project_volume("shop", "old", "/data");
    let backup = backup_of_earlier_release("old", vec![mount]);

    assert_eq!(names(&plan_all(&backup, &database_in("new"))), [["new"]]);
}

#[test]
fn archive_of_an_earlier_release_is_refused_if_its_service_mounts_nothing_there() {
    let backup = backup_of_earlier_release(&image_volume("old"), Vec::new());
    let present = catalog(Vec::new(), vec![written("db", "/other", "other")]);

    let plan = plan_all(&backup, &present);

    assert!(plan.groups.is_empty());
    assert!(plan.refusals[0].contains("with a mount at /data"), "{plan:?}");
}

#[test]
fn service_that_gets_only_some_places_back_is_named() {
    let uses = vec![written("db", "/pg", "pg"), written("db", "/log", "log")];
    let backup = catalog(vec![group("a", &["pg", "log"])], uses);

    let warnings = warn_of_mixed_data(&["pg".to_owned()], &backup, &backup);

    assert!(warnings[0].message.starts_with("db.1 now has data of different times"));
    assert!(warnings[0].remedy.ends_with("`--replace pg log`"));
    assert!(warn_of_mixed_data(&backup.groups[0].names(), &backup, &backup).is_empty());
}
