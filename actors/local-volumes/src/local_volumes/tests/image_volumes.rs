//! How the volumes that an image declares become bound. The service `db` mounts nothing here, and keeps the volumes of
//! its image.

use std::{collections::BTreeMap, sync::Arc};

use actors_loops::orchestrator::task::awaits_its_node;
use actors_placement::{
    bindings::{Claim, VolumeHome, VolumeUser, claim, unbound},
    spec::is_dirty,
};
use protocol::{
    anonymous_volume::name_in_files,
    container_option::Instruction,
    facts::labels::PRE_START_LABEL,
    image_volume::VolumeOwner,
    local_volume::SLOT_SUFFIX,
    objects::Kind,
    swarm::{DeclaredVolumes, HookVolumes, ImagePaths, ProjectData, ServiceImages, Sticky},
};
use rollout::NAMESPACE_LABEL;

use super::*;
use crate::local_volumes::logic::{
    backup::catalog, image_warnings, keys, search, survey::triggers,
};

const PATH: &str = "/db/data";

/// Commits a change, and then writes what the binder would write for it.
fn commit(tx: &mut Transaction, change: impl FnOnce(&mut Transaction)) {
    let mut changed = Transaction::begin(tx);
    change(&mut changed);
    let committed = changed.seal(tx.index() + 1, NOW);

    *tx = Transaction::begin(&committed.view);
    for key in keys::affected(&committed.view, &committed.changes) {
        key.write(tx, &BTreeMap::new()).unwrap();
    }
}

fn update(tx: &mut Transaction, change: impl FnOnce(&mut wire::ServiceSpec)) {
    commit(tx, |tx| update_db(tx, change));
}

fn scale(tx: &mut Transaction, replicas: u64) {
    update(tx, |spec| spec.mode = Some(Mode::Replicated(wire::ReplicatedService { replicas })));
}

fn set_sticky(tx: &mut Transaction, sticky: Sticky) {
    update(tx, |spec| {
        spec.task.as_mut().unwrap().placement.get_or_insert_default().set_sticky(sticky)
    });
}

fn set_image(tx: &mut Transaction, image: &str) {
    update(tx, |spec| spec.container_mut().unwrap().image = image.into());
}

/// Adds a task of `db.1` on the node `down`, which has reported these paths.
fn run_task(tx: &mut Transaction, paths: &[&str]) -> Task {
    let paths = paths.iter().map(|&path| path.to_owned()).collect();
    let image_volumes = Some(Box::new(DeclaredVolumes { paths, ..Default::default() }));

    let mut task = running_task(tx, "down");
    task.created_index = tx.index() + 1;
    task.id = format!("task-{}", task.created_index).into();
    task.status.container =
        Some(Arc::new(wire::ContainerStatus { image_volumes, ..Default::default() }));

    commit(tx, |tx| tx.create(task.clone()).unwrap());
    task
}

fn project(replicas: u64) -> Transaction {
    let mut tx = cluster();
    update(&mut tx, |spec| {
        let container = spec.container_mut().unwrap();
        container.mounts.clear();
        container.add_instruction(Instruction::KeepImageVolumes).unwrap();
    });
    scale(&mut tx, replicas);
    tx
}

fn volume_at(path: &str) -> String {
    VolumeOwner::new("db", 1, "db").volume_at(path)
}

fn next_task_mounts(view: &View, path: &str) -> bool {
    VolumeUser::named(view, "db.1").is_some_and(|user| user.mounts(&volume_at(path)))
}

#[test]
fn single_replica_is_bound_and_waits_for_its_node() {
    let mut tx = project(1);

    let task = run_task(&mut tx, &[PATH]);

    assert_eq!(binding(&tx, &volume_at(PATH), "db.1").unwrap().node_id, "down");
    assert!(awaits_its_node(&tx, &task));
}

#[test]
fn one_off_job_mounts_the_volume_of_the_replica() {
    let mut tx = project(1);
    run_task(&mut tx, &[PATH]);
    let source = tx.service(&"db".into()).unwrap();
    let mut job = protocol::swarm::StartRunRequest::default().job_spec(source);

    crate::control::logic::runs::mount_image_volumes(&tx, source, &mut job);

    assert_eq!(job.container().unwrap().mounts[0].source, volume_at(PATH));
    assert_eq!(job.task.unwrap().sticky(), Sticky::Require);
}

