//! What a backup with volumes includes, and where a restore puts it.

use std::sync::Arc;

use protocol::{
    image_volume::VolumeOwner,
    swarm::{CopyIdentity, PlaceUse, ProjectData, RestoreGroupRequest, SavedGroup, SavedVolume},
};
use rand::{SeedableRng, rngs::StdRng};

use super::*;
use crate::local_volumes::logic::{
    backup::{
        catalog,
        restore::{GroupRestore, record_origin},
        uses,
    },
    transfer::check_restored,
};

fn random() -> StdRng {
    StdRng::seed_from_u64(1)
}

/// Returns the restore of [`DATA`], which `db.1` had on `node`.
fn restore_of(view: &View, node: &str) -> GroupRestore {
    let volume = SavedVolume {
        name: DATA.into(),
        users: vec![MAIN.into(), "db.1".into()],
        copy: Some(marked_copy(node, 1)),
        archive_id: "archive".into(),
        archive_bytes: 0,
    };
    let saved = SavedGroup {
        node_id: node.into(),
        node_name: node.into(),
        volumes: vec![volume],
        ..Default::default()
    };
    GroupRestore::new(view, saved).unwrap()
}

fn marked_copy(node: &str, generation: u64) -> LocalVolume {
    let identity = Some(CopyIdentity { id: "x".into(), generation, is_superseded: false });
    LocalVolume { identity, can_be_marked: true, ..copy_on(node) }
}

fn complete(tx: &mut Transaction, restore: &GroupRestore, target: &str) {
    restore.hold(tx, "hold", NOW, &mut random()).unwrap();
    restore.commit(tx, "hold", target, &[]).unwrap();
}

fn candidates(view: &View, restore: &GroupRestore) -> Result<Vec<String>, String> {
    let nodes = restore.candidates(view, &RestoreGroupRequest::default());
    Ok(nodes.map_err(|error| error.to_string())?.iter().map(|node| node.id.to_string()).collect())
}

/// Makes a service a part of the project `shop`, with a bind mount on the node `down`.
fn pin(tx: &mut Transaction, name: &str) {
    let mut service = Service::clone(tx.service_named(name).unwrap());
    let spec = Arc::make_mut(&mut service.spec);
    spec.annotations
        .as_mut()
        .unwrap()
        .labels
        .insert(rollout::NAMESPACE_LABEL.into(), "shop".into());

    let task = spec.task.as_mut().unwrap();
    task.placement.get_or_insert_default().constraints.push("node.id==down".into());
    task.container_mut().unwrap().mounts.push(wire::Mount {
        source: "/srv/uploads".into(),
        bind_options: Some(mount::BindOptions { createmountpoint: true, ..Default::default() }),
        ..Default::default()
    });
    tx.update(service).unwrap();

    let mut record = tx.project("shop").unwrap_or_default();
    record.homes.insert(name.into(), "down".into());
    tx.put_project("shop", &record).unwrap();
}

#[test]
fn volumes_that_are_mounted_together_are_saved_together() {
    let mut tx = cluster_bound_to("a");
    add_service(&mut tx, "archiver", &[DATA, "log"]);
    bind(&mut tx, "log", MAIN, "a");
    bind(&mut tx, "unused", MAIN, "a");

    let labels: Vec<_> = catalog::plan(&tx, &[]).groups.iter().map(SavedGroup::label).collect();
    assert_eq!(labels, ["volumes data, log", "volume unused"]);
}

#[test]
fn bind_mount_is_named_and_fails_no_backup() {
    let mut tx = cluster();
    pin(&mut tx, "db");

    let plan = catalog::plan(&tx, &[]);
    assert_eq!(plan.omissions[0].message, "bind mount /srv/uploads of service db");
    assert!(!plan.has_failures());
}

#[test]
fn volume_of_a_removed_node_fails_a_backup_only_if_a_service_mounts_it() {
    assert!(catalog::plan(&cluster_bound_to("removed"), &[]).has_failures());

    let mut tx = cluster();
    bind(&mut tx, "unused", MAIN, "removed");
    assert!(!catalog::plan(&tx, &[]).has_failures());
}

