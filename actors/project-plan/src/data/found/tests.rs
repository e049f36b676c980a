//! Tests of what a deployment does with the data that the nodes have found.

use protocol::{
    anonymous_volume::name_in_files,
    compose_project::keep_image_volumes,
    swarm::{ImagePaths, last_use::Verdict},
    wire::{
        ContainerSpec, Mount, ReplicatedService, Service, service_spec::Mode, task_spec::Runtime,
    },
};
use rollout::plan::data::DataSnapshot;

use super::*;
use crate::data::plan_data;

const SERVICE: &str = "shop_db";

fn database() -> ServiceSpec {
    let mode = Some(Mode::Replicated(ReplicatedService { replicas: 1 }));
    let mut spec = ServiceSpec { mode, ..Default::default() };
    spec.annotations.get_or_insert_default().name = SERVICE.into();

    let container = ContainerSpec { image: "database".into(), ..Default::default() };
    spec.task.get_or_insert_default().runtime = Some(Runtime::Container(container));

    keep_image_volumes(&mut spec);
    spec
}

fn id(letter: &str) -> String {
    letter.repeat(ID_CHARS)
}

fn volume(letter: &str) -> FoundVolume {
    let name = VolumeOwner::new(SERVICE, 1, &id(letter)).volume_at("/data");
    FoundVolume { name, ..Default::default() }
}

fn facts_with(found: FoundData) -> DataFacts {
    let image = ImagePaths { paths: vec!["/data".into()] };
    let images = [(SERVICE.to_owned(), image)].into();
    DataFacts { images, found: Some(found), ..Default::default() }
}

fn plan(facts: &DataFacts) -> DataPlan {
    plan_data(&[&database()], &[], facts, &Running::new(), &Default::default())
}

fn is_refused(facts: &DataFacts) -> bool {
    plan(facts).findings.iter().any(|finding| finding.is_harm)
}

#[test]
fn new_service_returns_to_the_only_found_volume_of_its_image() {
    let facts = facts_with(FoundData { volumes: vec![volume("a")], ..Default::default() });

    assert!(!is_refused(&facts));
    assert_eq!(plan(&facts).record.next_service_id(SERVICE), Some(&*id("a")));
}

#[test]
fn several_candidates_stop_the_deployment_unless_the_data_is_left() {
    let volumes = vec![volume("a"), volume("b")];
    let mut facts = facts_with(FoundData { volumes, ..Default::default() });
    assert!(is_refused(&facts));

    facts.leaving_services.push(SERVICE.into());

    assert!(!is_refused(&facts));
}

#[test]
fn anonymous_volume_is_missed_although_only_the_image_declares_its_path() {
    let name = name_in_files("shop", "db", "/data");
    let mut spec = database();
    spec.edit_facts(|facts| facts.project = "shop".into());
    let copy = FoundVolume { name, ..Default::default() };
    let places = vec![place_in(&copy, Kind::Volume, &spec, "/data")];
    let facts = facts_with(FoundData { places, ..Default::default() });

    let plan = plan_data(&[&spec], &[], &facts, &Running::new(), &Default::default());

    assert!(plan.findings.iter().any(|finding| finding.is_harm));
}

#[test]
fn data_from_another_folder_needs_a_confirmed_name() {
    let from = |folder: &str| ProjectOrigin { folder: folder.into(), ..Default::default() };
    let mut place = place_in(&volume("a"), Kind::ImageVolume, &database(), "/data");
    place.origin = Some(from("/srv/shop"));
    let mut facts = facts_with(FoundData { places: vec![place], ..Default::default() });

    for (folder, is_named, expected) in
        [("/srv/shop", false, false), ("/tmp/shop", false, true), ("/tmp/shop", true, false)]
    {
        facts.origin = Some(from(folder));
        facts.is_named_by_caller = is_named;
        assert_eq!(is_refused(&facts), expected, "{folder}");
    }
}