#[test]
fn image_without_volumes_stores_nothing() {
    let mut tx = project(1);

    let task = run_task(&mut tx, &[]);

    assert_eq!(tx.state::<ServiceImages>("db"), None);
    assert!(!awaits_its_node(&tx, &task));
}

#[test]
fn image_without_volumes_is_stored_once_a_later_one_has_some() {
    let mut tx = project(1);
    set_image(&mut tx, "db:1");
    run_task(&mut tx, &[]);

    set_image(&mut tx, "db:2");
    run_task(&mut tx, &[PATH]);

    let stored = tx.state::<ServiceImages>("db").unwrap();
    let names = Vec::from_iter(stored.images.iter().map(|image| image.name.as_str()));
    assert_eq!(names, ["db:2", "db:1"]);
}

#[test]
fn scaling_up_frees_the_first_replica_from_a_lost_node() {
    let mut tx = project(1);
    let task = run_task(&mut tx, &[PATH]);

    scale(&mut tx, 3);

    assert!(!awaits_its_node(&tx, &task));
}

#[test]
fn node_of_a_replica_outlasts_its_tasks() {
    let mut tx = project(2);
    let task = run_task(&mut tx, &[PATH]);

    commit(&mut tx, |tx| tx.remove(Kind::Task, task.id.as_id()).unwrap());

    let node_ids = unbound::slot_nodes(&tx, tx.service_named("db").unwrap());
    assert_eq!(node_ids, BTreeMap::from([(1, "down".to_owned())]));
}

#[test]
fn scaling_up_warns() {
    let mut tx = project(1);
    run_task(&mut tx, &[PATH]);

    scale(&mut tx, 3);

    assert_eq!(image_warnings::of_service(&tx, tx.service_named("db").unwrap()).len(), 1);
}

#[test]
fn replica_that_has_started_on_another_node_warns() {
    let mut tx = project(2);
    let earlier = run_task(&mut tx, &[PATH]);
    let warnings =
        |tx: &Transaction| image_warnings::of_service(tx, tx.service_named("db").unwrap());
    assert!(warnings(&tx).is_empty());

    let mut moved = running_task(&tx, "a");
    moved.created_index = tx.index() + 1;
    commit(&mut tx, |tx| {
        let stored = Task::clone(tx.task(&earlier.id).unwrap());
        tx.update(Task { desired_state: TaskState::SHUTDOWN, ..stored }).unwrap();
        tx.create(moved).unwrap();
    });

    assert!(warnings(&tx).concat().contains("replica 1 has started without its data"));
}

#[test]
fn scaling_by_hand_warns_of_a_volume_with_the_files_of_an_earlier_image() {
    let first = name_in_files("shop", "db", "/modules");
    let mut record = ProjectData::default();
    record.first_images.insert(format!("{first}-2"), "earlier".into());
    record.filled_paths.insert("shop_db".into(), ImagePaths { paths: vec!["/modules".into()] });
    let mut tx = project(1);
    tx.put_project_data("shop", Some(&record)).unwrap();

    let mut service = Service::clone(tx.service_named("db").unwrap());
    let spec = Arc::make_mut(&mut service.spec);
    spec.annotations.get_or_insert_default().name = "shop_db".into();
    spec.edit_facts(|facts| facts.project = "shop".into());
    let mount = wire::Mount::of_project_volume("shop", &(first + SLOT_SUFFIX), "/modules");
    spec.container_mut().unwrap().mounts.push(mount);
    service.previous_spec = Some(service.spec.clone());
    assert!(image_warnings::of_service(&tx, &service).is_empty());

    let replicas = Mode::Replicated(wire::ReplicatedService { replicas: 2 });
    Arc::make_mut(&mut service.spec).mode = Some(replicas);

    assert!(image_warnings::of_service(&tx, &service).concat().contains("an earlier image"));
}

