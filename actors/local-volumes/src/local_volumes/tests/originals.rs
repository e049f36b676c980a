//! The folder `./pg` of the project `shop` has moved from the node `a` to `b`.

use std::sync::Arc;

use actors_placement::bindings::{
    MAIN, VolumeHome, admission, key, of_volume, project_paths, remedies::describe_fault,
};
use actors_state::store::Transaction;
use protocol::{
    objects::{Node, Service},
    release::Release,
    swarm::{
        CopyFault, FolderOriginal, FolderState, LocalVolume, Stack, StackRevision, VolumeBinding,
        VolumeMove, folder_original::Step, stack_revision::State,
    },
    wire::{Mount, NodeDescription},
};
use rand::{SeedableRng, rngs::StdRng};

use super::{
    NOW, add_service,
    project_paths::{group, name, project_on},
};
use crate::local_volumes::logic::{
    group::{RebindCause, VolumeGroup},
    originals,
    relocation::{GroupMove, ReturnOutlook, check_return, commit_return, returnable},
    removal::forget_copy,
    standing::describe_old_copy,
    transfer::exported_node,
};

fn after_move() -> Transaction {
    let mut tx = project_on("a");
    let moved = GroupMove { group: group(&tx), found_paths: project_paths::all(&tx) };

    moved.relocate(&mut tx, "b", NOW, &mut StdRng::seed_from_u64(1)).unwrap();
    moved.group.rebind(&mut tx, "b", RebindCause::Move).unwrap();
    tx
}

fn original(tx: &Transaction) -> FolderOriginal {
    originals::stored(tx, &name(), "a").unwrap()
}

/// Commits the return of the volume from `b` to its path.
fn return_to_path(tx: &mut Transaction) {
    let returning = returnable(tx, &name(), "b", "a").unwrap();
    let moved = VolumeMove { id: "back".into(), from_node_id: "b".into(), ..Default::default() };

    commit_return(tx, returning, &moved, NOW, &mut StdRng::seed_from_u64(2)).unwrap();
}

#[test]
fn original_counts_as_superseded_before_its_node_knows() {
    let (moved, state) = originals::due_states(&after_move()).remove(0);

    assert_eq!(moved.path, "/shop/pg");
    assert_eq!(state, FolderState::Superseded);
}

#[test]
fn late_answer_does_not_end_a_newer_step() {
    let mut tx = after_move();
    let asked = original(&tx);
    forget_copy(&mut tx, &name(), "b").unwrap();

    originals::record_answer(&mut tx, &key(&name(), "a"), &asked, asked.clone()).unwrap();

    assert_eq!(original(&tx).due(), Step::Forget);
}

#[test]
fn returned_volume_is_a_path_without_bindings() {
    let mut tx = after_move();

    return_to_path(&mut tx);

    let spec = &tx.service_named("db").unwrap().spec;
    assert_eq!(spec.bind_mounts().next().unwrap().source, "/shop/pg");
    assert_eq!(spec.required_node(), Some("a"));
    assert_eq!(of_volume(&tx, &name()).count(), 0);
    assert_eq!(original(&tx).arrival_path(), "/shop/pg.arriving-back");
}

#[test]
fn volume_that_another_service_mounts_by_its_name_does_not_return() {
    let mut tx = after_move();
    add_service(&mut tx, "report", &[name().as_str()]);

    assert_eq!(returnable(&tx, &name(), "b", "a"), None);
}

#[test]
fn folder_that_an_earlier_release_has_moved_can_return() {
    let mut tx = after_move();
    tx.remove_state::<FolderOriginal>(&key(&name(), "a")).unwrap();

    let returning = returnable(&tx, &name(), "b", "a").unwrap();

    assert_eq!(returning.old_path(), "/shop/pg");
    assert_eq!(originals::former_folders(&tx, "shop").len(), 1);
}

#[test]
fn volume_is_back_once_it_is_bound_to_the_node_of_its_original() {
    let mut tx = after_move();
    assert!(!originals::former_folders(&tx, "shop")[0].is_back);

    let binding = VolumeBinding { node_id: "a".into(), ..Default::default() };
    tx.put_state(&key(&name(), MAIN), &binding).unwrap();

    assert!(originals::former_folders(&tx, "shop")[0].is_back);
}

#[test]
fn original_of_an_earlier_release_outlasts_the_list_of_moves() {
    let mut tx = after_move();
    tx.remove_state::<FolderOriginal>(&key(&name(), "a")).unwrap();

    originals::keep_listed_originals(&mut tx, "shop").unwrap();

    assert_eq!(original(&tx).due(), Step::Done);
}

#[test]
fn returned_spec_does_not_take_the_version_of_the_next_update() {
    // In a transaction of the leader, a service that was just written is one version ahead of the store.
    let written = after_move().seal(6, NOW).view;
    let before_commit = Transaction::begin(&written).seal(5, NOW).view;
    let mut tx = Transaction::begin(&before_commit);
    assert_eq!(tx.service_named("db").unwrap().meta.version, 6);

    return_to_path(&mut tx);

    assert_eq!(tx.service_named("db").unwrap().spec_version, Some(5));
}

#[test]
fn return_during_a_rollout_is_refused_before_tasks_stop() {
    let mut tx = after_move();
    let mut target = Node::clone(tx.node(&"a".into()).unwrap());
    target.description = Some(NodeDescription::of_swarmd(Release::own()).into());
    tx.update(target).unwrap();
    assert!(matches!(check_return(&tx, &name(), "b", "a"), Ok(ReturnOutlook::Possible(_))));

    let revision = StackRevision { state: State::RollingOut.into(), ..Default::default() };
    tx.put_state("shop", &Stack { revisions: vec![revision], ..Default::default() }).unwrap();

    let refusal = check_return(&tx, &name(), "b", "a").err().expect("it is refused").to_string();
    assert!(refusal.contains("project shop is being deployed"), "{refusal}");
}