#[test]
fn copy_that_a_global_service_has_taken_over_fails_no_backup() {
    let mut tx = cluster_bound_to("a");
    let mut service = Service::clone(tx.service_named("db").unwrap());
    Arc::make_mut(&mut service.spec).mode = Some(Mode::Global(Default::default()));
    let task = Task { id: "t".into(), service_id: service.id.clone(), ..Default::default() };
    tx.update(service).unwrap();
    tx.create(task).unwrap();
    let open = LocalVolume { task_ids: vec!["t".into()], ..copy_on("a") };

    assert!(!catalog::of_global_service(&tx, &open).unwrap().is_failure);
    assert_eq!(catalog::of_global_service(&tx, &copy_on("a")), None, "a closed copy is saved");
}

#[test]
fn missing_copy_fails_a_backup() {
    assert!(catalog::select_copies(&cluster_bound_to("a"), DATA, "a", &[]).unwrap_err().is_failure);
}

#[test]
fn restore_is_refused_beside_a_manager_of_the_previous_release() {
    let mut tx = cluster_bound_to("a");
    let saved = restore_of(&tx, "a").saved;
    actors_state::store::testing::add_manager(&mut tx, "old", "0.6.0");

    let refusal = GroupRestore::new(&tx, saved).err().expect("it is refused").to_string();

    assert!(refusal.contains("manager old runs an older swarmd"), "{refusal}");
}

#[test]
fn restore_goes_to_the_ready_node_of_the_users() {
    let tx = cluster_bound_to("b");
    assert_eq!(candidates(&tx, &restore_of(&tx, "a")).unwrap(), ["b"]);
}

#[test]
fn restore_prefers_the_namesake_of_a_lost_node() {
    let tx = cluster_bound_to("down");
    let mut restore = restore_of(&tx, "down");
    restore.saved.node_name = "b".into();

    assert_eq!(candidates(&tx, &restore).unwrap(), ["b", "a"]);
}

#[test]
fn restore_waits_for_a_node_that_is_only_down() {
    let tx = cluster_bound_to("down");

    let error = restore_of(&tx, "down").check_no_newer_copy(&tx).unwrap_err().to_string();
    assert!(error.contains("node rm --force down"), "{error}");
}

#[test]
fn restore_waits_for_a_node_to_which_the_volume_may_have_moved() {
    let mut tx = cluster_bound_to("a");
    assert!(restore_of(&tx, "a").check_no_newer_copy(&tx).is_ok());

    let silent_node_ids = vec!["down".into()];
    tx.put_state(DATA, &VolumeRecord { silent_node_ids, ..Default::default() }).unwrap();
    assert!(restore_of(&tx, "a").check_no_newer_copy(&tx).is_err());
}

#[test]
fn restore_waits_for_a_ready_node_that_has_not_reported() {
    let tx = restored_cluster(&["b"]);

    let error = restore_of(&tx, "a").check_no_newer_copy(&tx).unwrap_err().to_string();
    assert!(error.contains("volume ls --node b"), "{error}");
}

#[test]
fn restore_waits_until_a_restored_manager_has_asked_the_nodes() {
    let tx = restored_cluster(&[]);

    assert!(restore_of(&tx, "a").check_no_newer_copy(&tx).is_err());
}

#[test]
fn restore_awaits_no_report_on_a_volume_without_bindings() {
    let mut tx = cluster();
    tx.put_state(DATA, &VolumeRecord { is_restored: true, ..Default::default() }).unwrap();

    assert!(restore_of(&tx, "a").check_no_newer_copy(&tx).is_ok());
}

fn superseded_copy(node: &str) -> LocalVolume {
    let mut copy = marked_copy(node, 1);
    copy.identity.as_mut().unwrap().is_superseded = true;
    copy
}

