//! Which volumes of a snapshot of release 0.6 are restored.

use protocol::{
    swarm::{
        PlaceUse, PlaceUses, RestoreSource, RestoreStep, RestoredServices, SavedGroup, SavedVolume,
    },
    wire::{Node, NodeStatus, ServiceSpec, node_status::State},
};

use super::{choice::Choice, *};

fn catalog() -> VolumeCatalog {
    let group = |node: &str, names: &[&str]| SavedGroup {
        node_id: node.into(),
        volumes: Vec::from_iter(
            names.iter().map(|name| SavedVolume { name: (*name).into(), ..Default::default() }),
        ),
        ..Default::default()
    };
    let mount = |project: &str, service: &str, place: &str, is_written| PlaceUse {
        project: project.into(),
        service: service.into(),
        place: place.into(),
        is_written,
        ..Default::default()
    };

    let uses = vec![
        mount("shop", "shop_db", "shop_pg", true),
        mount("shop", "shop_web", "shop_uploads", true),
        mount("shop", "shop_web", "blog_posts", false),
        mount("blog", "blog_db", "blog_posts", true),
        mount("", "db", "lone", true),
    ];
    VolumeCatalog {
        groups: vec![
            group("n1", &["shop_pg", "lone"]),
            group("n2", &["shop_uploads", "blog_posts", "unused"]),
        ],
        uses: Some(PlaceUses { uses, ..Default::default() }),
        ..Default::default()
    }
}

fn wanted(project: &str, services: &[&str]) -> RestoredServices {
    RestoredServices {
        project: project.into(),
        services: services.iter().map(ToString::to_string).collect(),
        ..Default::default()
    }
}

fn selected(project: &str, services: &[&str]) -> Vec<String> {
    names(&of_services(&catalog(), &wanted(project, services), &[]))
}

fn names(choice: &Choice<'_>) -> Vec<String> {
    choice.volumes.iter().map(|volume| volume.name.clone()).collect()
}

#[test]
fn only_the_data_of_the_wanted_services_goes_back() {
    assert_eq!(selected("shop", &[]), ["shop_pg", "shop_uploads"]);
    assert_eq!(selected("shop", &["db"]), ["shop_pg"]);
    assert_eq!(selected("shop", &["shop_db"]), ["shop_pg"]);
    assert_eq!(selected("", &["db"]), ["lone"]);
    assert_eq!(selected("", &["unused"]), ["unused"]);
    assert_eq!(selected("other", &[]), [""; 0]);
}

#[test]
fn each_named_service_needs_a_volume() {
    let refusals = |names| of_services(&catalog(), &wanted("shop", names), &[]).refusals;

    assert_eq!(refusals(&["db", "web"]), [""; 0]);
    assert!(refusals(&["db", "cron"])[0].contains("service cron"));
}

#[test]
fn data_stays_on_a_node_that_is_not_ready() {
    let refusals = |id: &str, state: State| {
        let status = Some(NodeStatus { state: state.into(), ..Default::default() });
        let nodes = [Node { id: id.into(), status, ..Default::default() }];
        let saved = catalog();

        let mut choice = of_services(&saved, &wanted("shop", &["db"]), &[]);
        choice.refuse_data_of_absent_nodes(&saved, &saved, &nodes);
        choice.refusals
    };

    assert!(refusals("n1", State::Down)[0].contains("swarmctl node replace"));
    assert_eq!(refusals("n1", State::Ready), [""; 0]);
    // The node with the data is removed, and the other one does not matter.
    assert_eq!(refusals("n2", State::Down), [""; 0]);
}

#[test]
fn advice_names_only_a_whole_backup() {
    let snapshot = |name: &str| OldSnapshot { file_name: name.into(), ..Default::default() };

    let plan = PlannedRestore { lacks_snapshots: true, ..Default::default() };

    assert_eq!(advise_on_newest(&[snapshot("db.sql")], &plan, None), None);
    let advice = advise_on_newest(&[snapshot(OLD_BACKUP_FILE)], &plan, Some("ssh://d")).unwrap();
    assert!(advice.contains("volume restore") && advice.contains("--context ssh://d"));
}

#[test]
fn old_snapshot_is_named_if_it_is_newer_than_the_planned_data() {
    let sources = vec![RestoreSource { taken_at: 20, ..Default::default() }];
    let steps = vec![RestoreStep { sources, ..Default::default() }];
    let plan = PlannedRestore { steps, ..Default::default() };
    let advice = |taken_at| {
        let snapshot =
            OldSnapshot { file_name: OLD_BACKUP_FILE.into(), taken_at, ..Default::default() };
        advise_on_newest(&[snapshot], &plan, None)
    };

    assert_eq!(advice(10), None);
    assert!(advice(30).unwrap().contains("newer data"));
}

#[test]
fn lost_node_gets_the_data_that_it_has_now() {
    let mut present = catalog();
    let [first, second] = &mut present.groups[..] else { panic!("it has two groups") };
    std::mem::swap(&mut first.volumes[0], &mut second.volumes[1]);
    first.volumes[1].name = "new".into();

    let saved = catalog();
    let choice = of_lost_node(&saved, &present, &[], "n1");

    assert_eq!(names(&choice), ["blog_posts"]);
    assert_eq!(choice.refusals.len(), 1);
}

fn member(name: &str) -> ServiceSpec {
    let mut spec = ServiceSpec::default();
    spec.annotations.get_or_insert_default().name = name.into();
    spec.edit_facts(|facts| facts.group = "etcd".into());
    spec
}

/// Whether a rebuild restores the member on `n1`, if the other member is on a node with this ID now.
fn is_member_restored(other_node: &str, ready: &[&str]) -> bool {
    let mut saved = catalog();
    for volume in saved.groups.iter_mut().flat_map(|group| &mut group.volumes) {
        volume.archive_id.clone_from(&volume.name);
    }
    let mut present = saved.clone();
    present.groups[1].node_id = other_node.into();

    let members = [member("shop_db"), member("shop_web")];
    let plan = of_all_lost_nodes(&saved, &present, &members, ready).into_plan(&saved, 1);
    let request = RestoreRequest { scope: Some(Scope::AllLostData(true)), ..Default::default() };

    selection_of(&plan, &request).archive_ids.contains(&"shop_pg".to_owned())
}

#[test]
fn rebuild_restores_a_member_only_if_no_other_has_survived() {
    assert!(is_member_restored("n2", &[]));
    assert!(!is_member_restored("n2", &["n2"]));
}

#[test]
fn member_that_an_interrupted_rebuild_has_restored_is_no_survivor() {
    assert!(is_member_restored("new", &["new"]));
}

#[test]
fn member_of_a_group_is_not_restored_while_another_has_data() {
    let saved = catalog();
    let choice = of_lost_node(&saved, &saved, &[member("shop_db"), member("shop_web")], "n1");

    assert_eq!(names(&choice), [""; 0]);
    assert!(choice.notices[0].contains("volume release shop_pg"));
}

#[test]
fn snapshot_is_the_last_whole_backup_up_to_the_time() {
    let snapshot = |taken_at, name: &str| OldSnapshot {
        taken_at,
        file_name: name.into(),
        ..Default::default()
    };
    let all =
        [snapshot(30, "db.sql"), snapshot(20, OLD_BACKUP_FILE), snapshot(10, OLD_BACKUP_FILE)];
    let fitting = |at| fitting_snapshot(&all, at).map(|found| found.taken_at);

    assert_eq!([0, 20, 19, 9].map(fitting), [Some(20), Some(20), Some(10), None]);
}
