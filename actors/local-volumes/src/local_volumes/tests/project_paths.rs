//! The service `db` of the project `shop` mounts `./pg` directly from a node.

use actors_placement::bindings::{Claim, claim, key, project_paths};
use actors_state::store::Transaction;
use protocol::{
    objects::{Service, TaskState},
    project_path::volume_of,
    swarm::{
        BindVolumeRequest, CopyExpectation, CopyIdentity, CopyRecord, LocalVolume, MountPlace,
        ProjectData, ProjectRecord, RestoredFolders, SavedGroup, SavedVolume, VolumeRecord,
    },
    wire::{
        Driver, Mount,
        mount::{Type, VolumeOptions},
        service_spec::Mode,
    },
};
use rand::{SeedableRng, rngs::StdRng};
use rollout::NAMESPACE_LABEL;

use super::{NOW, add_service, cluster, running_task, update_db};
use crate::local_volumes::logic::{
    backup::{catalog, restore::GroupRestore},
    folder_users,
    group::{Reach, VolumeGroup},
    moves,
    relocation::{GroupMove, movable_paths},
    removal, restored_folders,
};

pub(super) fn name() -> String {
    volume_of("shop", "./pg")
}

fn bind(source: &str) -> Mount {
    Mount {
        r#type: Type::Bind.into(),
        source: source.into(),
        target: source.into(),
        ..Default::default()
    }
}

pub(super) fn project_on(node: &str) -> Transaction {
    let mut tx = cluster();
    update_db(&mut tx, |spec| {
        spec.annotations.as_mut().unwrap().labels.insert(NAMESPACE_LABEL.into(), "shop".into());
        spec.container_mut().unwrap().mounts = vec![bind("/shop/pg")];
        spec.task
            .as_mut()
            .unwrap()
            .placement
            .get_or_insert_default()
            .constraints
            .push(format!("node.id=={node}"));
    });

    let mut record = ProjectRecord::default();
    record.homes.insert("db".into(), node.into());
    record.places.insert(
        "./pg".into(),
        MountPlace { node_id: node.into(), path: "/shop/pg".into(), ..Default::default() },
    );
    tx.put_project("shop", &record).unwrap();
    tx
}

pub(super) fn group(tx: &Transaction) -> VolumeGroup {
    VolumeGroup::reaching(tx, &name(), "a", Reach::Needs).unwrap()
}

fn saved(tx: &Transaction) -> SavedGroup {
    let path = project_paths::all(tx).remove(0);
    let node_id = path.node_id.clone();
    let copy = LocalVolume { name: name(), project_path: Some(path.into()), ..Default::default() };

    let volumes: Vec<SavedVolume> = vec![catalog::entry(tx, &copy, "archive".into())];
    SavedGroup { node_id, volumes, with_project_paths: true, ..Default::default() }
}

#[test]
fn task_waits_while_its_folder_is_held() {
    let mut tx = project_on("a");
    group(&tx).hold(&mut tx, "backup").unwrap();

    assert!(matches!(claim(&tx, &running_task(&tx, "a")), Claim::Wait(_)));
}

/// Returns a store in which a restore of `./pg` has lost its hold after it has marked the folder.
fn interrupted_restore() -> (Transaction, GroupRestore) {
    let mut tx = project_on("a");
    let restore = GroupRestore::new(&tx, saved(&tx)).unwrap();
    restore.hold(&mut tx, "first", NOW, &mut StdRng::seed_from_u64(1)).unwrap();
    restore.mark(&mut tx, "first", "a").unwrap();

    removal::end_hold(&mut tx, &name(), "first").unwrap();
    (tx, restore)
}

#[test]
fn task_waits_after_an_interrupted_restore_until_that_completes() {
    let (mut tx, restore) = interrupted_restore();
    let task = running_task(&tx, "a");
    assert!(matches!(claim(&tx, &task), Claim::Wait(reason) if reason.contains("was interrupted")));
    assert!(restore.is_resumed(&tx));

    restore.hold(&mut tx, "second", NOW, &mut StdRng::seed_from_u64(1)).unwrap();
    restore.commit(&mut tx, "second", "a", &[]).unwrap();

    assert_eq!(claim(&tx, &task), Claim::Prefer(Vec::new()));
}