#[test]
fn new_place_waits_for_the_nodes_of_a_restored_cluster() {
    let awaited_node_names = vec!["w1".to_owned()];

    assert!(is_refused(&facts_with(FoundData { awaited_node_names, ..Default::default() })));
}

#[test]
fn absent_node_of_a_restored_cluster_costs_a_warning_and_is_asked_later() {
    let absent_node_names = vec!["w1".to_owned()];
    let found = FoundData { absent_node_names, is_after_restore: true, ..Default::default() };
    let facts = facts_with(found);

    assert!(!is_refused(&facts));
    assert_eq!(plan(&facts).findings.len(), 1);
    assert_eq!(plan(&facts).record.complete_until_unix_nanos, Some(0));
}

#[test]
fn absent_node_of_an_intact_cluster_is_ignored() {
    let absent_node_names = vec!["w1".to_owned()];
    let facts = facts_with(FoundData { absent_node_names, ..Default::default() });

    assert!(plan(&facts).findings.is_empty());
    assert_eq!(plan(&facts).record.complete_until_unix_nanos, None);
}

#[test]
fn replicas_return_to_the_noted_volumes_of_their_image() {
    let mode = Some(Mode::Replicated(ReplicatedService { replicas: 3 }));
    let spec = ServiceSpec { mode, ..database() };
    let places = vec![place_in(&volume("a"), Kind::ImageVolume, &spec, "/data")];
    let facts = facts_with(FoundData { places, ..Default::default() });

    let plan = plan_data(&[&spec], &[], &facts, &Running::new(), &Default::default());

    assert_eq!(plan.record.next_service_id(SERVICE), Some(&*id("a")));
}

fn two_replicas() -> ServiceSpec {
    ServiceSpec { mode: Some(Mode::Replicated(ReplicatedService { replicas: 2 })), ..database() }
}

/// Returns the facts for replicas that have last run under the ID `b`, the second one on `w2`.
fn facts_with_later_replicas() -> DataFacts {
    let places = vec![place_in(&volume("b"), Kind::ImageVolume, &two_replicas(), "/data")];
    let name = VolumeOwner::new(SERVICE, 2, &id("b")).volume_at("/data");
    let second = FoundVolume { name, node_id: "w2".into(), ..Default::default() };

    facts_with(FoundData { places, volumes: vec![volume("b"), second], ..Default::default() })
}

#[test]
fn deployed_replicas_are_refused_if_the_volumes_of_their_image_have_a_later_id() {
    let spec = two_replicas();
    let facts = facts_with_later_replicas();

    for (letter, expected) in [("a", true), ("b", false)] {
        let deployed = Service { id: id(letter), spec: Some(spec.clone()), ..Default::default() };
        let running = Running::from([(SERVICE.to_owned(), deployed)]);

        let plan = plan_data(&[&spec], &[], &facts, &running, &Default::default());

        assert_eq!(plan.findings.iter().any(|finding| finding.is_harm), expected, "{letter}");
    }
}

#[test]
fn removed_replicas_return_to_the_later_volumes_on_their_nodes() {
    let mut cluster = DataSnapshot::default();
    cluster.record.reserved_service_ids.insert(SERVICE.into(), id("a"));
    let facts = facts_with_later_replicas();

    let plan = plan_data(&[&two_replicas()], &[], &facts, &Running::new(), &cluster);

    assert!(plan.findings.iter().all(|finding| !finding.is_harm));
    assert_eq!(plan.record.next_service_id(SERVICE), Some(&*id("b")));
    assert_eq!(plan.record.slot_nodes[SERVICE].node_ids[&2], "w2");
}

fn mounting(volume: &str) -> ServiceSpec {
    let mut spec = database();
    spec.container_mut().unwrap().mounts = vec![Mount::of_project_volume("shop", volume, "/data")];
    spec
}

fn newer_place() -> UsedPlace {
    UsedPlace { service: SERVICE.into(), ..UsedPlace::at(Kind::Volume, "/data", "new") }
}

