//! Restored managers know that the service `db` of the project `shop` mounts the volume `data` at `/d`.

use actors_placement::bindings::{Claim, claim, lost_switches};
use actors_state::store::Transaction;
use prost_types::Timestamp;
use protocol::{
    image_volume::VolumeOwner,
    restore::RETURN_TIMEOUT,
    swarm::{ImagePaths, LocalVolume, ProjectData, RestoredFolders, UsedPlace, data_use::Kind},
    wire::{ReplicatedService, service_spec::Mode},
};
use rand::{SeedableRng, rngs::StdRng};
use rollout::NAMESPACE_LABEL;

use super::{DATA, cluster_bound_to, has_wanted_task, running_task, update_db};
use crate::local_volumes::logic::{last_uses, restored_folders};

/// The times of the last write to the record and of the first survey, in nanoseconds.
const BACKUP: i64 = 10;
const RESTORE: i32 = 100;

fn note(volume: &str, generation: i64) -> UsedPlace {
    UsedPlace { service: "db".into(), generation, ..UsedPlace::at(Kind::Volume, "/d", volume) }
}

fn restored() -> Transaction {
    let mut tx = cluster_bound_to("a");
    update_db(&mut tx, |spec| {
        spec.annotations.as_mut().unwrap().labels.insert(NAMESPACE_LABEL.into(), "shop".into());
        spec.container_mut().unwrap().mounts[0].target = "/d".into();
    });

    let data = ProjectData {
        uses: vec![note(DATA, 0).to_use()],
        complete_until_unix_nanos: Some(BACKUP),
        restored_folders: Some(RestoredFolders { is_waiting: true, ..Default::default() }),
        ..Default::default()
    };
    tx.put_project_data("shop", Some(&data)).unwrap();
    tx
}

/// Records the answer of the node `b`, which has these notes and volumes.
fn report(tx: &mut Transaction, notes: &[UsedPlace], volumes: &[&str]) {
    let on_node = LocalVolume { node_id: "b".into(), driver: "local".into(), ..Default::default() };
    let mut listed = Vec::new();
    for note in notes {
        listed.push(LocalVolume { used_places: vec![note.clone()], ..on_node.clone() });
    }
    for volume in volumes {
        listed.push(LocalVolume { name: (*volume).to_owned(), ..on_node.clone() });
    }

    let answers = [("b".to_owned(), listed)].into();
    let now = Timestamp { seconds: 0, nanos: RESTORE };
    restored_folders::record_answers(tx, "shop", &answers, now, &mut StdRng::seed_from_u64(1))
        .unwrap();
}

fn waits_with(tx: &Transaction, text: &str) -> bool {
    matches!(claim(tx, &running_task(tx, "a")), Claim::Wait(reason) if reason.contains(text))
}

fn may_start(tx: &Transaction) -> bool {
    lost_switches::describe_wait(tx, &running_task(tx, "a")).is_none()
}

#[test]
fn task_waits_for_the_first_reports_unless_its_volume_is_chosen() {
    let mut tx = restored();
    assert!(waits_with(&tx, "so the nodes are asked"));

    last_uses::accept_volumes(&mut tx, &[DATA.to_owned()]).unwrap();

    assert!(may_start(&tx));
}

#[test]
fn wait_names_the_ready_node_that_does_not_answer() {
    let mut tx = restored();
    let mut data = tx.project_data("shop").unwrap();
    data.restored_folders.as_mut().unwrap().silent_node_ids = vec!["down".into(), "b".into()];
    tx.put_project_data("shop", Some(&data)).unwrap();

    assert!(waits_with(&tx, "b has not answered"));
    assert!(waits_with(&tx, "swarmctl volume ls --node b"));
}

#[test]
fn task_waits_after_a_lost_switch_until_the_old_volume_is_chosen() {
    let mut tx = restored();
    report(&mut tx, &[note(DATA, 20), note("new", 30)], &[DATA, "new"]);
    assert!(waits_with(&tx, "/d has newer data in volume new"));
    assert!(waits_with(&tx, "swarmctl volume use data"));

    last_uses::accept_volumes(&mut tx, &[DATA.to_owned()]).unwrap();

    assert!(may_start(&tx));
    assert_eq!(restored_folders::progress(&tx, "shop"), None);
}

