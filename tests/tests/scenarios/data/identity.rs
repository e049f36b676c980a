//! Copies that are missing, recreated, superseded or conflicting, and managers that are restored from a backup.
//!
//! The service `db` mounts the volume `a_v`, and first runs on `w1`. `settled_host` returns the worker on which `db` runs
//! in the end.

use actors::{control::logic::volume_warnings, store::View};
use protocol::{
    objects::Kind,
    swarm::{CopyIdentity, CopyRecord, ListLocalVolumesRequest, RemoveLocalVolumeRequest},
};
use tests::{data::DataWorld, stories::Story};
use tokio::sync::mpsc;

use super::{
    NOWHERE, PREFER, REQUIRE, VOLUME, assert_complains, assert_no_complaints, bind_to, complaints,
    crash_leader, deploy, node_constraint, seeds, settle, settled_host, volume_calls, with_world,
};
use crate::assert_refused;

/// Runs a scenario after `db` has adopted a volume on `w1`.
fn with_database(keys: &str, scenario: impl AsyncFnOnce(&mut DataWorld)) {
    with_world(1, async |world| {
        world.disk("w1").replace(VOLUME, vec![1]);
        assert_eq!(deploy(world, &[("db", keys)]).await, "w1");
        scenario(world).await;
    });
}

/// Deletes the volume of a worker between two tasks.
fn prune(world: &DataWorld, node: &str) {
    world.crash_tasks(node);
    world.disk(node).delete(VOLUME);
}

async fn move_to(world: &mut DataWorld, node: &str) {
    let (progress, _receiver) = mpsc::channel(99);
    volume_calls(world).move_volume(bind_to(node), progress).await.expect("no fault has begun");
    assert_eq!(settled_host(world).await, node);
}

/// Selects the copy on a worker, and checks that `db` then runs there. Returns the message of the command.
async fn select(world: &mut DataWorld, node: &str) -> String {
    let message = volume_calls(world).use_copy(bind_to(node)).await.expect("the copy exists");
    assert_eq!(settled_host(world).await, node, "{}", complaints(world));
    assert_no_complaints(world);
    message
}

/// Gives `w2` the volume of `w1` with its identity, and lets `w2` connect again.
async fn clone_disk(world: &mut DataWorld) {
    world.kill("w2");
    settle(world).await;
    world.disk("w2").volumes.replace(world.disk("w1").volumes.borrow().clone());
    world.disk("w2").identities.replace(world.disk("w1").identities.borrow().clone());
    world.start("w2");
    settle(world).await;
}

/// Removes the identity of the volume from `w1` and from the store, and returns the state that 0.3 would have.
async fn forget_identity(world: &DataWorld) -> View {
    world.disk("w1").identities.take();
    world.write(|tx| Ok(tx.remove_state::<CopyRecord>("a_v/w1")?)).await.expect("a manager leads");
    world.view()
}

/// Returns the standings in `volume ls`, in the order of the nodes.
async fn standings(world: &mut DataWorld) -> Vec<String> {
    let listed = volume_calls(world).list(ListLocalVolumesRequest::default()).await;
    listed.expect("a manager leads").volumes.into_iter().map(|copy| copy.standing).collect()
}

#[test]
#[ignore = "long: --include-ignored"]
fn database_never_runs_on_a_wrong_copy_under_random_faults() {
    for seed in seeds() {
        assert_eq!(Story::Copies.failure(seed), None, "seed {seed}");
    }
}

#[test]
fn missing_copy_waits_with_an_alert_until_it_is_released() {
    with_database(REQUIRE, async |world| {
        prune(world, "w1");

        assert_eq!(settled_host(world).await, NOWHERE);
        assert_complains(world, "volume a_v is missing on w1");
        assert_eq!(standings(world).await, ["missing"]);
        let view = world.view();
        assert!(
            volume_warnings::first_awaited(&view, view.service_named("a_db").unwrap()).is_some()
        );

        let message = volume_calls(world).release(bind_to("w1")).await.unwrap();
        assert!(message.contains("the data on w1 is given up"), "{message}");
        assert_ne!(settled_host(world).await, NOWHERE);
    });
}

#[test]
fn recreated_copy_waits_until_it_is_selected() {
    with_database(REQUIRE, async |world| {
        prune(world, "w1");
        world.disk("w1").replace(VOLUME, Vec::new());

        assert_eq!(settled_host(world).await, NOWHERE);
        assert_complains(world, "volume a_v on w1 was deleted and recreated");
        assert!(select(world, "w1").await.contains("its earlier data is given up"));
    });
}