#[test]
fn sticky_that_a_named_volume_implies_binds_no_replicas() {
    let mut tx = project(3);
    set_sticky(&mut tx, Sticky::Require);
    let sharing = Instruction::ShareVolumes { stack: "shop" };
    update(&mut tx, |spec| spec.container_mut().unwrap().add_instruction(sharing).unwrap());

    run_task(&mut tx, &[PATH]);

    assert!(!next_task_mounts(&tx, PATH));
}

#[test]
fn end_of_keeping_outdates_only_a_task_with_volumes() {
    for (paths, is_outdated) in [(&[PATH][..], true), (&[], false)] {
        let mut tx = project(1);
        let task = run_task(&mut tx, paths);

        update(&mut tx, |spec| spec.container_mut().unwrap().options.clear());

        assert_eq!(is_dirty(&task, tx.service_named("db").unwrap(), None), is_outdated);
    }
}

#[test]
fn copy_from_before_the_first_report_counts_as_left_behind() {
    let mut tx = project(1);
    run_task(&mut tx, &[PATH]);
    let volume = volume_at(PATH);
    let copies = Some(vec![LocalVolume { name: volume.clone(), ..copy_on("a") }]);
    let answers = [search::NodeAnswer { node_id: "a", copies }];

    let results = search::results(&tx, [(volume.clone(), 0)].into(), &answers);
    results[&volume].write(&mut tx, &volume).unwrap();

    assert_eq!(binding(&tx, &volume, "db.1").unwrap().left_node_ids, ["a"]);
}

#[test]
fn new_binding_has_its_copy_surveyed() {
    let mut tx = project(1);
    run_task(&mut tx, &[PATH]);
    let next_index = tx.index() + 1;

    let bound = tx.seal(next_index, NOW);

    assert!(triggers::affected(&bound.view, &bound.changes).contains(&volume_at(PATH)));
}

#[test]
fn backup_includes_a_bound_volume_and_names_unbound_ones() {
    for (replicas, saved, omitted) in [(1, 1, 0), (3, 0, 1)] {
        let mut tx = project(replicas);
        run_task(&mut tx, &[PATH]);
        // A backup leaves out the volumes of a node that is down.
        let mut node = Node::clone(tx.node(&"down".into()).unwrap());
        node.status.set_state(State::Ready);
        tx.update(node).unwrap();

        let catalog = catalog::plan(&tx, &[]);

        assert_eq!((catalog.groups.len(), catalog.omissions.len()), (saved, omitted));
    }
}

#[test]
fn scaling_down_binds_only_the_remaining_replica() {
    let mut tx = project(3);
    run_task(&mut tx, &[PATH]);
    tx.create(Task { slot: 2, ..running_task(&tx, "b") }).unwrap();
    assert_eq!(binding(&tx, &volume_at(PATH), "db.1"), None);

    scale(&mut tx, 1);

    assert!(binding(&tx, &volume_at(PATH), "db.1").is_some());
    assert!(VolumeUser::named(&tx, "db.2").is_none());
}

#[test]
fn sticky_overrides_the_number_of_replicas() {
    for (replicas, sticky, waits) in [(1, Sticky::Prefer, false), (3, Sticky::Require, true)] {
        let mut tx = project(replicas);
        let task = run_task(&mut tx, &[PATH]);

        set_sticky(&mut tx, sticky);

        assert_eq!(awaits_its_node(&tx, &task), waits);
    }
}

#[test]
fn new_image_goes_to_the_data_after_all_tasks_are_deleted() {
    let mut tx = project(1);
    let task = run_task(&mut tx, &[PATH]);
    commit(&mut tx, |tx| tx.remove(Kind::Task, task.id.as_id()).unwrap());

    set_image(&mut tx, "postgres:new");

    assert!(next_task_mounts(&tx, PATH));
}

/// Returns a project that was updated from an image with [`PATH`] to one that declares `/db`.
fn project_with_other_volume() -> Transaction {
    let mut tx = project(1);
    run_task(&mut tx, &[PATH]);
    set_image(&mut tx, "postgres:new");
    run_task(&mut tx, &["/db"]);
    tx
}

#[test]
fn image_with_another_volume_warns_of_the_old_one() {
    let tx = project_with_other_volume();

    let warnings = image_warnings::of_service(&tx, tx.service_named("db").unwrap());

    assert!(warnings[0].contains(&volume_at(PATH)), "{warnings:?}");
}