#[test]
fn admin_can_accept_a_folder_after_an_interrupted_restore() {
    let (mut tx, _) = interrupted_restore();
    let path = project_paths::all(&tx).remove(0);

    restored_folders::accept_folder(&mut tx, &path).unwrap();

    assert_eq!(claim(&tx, &running_task(&tx, "a")), Claim::Prefer(Vec::new()));
}

#[test]
fn other_backup_does_not_resume_an_interrupted_restore() {
    let (tx, mut restore) = interrupted_restore();
    restore.saved.volumes[0].archive_id = "other".into();

    assert!(!restore.is_resumed(&tx));
    assert!(restore.check_unmarked(&tx).is_err());
}

#[test]
fn restore_that_has_lost_its_hold_replaces_nothing_more() {
    let (mut tx, restore) = interrupted_restore();

    assert!(restore.mark(&mut tx, "first", "a").is_err());
}

#[test]
fn path_outside_the_project_keeps_its_service_from_moving() {
    let mut tx = project_on("a");
    assert_eq!(movable_paths(&tx, None).len(), 1);
    update_db(&mut tx, |spec| spec.container_mut().unwrap().mounts.push(bind("/srv/media")));

    let request = BindVolumeRequest { name: name(), ..Default::default() };
    let refusal = moves::create(&mut tx, "move", &request).unwrap_err().to_string();
    assert!(refusal.contains("db mounts /srv/media"), "{refusal}");
    assert_eq!(movable_paths(&tx, None), []);
}

#[test]
fn folder_on_a_lost_node_makes_a_backup_partial() {
    let tx = project_on("down");
    let plan = catalog::plan(&tx, &project_paths::all(&tx));

    assert_eq!(plan.omissions.len(), 1);
    assert!(!plan.omissions[0].is_dispensable && !plan.has_failures());
    assert!(plan.lacks_data_of_services());
}

#[test]
fn service_follows_its_folder_from_a_lost_node() {
    let tx = project_on("down");
    let restore = GroupRestore::new(&tx, saved(&tx)).unwrap();
    let change = restore.pin_change(&tx, "b").unwrap();

    restore
        .check_target(&tx, tx.node(&"b".into()).unwrap(), NOW, &mut StdRng::seed_from_u64(1))
        .unwrap();
    assert_eq!(restore.followers(&tx, &change), ["db".into()].into());
}

#[test]
fn folder_that_has_moved_since_its_backup_is_restored_into_its_volume() {
    let mut tx = project_on("a");
    let saved = saved(&tx);
    let moved = GroupMove { group: group(&tx), found_paths: project_paths::all(&tx) };
    moved.relocate(&mut tx, "b", NOW, &mut StdRng::seed_from_u64(1)).unwrap();

    assert_eq!(GroupRestore::new(&tx, saved).unwrap().paths(), []);
}

#[test]
fn folder_can_move_after_a_restore_of_the_managers() {
    let mut tx = project_on("a");
    tx.put_state(&name(), &VolumeRecord { is_restored: true, ..Default::default() }).unwrap();

    let request = BindVolumeRequest { name: name(), ..Default::default() };
    assert_eq!(moves::create(&mut tx, "move", &request).unwrap().volumes, [name()]);
}

#[test]
fn folder_that_has_become_a_part_of_a_volume_is_not_restored() {
    let mut tx = project_on("a");
    let saved = saved(&tx);
    let mut record = ProjectRecord::default();
    record.places.insert("./pg".into(), MountPlace { part_of: ".".into(), ..Default::default() });
    tx.put_project("shop", &record).unwrap();

    let refusal = GroupRestore::new(&tx, saved).err().expect("it is refused").to_string();

    assert!(refusal.contains("./pg is now in the volume of ."), "{refusal}");
}