#[test]
fn recreated_copy_cannot_become_the_newest_by_a_move() {
    with_database(REQUIRE, async |world| {
        world.disk("w1").replace(VOLUME, Vec::new());

        let (progress, _receiver) = mpsc::channel(99);
        assert_refused(volume_calls(world).move_volume(bind_to("w2"), progress).await, "recreated");
    });
}

#[test]
fn task_that_only_prefers_its_data_starts_with_a_warning() {
    with_database(PREFER, async |world| {
        prune(world, "w1");

        assert_eq!(settled_host(world).await, "w1");
        assert_complains(world, "volume a_v on w1 was deleted and recreated");
        select(world, "w1").await;
    });
}

#[test]
fn restored_manager_follows_later_moves() {
    for keys in [REQUIRE, PREFER] {
        with_database(keys, async |world| {
            let backup = world.view();
            move_to(world, "w3").await;
            move_to(world, "w2").await;

            world.restore_volume_state(&backup).await;

            assert_eq!(settled_host(world).await, "w2");
            assert_eq!(standings(world).await, ["superseded", "newest", "superseded"]);
        });
    }
}

#[test]
fn restored_manager_follows_a_move_whose_source_was_never_marked() {
    with_database(REQUIRE, async |world| {
        let backup = world.view();
        let first_marks = world.disk("w1").identities.borrow().clone();
        move_to(world, "w2").await;
        world.disk("w1").identities.replace(first_marks);
        let old_rows = world.disk("w1").volumes.borrow().clone();

        world.restore_volume_state(&backup).await;

        assert_eq!(settled_host(world).await, "w2");
        assert_eq!(*world.disk("w1").volumes.borrow(), old_rows);
    });
}

/// The restored managers do not know the task that still writes to the volume on `w1`.
#[test]
fn move_after_a_restore_waits_for_the_task_from_before_it() {
    assert_eq!(Story::Copies.failure(759_538_111_690), None);
}

/// Restores a backup from before a move to `w2`, while that worker is off.
async fn restore_without_the_newest_copy(world: &mut DataWorld) {
    let backup = world.view();
    move_to(world, "w2").await;
    world.kill("w2");
    world.crash_tasks("w2");

    world.restore_volume_state(&backup).await;
    assert_eq!(settled_host(world).await, NOWHERE);
    assert_complains(world, "volume a_v on w1 is superseded");
}

#[test]
fn superseded_copy_waits_for_the_node_of_its_successor() {
    with_database(REQUIRE, async |world| {
        restore_without_the_newest_copy(world).await;

        world.start("w2");

        assert_eq!(settled_host(world).await, "w2");
    });
}

#[test]
fn copies_that_have_both_taken_writes_wait_for_the_operator() {
    with_database(REQUIRE, async |world| {
        restore_without_the_newest_copy(world).await;
        select(world, "w1").await;

        world.start("w2");
        assert_eq!(settled_host(world).await, "w1", "the task is not stopped");
        assert_eq!(standings(world).await, ["conflicting", "conflicting"]);

        world.crash_tasks("w1");
        assert_eq!(settled_host(world).await, NOWHERE);
        select(world, "w2").await;
        assert_eq!(standings(world).await, ["superseded", "newest"]);
    });
}

#[test]
fn unrelated_copy_on_a_node_that_returns_long_after_a_restore_is_a_conflict() {
    with_database(REQUIRE, async |world| {
        let backup = world.view();
        world.kill("w2");
        let unrelated = CopyIdentity { id: "other".into(), generation: 1, is_superseded: false };
        world.disk("w2").replace(VOLUME, vec![2]);
        world.disk("w2").identities.borrow_mut().insert(VOLUME.into(), unrelated);
        settle(world).await;
        world.restore_volume_state(&backup).await;
        assert_eq!(settled_host(world).await, "w1");

        world.start("w2");
        settle(world).await;

        assert_eq!(standings(world).await, ["conflicting", "conflicting"]);
    });
}

#[test]
fn pinned_task_follows_its_data_to_the_new_id_of_a_removed_node() {
    with_database(&format!("{REQUIRE}, {}", node_constraint("== w1")), async |world| {
        world.kill("w1");
        world.crash_tasks("w1");
        world.write(|tx| Ok(tx.remove(Kind::Node, &"w1".into())?)).await.unwrap();

        clone_disk(world).await;

        assert_eq!(settled_host(world).await, "w2");
    });
}

#[test]
fn volume_without_an_identity_is_adopted_without_a_restart() {
    with_database(REQUIRE, async |world| {
        forget_identity(world).await;
        crash_leader(world);

        assert_eq!(settled_host(world).await, "w1");
        assert!(world.disk("w1").identities.borrow().contains_key(VOLUME));
        assert_eq!(world.view().tasks().count(), 1);
    });
}