#[test]
fn superseded_volume_of_a_folder_names_the_path_to_which_it_may_have_returned() {
    let home = VolumeHome { volume: name(), node_id: "b".into() };

    let said = describe_fault(&after_move(), &home, CopyFault::Superseded);

    assert!(said.contains("moved back to /shop/pg, run `swarmctl up --reset-mounts`"), "{said}");
}

/// Returns a store in which the data has left its volume on `b`, and is at its path again.
fn after_return() -> Transaction {
    let mut tx = after_move();
    let returning = returnable(&tx, &name(), "b", "a").unwrap();
    VolumeGroup::single(&tx, &name(), "b").rebind(&mut tx, "a", RebindCause::Move).unwrap();

    let moved = VolumeMove { from_node_id: "b".into(), ..Default::default() };
    commit_return(&mut tx, returning, &moved, NOW, &mut StdRng::seed_from_u64(2)).unwrap();
    tx
}

#[test]
fn volume_cannot_be_mounted_by_its_name_after_its_return() {
    let admit_report = |mut tx: Transaction| {
        add_service(&mut tx, "report", &[name().as_str()]);
        admission::check(&tx, None, tx.service_named("report").unwrap())
    };

    assert_eq!(admit_report(after_move()), Ok(()));
    let refusal = admit_report(after_return()).unwrap_err();
    assert!(refusal.contains("has moved back to /shop/pg"), "{refusal}");
}

#[test]
fn export_of_a_returned_volume_names_its_path() {
    let refusal = exported_node(&after_return(), &name(), "").unwrap_err().to_string();

    assert!(refusal.contains("has moved back to /shop/pg"), "{refusal}");
}

#[test]
fn copy_that_a_returned_volume_has_left_is_called_superseded() {
    let copy = LocalVolume { name: name(), node_id: "b".into(), ..Default::default() };

    assert_eq!(describe_old_copy(&after_move(), &copy), None);
    assert!(describe_old_copy(&after_return(), &copy).unwrap().contains("lacks the later writes"));
}

#[test]
fn way_to_an_original_removes_the_services_that_run_on_another_node() {
    let mut tx = after_move();
    let advice = |tx: &Transaction| originals::describe_reinstatement(tx, &name(), "a", None);
    assert!(advice(&tx).contains("`swarmctl down`"));

    VolumeGroup::single(&tx, &name(), "b").rebind(&mut tx, "a", RebindCause::Move).unwrap();

    assert!(!advice(&tx).contains("`swarmctl down`"));
}

#[test]
fn deleted_original_is_not_reported_as_usable() {
    let answer = FolderOriginal { obstacle: "they were deleted".into(), ..Default::default() };

    let said = originals::describe_reinstatement(&after_move(), &name(), "a", Some(&answer));

    assert!(said.contains("are not there, because they were deleted"), "{said}");
}

#[test]
fn original_of_an_earlier_release_can_be_chosen_without_a_mark() {
    let mut tx = after_move();
    tx.remove_state::<FolderOriginal>(&key(&name(), "a")).unwrap();

    assert!(originals::is_expected(&tx, &name(), "a"));
    assert!(!originals::is_expected(&tx, &name(), "b"));
}

#[test]
fn other_project_learns_of_an_unmarked_original_after_the_list_of_moves_is_gone() {
    let mut tx = after_move();
    tx.remove_state::<FolderOriginal>(&key(&name(), "a")).unwrap();
    originals::keep_listed_originals(&mut tx, "shop").unwrap();

    let mut record = tx.project("shop").unwrap();
    record.data.as_mut().unwrap().relocations.clear();
    tx.put_project("shop", &record).unwrap();

    assert_eq!(originals::moved_paths_of_others(&tx, "report")[0].path, "/shop/pg");
    assert_eq!(originals::moved_paths_of_others(&tx, "shop"), []);
}

#[test]
fn other_project_learns_of_a_marked_original_after_the_list_of_moves_is_gone() {
    let mut tx = after_move();
    let mut record = tx.project("shop").unwrap();
    record.data.as_mut().unwrap().relocations.clear();
    tx.put_project("shop", &record).unwrap();

    assert_eq!(originals::moved_paths_of_others(&tx, "report").len(), 1);
}

#[test]
fn other_project_learns_of_a_sent_folder_by_its_path_on_the_client() {
    let mut tx = after_move();
    let mut record = tx.project("shop").unwrap();
    record.data.as_mut().unwrap().origin.get_or_insert_default().folder = "/home/shop".into();
    tx.put_project("shop", &record).unwrap();

    let paths = originals::moved_paths_of_others(&tx, "report");

    assert!(paths.iter().any(|sent| sent.path == "/home/shop/pg" && sent.node_id.is_empty()));
}

#[test]
fn service_cannot_begin_to_mount_an_unmarked_original() {
    let mut tx = after_move();
    add_service(&mut tx, "report", &[]);
    let mut report = Service::clone(tx.service_named("report").unwrap());
    let mount = Mount { source: "/shop/pg/wal".into(), ..Default::default() };
    Arc::make_mut(&mut report.spec).container_mut().unwrap().mounts.push(mount);
    let report = Arc::new(report);
    assert_eq!(admission::check(&tx, None, &report), Ok(()), "the node judges a marked one");

    tx.remove_state::<FolderOriginal>(&key(&name(), "a")).unwrap();

    let refusal = admission::check(&tx, None, &report).unwrap_err();
    assert!(refusal.contains(&name()), "{refusal}");
    assert_eq!(admission::check(&tx, Some(&*report), &report), Ok(()));
}