#[test]
fn mount_of_the_same_volume_causes_no_warning() {
    let mut tx = project(1);
    run_task(&mut tx, &[PATH]);

    let mount = wire::Mount::of_project_volume("shop", &volume_at(PATH), PATH);
    update(&mut tx, |spec| spec.container_mut().unwrap().mounts.push(mount));

    let warnings = image_warnings::of_service(&tx, tx.service_named("db").unwrap());
    assert!(warnings.is_empty(), "{warnings:?}");
}

#[test]
fn rollback_returns_to_the_volume_of_the_old_image() {
    let mut tx = project_with_other_volume();
    assert!(!next_task_mounts(&tx, PATH));

    set_image(&mut tx, "postgres");

    assert!(next_task_mounts(&tx, PATH));
}

#[test]
fn export_names_the_path_that_lies_below_its_volume() {
    let mut tx = cluster();
    update(&mut tx, |spec| {
        let container = spec.container_mut().unwrap();
        container.mounts[0].target = "/db".into();
        container.add_instruction(Instruction::KeepImageVolumes).unwrap();
    });
    run_task(&mut tx, &[PATH, "/db", "/db-logs"]);

    let warnings = image_warnings::of_export(&tx, DATA, "down");

    assert!(matches!(&warnings[..], [only] if only.contains("lacks /db/data")), "{warnings:?}");
}

#[test]
fn images_of_a_removed_service_are_forgotten() {
    let mut tx = project(1);
    run_task(&mut tx, &[PATH]);

    commit(&mut tx, |tx| tx.remove(Kind::Service, &"db".into()).unwrap());

    assert_eq!(tx.state::<ServiceImages>("db"), None);
}

/// Adds the job of a `pre_start` hook of `db` that mounts some named volumes, and returns its task.
fn add_hook(tx: &mut Transaction, named_volumes: &[&str]) -> Task {
    let in_project = |spec: &mut wire::ServiceSpec| {
        spec.annotations.as_mut().unwrap().labels.insert(NAMESPACE_LABEL.into(), "shop".into());
    };
    update_db(tx, in_project);

    let images = ImagePaths { paths: vec![PATH.into()] };
    let record = ProjectData { images: [("db".into(), images)].into(), ..Default::default() };
    tx.put_project_data("shop", Some(&record)).unwrap();

    add_service(tx, "hook", named_volumes);
    let mut job = Service::clone(tx.service_named("hook").unwrap());
    let spec = Arc::make_mut(&mut job.spec);
    in_project(spec);
    spec.annotations.as_mut().unwrap().labels.insert(PRE_START_LABEL.into(), "db".into());
    spec.compose.get_or_insert_default().hook_volumes = Some(HookVolumes::default());
    tx.update(job.clone()).unwrap();

    Task {
        service_id: job.id.clone(),
        service_annotations: job.spec.annotations.clone().unwrap().into(),
        spec: job.spec.task.clone().unwrap().into(),
        ..Default::default()
    }
}

#[test]
fn hook_follows_the_image_volume_of_its_service_whatever_else_it_mounts() {
    for named_volumes in [&[][..], &["cache"]] {
        let mut tx = project(1);
        run_task(&mut tx, &[PATH]);
        bind(&mut tx, "cache", MAIN, "down");
        let hook = add_hook(&mut tx, named_volumes);

        let home = VolumeHome { volume: volume_at(PATH), node_id: "down".into() };
        assert_eq!(claim(&tx, &hook), Claim::Require(home), "{named_volumes:?}");

        let held = VolumeRecord { hold_id: "backup".into(), ..Default::default() };
        tx.put_state(&volume_at(PATH), &held).unwrap();
        assert!(matches!(claim(&tx, &hook), Claim::Wait(_)), "{named_volumes:?}");
    }
}

#[test]
fn hook_may_leave_the_image_volume_of_a_service_that_may() {
    let mut tx = project(1);
    run_task(&mut tx, &[PATH]);
    set_sticky(&mut tx, Sticky::Prefer);
    let hook = add_hook(&mut tx, &[]);

    let home = VolumeHome { volume: volume_at(PATH), node_id: "down".into() };
    assert_eq!(claim(&tx, &hook), Claim::Prefer(vec![home]));
}