/// Plans a deployment that mounts a volume, after the managers have lost the switch from `old` to `new`.
fn plan_after_lost_switch(volume: &str, facts: &DataFacts) -> DataPlan {
    let deployed = Service { spec: Some(mounting("old")), ..Default::default() };
    let running = Running::from([(SERVICE.to_owned(), deployed)]);

    let bound_volumes = [("old".to_owned(), "n1".to_owned())].into();
    let mut cluster = DataSnapshot { bound_volumes, ..Default::default() };
    let survey = cluster.record.restored_folders.get_or_insert_default();
    survey.set_last_use(newer_place(), Verdict::Lost);

    plan_data(&[&mounting(volume)], &[], facts, &running, &cluster)
}

fn facts_with_newer_place() -> DataFacts {
    let found = FoundData { places: vec![newer_place()], ..Default::default() };
    DataFacts { found: Some(found), ..Default::default() }
}

#[test]
fn deployment_that_repeats_a_lost_switch_needs_no_flag_and_ends_the_wait() {
    let plan = plan_after_lost_switch("new", &facts_with_newer_place());

    assert!(plan.findings.is_empty(), "{:?}", plan.findings);
    assert_eq!(plan.record.restored_folders, None);
}

#[test]
fn deployment_stays_on_the_outdated_place_only_if_the_newer_data_is_left() {
    let mut facts = facts_with_newer_place();
    assert!(plan_after_lost_switch("old", &facts).findings.iter().any(|finding| finding.is_harm));

    facts.leaving_services.push(SERVICE.into());
    let plan = plan_after_lost_switch("old", &facts);

    assert!(plan.findings.iter().all(|finding| !finding.is_harm));
    assert_eq!(plan.record.restored_folders, None);
}

#[test]
fn change_that_has_not_asked_the_nodes_does_not_end_the_wait_for_a_lost_switch() {
    let plan = plan_after_lost_switch("old", &DataFacts::default());

    assert!(plan.record.has_lost(&newer_place()));
}

fn facts_with_volume_of_compose(name: &str) -> DataFacts {
    let copy = FoundVolume { name: name.into(), ..Default::default() };
    let compose_volumes = vec![place_in(&copy, Kind::Volume, &database(), "/data")];
    facts_with(FoundData { compose_volumes, ..Default::default() })
}

#[test]
fn service_starts_without_its_volume_of_compose_only_if_the_data_is_left() {
    let mut facts = facts_with_volume_of_compose(&"a".repeat(64));
    assert!(is_refused(&facts));

    facts.leaving_services.push(SERVICE.into());

    assert!(!is_refused(&facts));
}

#[test]
fn dry_run_only_warns_of_a_volume_of_compose() {
    let facts = DataFacts { is_dry_run: true, ..facts_with_volume_of_compose(&"a".repeat(64)) };

    assert!(!is_refused(&facts));
    assert!(!plan(&facts).findings.is_empty());
}

#[test]
fn service_that_mounts_its_volume_of_compose_needs_no_flag() {
    let name = "a".repeat(64);
    let facts = facts_with_volume_of_compose(&name);
    let mut spec = database();
    spec.container_mut().unwrap().mounts.push(Mount::of_project_volume("shop", &name, "/data"));

    let plan = plan_data(&[&spec], &[], &facts, &Running::new(), &Default::default());

    assert!(plan.findings.is_empty(), "{:?}", plan.findings);
}

#[test]
fn volume_of_compose_replaces_only_a_volume_that_was_never_used() {
    let with_volume = |name: &str| {
        let mut spec = database();
        spec.container_mut().unwrap().mounts.push(Mount::of_project_volume("shop", name, "/data"));
        spec
    };
    let name = "a".repeat(64);
    let deployed = Service { spec: Some(with_volume(&"b".repeat(64))), ..Default::default() };
    let running = Running::from([(SERVICE.to_owned(), deployed)]);

    for (unused_services, is_refused) in [(vec![SERVICE.to_owned()], false), (Vec::new(), true)] {
        let mut facts = facts_with_volume_of_compose(&name);
        facts.found.as_mut().unwrap().unused_services = unused_services;

        let plan = plan_data(&[&with_volume(&name)], &[], &facts, &running, &Default::default());

        assert_eq!(plan.findings.iter().any(|finding| finding.is_harm), is_refused);
    }
}