#[test]
fn bound_copy_with_a_successor_is_replaced_only_by_name() {
    let tx = cluster_bound_to("a");

    let error = restore_of(&tx, "a").check_replaceable(&tx, &[superseded_copy("a")]).unwrap_err();
    assert!(error.to_string().contains("BACKUP data --replace"), "{error}");
}

#[test]
fn outdated_copy_that_no_task_requires_is_saved_with_a_warning() {
    let tx = cluster_bound_to("a");

    assert!(catalog::describe_lost_data(&tx, &superseded_copy("a")).is_some());
    assert!(catalog::describe_lost_data(&tx, &marked_copy("a", 1)).is_none());
}

#[test]
fn restore_does_not_take_the_copy_of_another_replica() {
    let mut tx = cluster_bound_to("down");
    bind(&mut tx, DATA, "db.2", "a");

    let node = tx.node(&"a".into()).unwrap();
    assert!(restore_of(&tx, "down").check_target(&tx, node, NOW, &mut random()).is_err());
}

#[test]
fn restore_into_a_new_cluster_binds_the_saved_users() {
    let mut tx = cluster();
    let restore = restore_of(&tx, "foreign");
    complete(&mut tx, &restore, "b");

    assert_eq!(bound_node(&tx, "db.1").unwrap(), "b");
}

#[test]
fn repeated_restore_recognises_its_copy_and_that_of_no_other_backup() {
    let mut tx = cluster_bound_to("down");
    let mut restore = restore_of(&tx, "down");
    complete(&mut tx, &restore, "a");
    assert!(restore.is_present(&tx, &[copy_on("a")]));

    restore.saved.volumes[0].archive_id = "other".into();
    assert!(!restore.is_present(&tx, &[copy_on("a")]));
}

#[test]
fn copy_that_an_admin_has_chosen_since_is_not_taken_for_the_saved_one() {
    let tx = cluster_bound_to("a");
    let restore = restore_of(&tx, "a");

    assert!(restore.is_present(&tx, &[marked_copy("a", 1)]));
    assert!(!restore.is_present(&tx, &[marked_copy("a", 2)]));
}

#[test]
fn only_the_copy_of_an_interrupted_restore_is_replaced_unasked() {
    let mut tx = cluster_bound_to("down");
    let restore = restore_of(&tx, "down");
    assert!(restore.check_replaceable(&tx, &[copy_on("a")]).is_err());

    record_origin(&mut tx, &restore.saved.volumes[0], "a").unwrap();
    assert!(restore.check_replaceable(&tx, &[copy_on("a")]).is_ok());
}

#[test]
fn interrupted_restore_marks_only_the_copies_that_it_replaces() {
    for (target, is_marked) in [("a", true), ("b", false)] {
        let mut tx = cluster_bound_to("a");
        let restore = restore_of(&tx, "a");
        restore.hold(&mut tx, "hold", NOW, &mut random()).unwrap();

        restore.mark(&mut tx, "hold", target).unwrap();
        assert_eq!(check_restored(&tx, &copy_on("a")).is_err(), is_marked, "{target}");

        restore.commit(&mut tx, "hold", target, &[]).unwrap();
        assert!(check_restored(&tx, &copy_on("a")).is_ok());
    }
}

#[test]
fn uses_name_the_service_and_the_slot_of_a_volume() {
    let listed = uses::present(&cluster_bound_to("a")).uses;

    let [only] = &listed[..] else { panic!("{listed:?}") };
    assert_eq!((only.service.as_str(), only.slot, only.place.as_str()), ("db", 1, DATA));
}