#[test]
fn absent_volume_waits_after_a_backup_without_identities() {
    with_database(REQUIRE, async |world| {
        let backup = forget_identity(world).await;
        prune(world, "w1");

        world.restore_volume_state(&backup).await;

        assert_eq!(settled_host(world).await, NOWHERE);
        assert_complains(world, "volume a_v is missing on w1");
    });
}

#[test]
fn removal_of_all_copies_gives_a_fresh_start() {
    with_database(REQUIRE, async |world| {
        move_to(world, "w2").await;
        world.remove_all().await.unwrap();
        settle(world).await;

        for node in ["w2", "w1"] {
            let request = RemoveLocalVolumeRequest {
                name: VOLUME.into(),
                node_id: node.into(),
                ..Default::default()
            };
            volume_calls(world).remove(request).await.unwrap().unwrap();
        }

        assert_ne!(deploy(world, &[("db", REQUIRE)]).await, NOWHERE);
        assert_no_complaints(world);
    });
}

#[test]
fn released_volume_starts_away_from_its_superseded_copy() {
    with_database(REQUIRE, async |world| {
        move_to(world, "w2").await;
        world.kill("w2");
        world.crash_tasks("w2");
        settle(world).await;

        volume_calls(world).release(bind_to("w2")).await.unwrap();

        assert_eq!(settled_host(world).await, "w3");
    });
}

#[test]
fn task_starts_when_its_disk_is_mounted_again() {
    with_database(REQUIRE, async |world| {
        world.crash_tasks("w1");
        let volumes = world.disk("w1").volumes.take();
        assert_eq!(settled_host(world).await, NOWHERE);

        world.disk("w1").volumes.replace(volumes);

        assert_eq!(settled_host(world).await, "w1");
    });
}

#[test]
fn released_copy_is_superseded_when_its_node_returns() {
    with_database(REQUIRE, async |world| {
        world.kill("w1");
        settle(world).await;
        volume_calls(world).release(bind_to("w1")).await.unwrap();
        settle(world).await;

        world.start("w1");
        settle(world).await;

        assert!(world.disk("w1").identities.borrow()[VOLUME].is_superseded);
    });
}

#[test]
fn selection_of_one_recreated_volume_does_not_accept_another() {
    with_database(REQUIRE, async |world| {
        let db = format!("{{image: db, volumes: ['v:/v', 'w:/w'], {REQUIRE}}}");
        world.apply(&format!("volumes: {{v: , w: }}\nservices: {{db: {db}}}")).await.unwrap();
        settle(world).await;
        world.crash_tasks("w1");
        world.disk("w1").identities.take();

        volume_calls(world).use_copy(bind_to("w1")).await.unwrap();

        assert_eq!(settled_host(world).await, NOWHERE);
        assert_complains(world, "volume a_w on w1 was deleted and recreated");
    });
}

#[test]
fn further_replica_avoids_the_source_of_a_move() {
    // Whichever of the two idle workers the scheduler ranks first, one of the cases has the old copy there.
    for (source, unused) in [("w1", "w3"), ("w3", "w1")] {
        with_world(1, async |world| {
            world.disk(source).replace(VOLUME, vec![1]);
            deploy(world, &[("db", REQUIRE)]).await;
            move_to(world, "w2").await;

            deploy(world, &[("db", &format!("{REQUIRE}, deploy: {{replicas: 2}}"))]).await;

            assert_eq!(world.hosts("a_db.2"), unused);
        });
    }
}

#[test]
fn further_replica_starts_once_the_superseded_copy_on_its_node_is_removed() {
    with_database(REQUIRE, async |world| {
        move_to(world, "w2").await;
        deploy(world, &[("db", &format!("{REQUIRE}, deploy: {{replicas: 3}}"))]).await;
        assert_complains(world, "on w1; delete it with `swarmctl volume rm a_v --node w1`");

        let request = RemoveLocalVolumeRequest {
            name: VOLUME.into(),
            node_id: "w1".into(),
            ..Default::default()
        };
        volume_calls(world).remove(request).await.unwrap().unwrap();

        assert_eq!(settled_host(world).await, "w2");
        assert_no_complaints(world);
    });
}

#[test]
fn search_for_an_external_volume_warns_that_it_was_released() {
    with_database(REQUIRE, async |world| {
        world.remove_all().await.unwrap();
        settle(world).await;
        volume_calls(world).release(bind_to("w1")).await.unwrap();

        let answer = volume_calls(world).search(vec![VOLUME.into()]).await.unwrap();

        let warnings = answer.warnings.concat();
        assert!(warnings.contains("`swarmctl volume use a_v --node w1`"), "{warnings}");
    });
}