/// Records that `b` has a newer volume while a task runs on `a`. The time for further answers is over.
fn report_switch_beside_running_task(tx: &mut Transaction) {
    tx.create(running_task(tx, "a")).unwrap();

    let mut data = tx.project_data("shop").unwrap();
    let began_long_ago = -i64::try_from(RETURN_TIMEOUT.as_nanos()).unwrap();
    data.restored_folders.as_mut().unwrap().began_at_unix_nanos = Some(began_long_ago);
    tx.put_project_data("shop", Some(&data)).unwrap();

    report(tx, &[note("new", 30)], &["new"]);
}

#[test]
fn task_that_has_started_on_outdated_data_is_stopped_when_the_wait_ends() {
    let mut tx = restored();

    report_switch_beside_running_task(&mut tx);

    assert!(!has_wanted_task(&tx, "a"));
}

#[test]
fn task_continues_if_a_node_reports_a_lost_switch_after_the_wait() {
    let mut tx = restored();
    let mut data = tx.project_data("shop").unwrap();
    let silent_node_ids = vec!["b".to_owned()];
    data.restored_folders = Some(RestoredFolders { silent_node_ids, ..Default::default() });
    tx.put_project_data("shop", Some(&data)).unwrap();

    report_switch_beside_running_task(&mut tx);

    assert!(!may_start(&tx));
    assert!(has_wanted_task(&tx, "a"));
}

#[test]
fn task_of_the_restored_managers_does_not_hide_a_lost_switch() {
    let mut tx = restored();

    report(&mut tx, &[note(DATA, 200), note("new", 30)], &[DATA, "new"]);

    assert!(!may_start(&tx));
}

#[test]
fn place_that_was_left_again_or_deleted_holds_no_task() {
    for (notes, volumes) in [
        (vec![note("new", 30), note(DATA, 40)], vec![DATA, "new"]),
        (vec![note("new", BACKUP - 1)], vec![DATA, "new"]),
        (vec![note("new", 30)], vec![DATA]),
    ] {
        let mut tx = restored();
        report(&mut tx, &notes, &volumes);

        assert!(may_start(&tx), "{notes:?}");
    }
}

#[test]
fn wait_names_the_volume_of_an_image_that_a_later_service_has_used() {
    let volume = VolumeOwner::new("db", 1, "later").volume_at("/state");
    let place = UsedPlace::at(Kind::ImageVolume, "/state", &volume);
    let mut tx = restored();
    update_db(&mut tx, protocol::compose_project::keep_image_volumes);

    report(&mut tx, &[UsedPlace { service: "db".into(), generation: 30, ..place }], &[&volume]);

    assert!(waits_with(&tx, &volume));
}

#[test]
fn replicas_wait_for_the_volumes_of_their_image_that_a_later_service_has_used() {
    let mut tx = restored();
    update_db(&mut tx, |spec| {
        spec.mode = Some(Mode::Replicated(ReplicatedService { replicas: 2 }));
        spec.container_mut().unwrap().mounts.clear();
        spec.container_mut().unwrap().image = "db".into();
        protocol::compose_project::keep_image_volumes(spec);
    });
    let mut data = tx.project_data("shop").unwrap();
    data.uses.clear();
    data.images.insert("db".into(), ImagePaths { paths: vec!["/state".into()] });
    tx.put_project_data("shop", Some(&data)).unwrap();
    assert!(waits_with(&tx, "so the nodes are asked"));

    let volume = VolumeOwner::new("db", 1, "later").volume_at("/state");
    let place = UsedPlace::at(Kind::ImageVolume, "/state", &volume);
    report(&mut tx, &[UsedPlace { service: "db".into(), generation: 30, ..place }], &[&volume]);

    assert!(waits_with(&tx, &volume));
    assert!(waits_with(&tx, "swarmctl down"));
}