#[test]
fn pinned_service_follows_its_volume_and_creates_no_empty_folder() {
    let mut tx = cluster_bound_to("down");
    pin(&mut tx, "db");
    let restore = restore_of(&tx, "down");
    restore.check_target(&tx, tx.node(&"a".into()).unwrap(), NOW, &mut random()).unwrap();

    let change = restore.pin_change(&tx, "a").unwrap();
    change.apply(&mut tx, &"db".into(), NOW, &mut random()).unwrap();

    let spec = &tx.service_named("db").unwrap().spec;
    assert_eq!(spec.constraints(), ["node.id==a"]);
    assert!(!spec.container().unwrap().mounts[1].bind_options.unwrap().createmountpoint);
    assert_eq!(tx.project("shop").unwrap().homes["db"], "a");
}

#[test]
fn restore_does_not_change_a_pin_that_the_user_has_written() {
    let mut tx = cluster_bound_to("down");
    pin(&mut tx, "db");
    tx.put_project("shop", &Default::default()).unwrap();

    let restore = restore_of(&tx, "down");
    let checked = restore.check_target(&tx, tx.node(&"a".into()).unwrap(), NOW, &mut random());

    let refusal = checked.unwrap_err().to_string();
    assert!(refusal.contains("the constraints of db exclude it"), "{refusal}");
}

#[test]
fn earlier_specs_of_a_pinned_service_follow_its_volume() {
    let mut tx = cluster_bound_to("down");
    pin(&mut tx, "db");
    let mut db = Service::clone(tx.service_named("db").unwrap());
    let earlier =
        protocol::objects::EarlierSpec { spec: db.spec.clone(), version: 1, replaced_at: None };
    db.history = [earlier].into();
    tx.update(db).unwrap();

    let change = restore_of(&tx, "down").pin_change(&tx, "a").unwrap();
    change.apply(&mut tx, &"db".into(), NOW, &mut random()).unwrap();

    assert_eq!(tx.service_named("db").unwrap().history[0].spec.constraints(), ["node.id==a"]);
}

#[test]
fn pinned_service_of_the_project_comes_along_unless_it_has_other_volumes() {
    let mut tx = cluster_bound_to("down");
    add_service(&mut tx, "web", &[]);
    add_service(&mut tx, "queue", &["messages"]);
    for name in ["db", "web", "queue"] {
        pin(&mut tx, name);
    }

    let change = restore_of(&tx, "down").pin_change(&tx, "a").unwrap();
    assert_eq!(change.companions(&tx, &[DATA.into()], &[]), ["web".into()].into());
}

/// Returns the saved group of a volume that the service `shop_pg`, which is not deployed, has had at `/pg`.
fn awaited_group(volume: &str, is_of_image: bool) -> SavedGroup {
    let awaited = PlaceUse {
        project: "shop".into(),
        service: "shop_pg".into(),
        target: "/pg".into(),
        place: volume.into(),
        is_of_image,
        ..Default::default()
    };
    let saved = SavedVolume { name: volume.into(), users: vec![MAIN.into()], ..Default::default() };

    SavedGroup {
        node_id: "a".into(),
        volumes: vec![saved],
        awaited_uses: vec![awaited],
        ..Default::default()
    }
}

#[test]
fn anonymous_volume_of_compose_is_recorded_as_one_that_needs_a_mount() {
    let mut tx = cluster();
    let saved = awaited_group(&"a".repeat(64), false);
    let restore = GroupRestore::new(&tx, saved.clone()).unwrap();

    complete(&mut tx, &restore, "a");

    assert_eq!(tx.project_data("shop").unwrap().uses, [saved.awaited_uses[0].to_volume_use()]);
}

#[test]
fn volume_of_an_image_is_refused_if_its_service_will_get_other_volumes() {
    let mut tx = cluster();
    let reserved_service_ids = [("shop_pg".to_owned(), "later".to_owned())].into();
    let data = ProjectData { reserved_service_ids, ..Default::default() };
    tx.put_project_data("shop", Some(&data)).unwrap();
    let volume = VolumeOwner::new("shop_pg", 1, "saved").volume_at("/pg");

    let refusal =
        GroupRestore::new(&tx, awaited_group(&volume, true)).err().expect("it is refused");

    assert!(refusal.to_string().contains("deploy shop_pg"), "{refusal}");
}