/// Whether a service is refused that has the volume `name` at `/data` under Compose, and gets these volumes at these paths.
fn is_refused_after_edit(name: &str, mounts: &[(&str, &str)], is_declared: bool) -> bool {
    let mut facts = facts_with_volume_of_compose(name);
    if !is_declared {
        facts.images.insert(SERVICE.into(), ImagePaths::default());
    }
    let mut spec = database();
    for (volume, path) in mounts {
        spec.container_mut().unwrap().mounts.push(Mount::of_project_volume("shop", volume, path));
    }

    let plan = plan_data(&[&spec], &[], &facts, &Running::new(), &Default::default());
    plan.findings.iter().any(|finding| finding.is_harm)
}

#[test]
fn volume_of_compose_is_not_replaced_by_an_edited_mount() {
    assert!(is_refused_after_edit(&"a".repeat(64), &[("shop_new", "/data")], true));
    assert!(is_refused_after_edit("shop_old", &[("shop_new", "/data")], false));
    assert!(is_refused_after_edit("shop_old", &[], false));
    assert!(!is_refused_after_edit("shop_old", &[("shop_old", "/data")], true));
}

#[test]
fn volume_of_compose_can_move_to_another_path_unless_the_image_fills_the_gap() {
    assert!(!is_refused_after_edit("shop_old", &[("shop_old", "/other")], false));
    assert!(is_refused_after_edit("shop_old", &[("shop_old", "/other")], true));
}

#[test]
fn volume_of_compose_is_missed_by_a_service_that_keeps_no_volume_of_its_image() {
    let facts = facts_with_volume_of_compose(&"a".repeat(64));
    let mut spec = database();
    *spec.container_mut().unwrap() = ContainerSpec::default();

    let plan = plan_data(&[&spec], &[], &facts, &Running::new(), &Default::default());

    assert!(plan.findings.iter().any(|finding| finding.is_harm));
}

#[test]
fn folder_of_compose_is_not_replaced_by_a_sent_one() {
    let folder = FoundVolume { name: "/srv/shop/data".into(), ..Default::default() };
    let compose_volumes = vec![place_in(&folder, Kind::NodePath, &database(), "/data")];
    let facts = facts_with(FoundData { compose_volumes, ..Default::default() });
    assert!(!is_refused(&facts));

    let mut mount = Mount::of_project_volume("shop", &volume_of("shop", "./data"), "/data");
    mount.volume_options.as_mut().unwrap().nocopy = true;
    let mut spec = database();
    spec.container_mut().unwrap().mounts.push(mount);

    let plan = plan_data(&[&spec], &[], &facts, &Running::new(), &Default::default());

    assert!(plan.findings.iter().any(|finding| finding.is_harm));
}

#[test]
fn folder_of_compose_is_not_replaced_by_a_path_elsewhere() {
    let is_refused_with = |path: &str, node_id: &str| {
        let folder =
            FoundVolume { name: "/srv/db".into(), node_id: "a".into(), ..Default::default() };
        let compose_volumes = vec![place_in(&folder, Kind::NodePath, &database(), "/data")];
        let facts = facts_with(FoundData { compose_volumes, ..Default::default() });

        let mut spec = database();
        spec.require_node(node_id);
        let mount = Mount { source: path.into(), target: "/data".into(), ..Default::default() };
        spec.container_mut().unwrap().mounts.push(mount);

        let plan = plan_data(&[&spec], &[], &facts, &Running::new(), &Default::default());
        plan.findings.iter().any(|finding| finding.is_harm)
    };

    assert!(!is_refused_with("/srv/db", "a"));
    assert!(is_refused_with("/srv/db", "b"));
    assert!(is_refused_with("/srv/clone/db", "a"));
}