#[test]
fn reader_of_an_inner_folder_follows_a_move() {
    let mut tx = project_on("a");
    let mut found_paths = project_paths::all(&tx);
    found_paths[0].inner_paths.push("/shop/pg/log".into());

    let moved = GroupMove { group: group(&tx), found_paths };
    moved.relocate(&mut tx, "b", NOW, &mut StdRng::seed_from_u64(1)).unwrap();

    let record = tx.project("shop").unwrap();
    assert_eq!(record.places["./pg/log"].part_of, "./pg");
}

/// Returns a restored store that has learnt of a copy of `./pg` on the node `b`.
fn after_report_of_moved_folder(progress: RestoredFolders) -> Transaction {
    let mut tx = project_on("a");
    let data = ProjectData { restored_folders: Some(progress), ..Default::default() };
    tx.put_project_data("shop", Some(&data)).unwrap();

    let identity = Some(CopyIdentity { id: "moved".into(), generation: 1, is_superseded: false });
    let copy = LocalVolume { name: name(), node_id: "b".into(), identity, ..Default::default() };
    let answers = [("b".to_owned(), vec![copy])].into();

    restored_folders::record_answers(&mut tx, "shop", &answers, NOW, &mut StdRng::seed_from_u64(1))
        .unwrap();
    tx
}

#[test]
fn restored_manager_adopts_the_volume_that_a_folder_has_become() {
    let tx =
        after_report_of_moved_folder(RestoredFolders { is_waiting: true, ..Default::default() });

    assert_eq!(project_paths::all(&tx), []);
    assert!(
        matches!(claim(&tx, &running_task(&tx, "b")), Claim::Require(home) if home.node_id == "b")
    );
}

#[test]
fn copy_on_a_node_that_the_folder_has_left_is_adopted_only_if_it_has_a_later_generation() {
    for (generation, is_adopted) in [(2, false), (4, true)] {
        let mut tx = project_on("a");
        let waiting = Some(RestoredFolders { is_waiting: true, ..Default::default() });
        let data = ProjectData { restored_folders: waiting, ..Default::default() };
        tx.put_project_data("shop", Some(&data)).unwrap();

        let record = VolumeRecord { former_node_ids: vec!["b".into()], ..Default::default() };
        let left = CopyIdentity { id: "first".into(), generation: 2, is_superseded: true };
        let expected = Some(CopyExpectation::chosen(left));
        tx.put_state(&name(), &record).unwrap();
        tx.put_state(&key(&name(), "b"), &CopyRecord { expected, ..Default::default() }).unwrap();

        let identity = Some(CopyIdentity { id: "moved".into(), generation, is_superseded: false });
        let copy =
            LocalVolume { name: name(), node_id: "b".into(), identity, ..Default::default() };
        let answers = [("b".to_owned(), vec![copy])].into();
        let mut random = StdRng::seed_from_u64(1);
        restored_folders::record_answers(&mut tx, "shop", &answers, NOW, &mut random).unwrap();

        assert_eq!(project_paths::all(&tx).is_empty(), is_adopted, "{generation}");
    }
}

#[test]
fn copy_that_is_reported_after_the_wait_needs_the_choice_of_an_admin() {
    let late = RestoredFolders { silent_node_ids: vec!["b".into()], ..Default::default() };
    let mut tx = after_report_of_moved_folder(late);
    let task = running_task(&tx, "a");
    assert!(
        matches!(claim(&tx, &task), Claim::Wait(reason) if reason.contains("./pg has moved to"))
    );

    let path = project_paths::all(&tx).remove(0);
    restored_folders::accept_folder(&mut tx, &path).unwrap();

    assert_eq!(claim(&tx, &task), Claim::Prefer(Vec::new()));
}

#[test]
fn copy_on_another_node_is_not_used_by_a_service_that_would_lose_another_path() {
    let identity = Some(CopyIdentity { id: "moved".into(), generation: 1, is_superseded: false });
    let copy = LocalVolume { name: name(), node_id: "b".into(), identity, ..Default::default() };

    let mut tx = project_on("a");
    update_db(&mut tx, |spec| spec.container_mut().unwrap().mounts.push(bind("/srv/media")));
    let path = project_paths::all(&tx).remove(0);

    let mut random = StdRng::seed_from_u64(1);
    let adopted = restored_folders::adopt_copy(&mut tx, &path, "b", vec![copy], NOW, &mut random);

    let refusal = adopted.unwrap_err().to_string();
    assert!(refusal.contains("db mounts /srv/media"), "{refusal}");
}

/// Returns a project on `a` whose service `tool` mounts a folder through a volume.
fn with_folder_volume(folder: &str) -> Transaction {
    let mut tx = project_on("a");
    let options = [("o".into(), "bind".into()), ("device".into(), folder.into())].into();
    let driver_config = Some(Driver { options, ..Default::default() });

    add_service(&mut tx, "tool", &["folder"]);
    let mut tool = Service::clone(tx.service_named("tool").unwrap());
    let spec = std::sync::Arc::make_mut(&mut tool.spec);
    spec.annotations.as_mut().unwrap().labels.insert(NAMESPACE_LABEL.into(), "shop".into());
    spec.container_mut().unwrap().mounts[0].volume_options =
        Some(VolumeOptions { driver_config, ..Default::default() });
    let placement = spec.task.as_mut().unwrap().placement.get_or_insert_default();
    placement.constraints.push("node.id==a".into());
    tx.update(tool).unwrap();

    let mut record = tx.project("shop").unwrap();
    record.homes.insert("tool".into(), "a".into());
    tx.put_project("shop", &record).unwrap();
    tx
}

#[test]
fn restore_holds_a_service_that_mounts_the_folder_through_a_volume() {
    let tx = with_folder_volume("/shop/pg");
    let restore = GroupRestore::new(&tx, saved(&tx)).unwrap();

    assert!(restore.homes[0].pinned.iter().any(|pinned| pinned.service.name() == "tool"));
}

#[test]
fn folder_does_not_move_away_from_a_volume_that_shows_it() {
    for folder in ["/shop/pg", "/shop/pg/log", "/shop"] {
        let mut tx = with_folder_volume(folder);

        let request = BindVolumeRequest { name: name(), ..Default::default() };
        let refusal = moves::create(&mut tx, "move", &request).unwrap_err().to_string();
        assert!(refusal.contains("tool mounts /shop/pg"), "{refusal}");
    }
}

#[test]
fn restore_restarts_a_task_that_reads_the_folder() {
    let mut tx = cluster();
    let task = running_task(&tx, "a");
    tx.create(task.clone()).unwrap();
    let listed = LocalVolume { reading_task_ids: vec![task.id.to_string()], ..Default::default() };

    folder_users::restart_readers(&mut tx, &[listed], NOW, &mut StdRng::seed_from_u64(1)).unwrap();

    assert_eq!(tx.task(&task.id).unwrap().desired_state, TaskState::SHUTDOWN);
}

#[test]
fn folder_is_not_restored_under_a_reader_outside_the_cluster() {
    let listed = LocalVolume { outside_readers: vec!["report".into()], ..Default::default() };

    let refusal = folder_users::check_restorable(&cluster(), &listed).unwrap_err().to_string();
    assert!(refusal.contains("container report"), "{refusal}");
}

/// Notes that the node has recorded each start on `./pg`.
fn mark_as_checked(tx: &mut Transaction) {
    let mut record = tx.project("shop").unwrap();
    record.places.get_mut("./pg").unwrap().is_checked_by_node = true;
    tx.put_project("shop", &record).unwrap();
}

#[test]
fn move_creates_a_missing_folder_only_if_its_node_would_know_of_a_start() {
    let mut tx = project_on("a");
    update_db(&mut tx, |spec| spec.mode = Some(Mode::ReplicatedJob(Default::default())));
    let paths = project_paths::all(&tx);
    assert_eq!(folder_users::creation_requests(&tx, &paths), []);

    mark_as_checked(&mut tx);

    assert!(folder_users::creation_requests(&tx, &paths)[0].is_created_if_unused);
}

#[test]
fn move_does_not_create_the_missing_folder_of_a_server() {
    let mut tx = project_on("a");
    mark_as_checked(&mut tx);

    assert_eq!(folder_users::creation_requests(&tx, &group(&tx).paths), []);
}
