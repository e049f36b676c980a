//! What `swarmctl volume use`, `release` and `rm` write.
//!
//! In all fixtures, the slot `db.1` mounts the volume `DATA`, the nodes `a` and `b` are ready, and the node `down` is
//! down. In `cluster_with_data_left_behind()`, the slot is on `b`, and operators are warned that its data is on `a`.
//! The binding `MAIN` names the *main copy*, to which new slots go.

use actors_placement::bindings::{VolumeHome, remedies::describe_restore};
use protocol::swarm::BindVolumeRequest;
use rand::{SeedableRng, rngs::StdRng};

use super::*;
use crate::{
    control::Error,
    local_volumes::logic::{
        removal,
        requests::{self, CopyChoice},
    },
};

/// Runs `volume use` for [`DATA`] with `--node`, without asking that node.
fn use_copy(tx: &mut Transaction, node: &str) -> Result<(), Error> {
    let request =
        BindVolumeRequest { name: DATA.into(), node_id: node.into(), ..Default::default() };
    CopyChoice::new(tx, &request)?.write(tx, NOW, &mut StdRng::seed_from_u64(1))
}

/// Runs `volume release` for [`DATA`], with or without `--node`.
fn release(tx: &mut Transaction, node: Option<&str>) -> Result<(), Error> {
    let node_id = node.unwrap_or_default().to_owned();
    let request = BindVolumeRequest { name: DATA.into(), node_id, ..Default::default() };
    requests::release(tx, &request, NOW, &mut StdRng::seed_from_u64(1))
}

#[test]
fn choice_of_a_copy_replaces_only_tasks_on_another_node() {
    for (chosen, keeps_task) in [("a", false), ("b", true)] {
        let mut tx = cluster_with_data_left_behind();
        tx.create(running_task(&tx, "b")).unwrap();

        use_copy(&mut tx, chosen).unwrap();

        assert_eq!(bound_node(&tx, "db.1").unwrap(), chosen);
        assert_eq!(has_wanted_task(&tx, "b"), keeps_task, "{chosen}");
    }
}

/// `volume use --node a` could mean `db.1`, whose data was left on `a`, or the main copy on node `other`. Only `db.1`
/// moves.
#[test]
fn choice_of_a_copy_means_the_warned_users_before_those_of_the_main_copy() {
    let mut tx = cluster_with_data_left_behind();
    bind(&mut tx, DATA, MAIN, "other");

    use_copy(&mut tx, "a").unwrap();

    assert_eq!(bound_node(&tx, "db.1").unwrap(), "a");
    assert_eq!(bound_node(&tx, MAIN).unwrap(), "other");
}

#[test]
fn copy_on_a_node_that_is_down_cannot_be_chosen() {
    let refusal = use_copy(&mut cluster_bound_to("a"), "down").unwrap_err().to_string();

    assert!(refusal.ends_with("it is not ready and active"), "{refusal}");
}

#[test]
fn release_ends_the_wait_for_a_node_that_is_down() {
    let mut tx = cluster_bound_to("down");
    tx.create(running_task(&tx, "down")).unwrap();

    release(&mut tx, None).unwrap();

    assert_eq!(bound_node(&tx, "db.1"), None);
    assert!(record(&tx, DATA).is_released);
    assert!(!has_wanted_task(&tx, "down"));
}

#[test]
fn copy_that_a_task_is_using_cannot_be_released() {
    let mut tx = cluster_bound_to("a");
    tx.create(running_task(&tx, "a")).unwrap();

    let refusal = release(&mut tx, Some("a")).unwrap_err().to_string();

    // `running_task` gives its task the ID `task-on-NODE`.
    assert!(refusal.starts_with("task task-on-a is using volume data"), "{refusal}");
}

#[test]
fn node_without_data_cannot_be_released() {
    assert!(matches!(release(&mut cluster_bound_to("a"), Some("b")), Err(Error::NotFound(_))));
}

#[test]
fn release_without_a_node_ends_an_ambiguity_and_spares_the_copy_in_use() {
    let mut tx = cluster_bound_to("a");
    tx.create(running_task(&tx, "a")).unwrap();
    // A node that could not be asked may have another copy, so it is in doubt which copy is right.
    let ambiguous = VolumeRecord { unasked_node_ids: vec!["down".into()], ..Default::default() };
    tx.put_state(DATA, &ambiguous).unwrap();

    release(&mut tx, None).unwrap();

    assert!(record(&tx, DATA).unasked_node_ids.is_empty());
    assert_eq!(bound_node(&tx, "db.1").unwrap(), "a");
}

/// Without a record, the leader would bind the volume to the node of its ended task again.
#[test]
fn removal_of_the_last_copy_deletes_the_record_unless_an_ended_task_needs_it() {
    for has_ended_task in [false, true] {
        let mut tx = cluster_bound_to("a");
        if has_ended_task {
            tx.create(ended_task(&tx, "a")).unwrap();
        }

        removal::forget_copy(&mut tx, DATA, "a").unwrap();

        assert_eq!(bound_node(&tx, MAIN), None);
        assert_eq!(tx.state::<VolumeRecord>(DATA).is_some(), has_ended_task);
    }
}

/// The container of the ended task keeps Docker from removing the copy on `a`. `superseded_tasks` returns the tasks to
/// delete for that reason; the task on `b` is the successor.
#[test]
fn removal_of_an_old_copy_deletes_its_ended_task_only_if_that_has_a_successor() {
    let mut tx = cluster_with_data_left_behind();
    let old = ended_task(&tx, "a");
    tx.create(old.clone()).unwrap();
    assert!(removal::superseded_tasks(&tx, DATA, "a").is_empty());

    tx.create(running_task(&tx, "b")).unwrap();

    assert_eq!(removal::superseded_tasks(&tx, DATA, "a"), [old.id]);
}

#[test]
fn wait_for_a_ready_node_that_lists_nothing_has_remedies_that_work() {
    let mut tx = restored_cluster(&["b"]);
    let home = VolumeHome { volume: DATA.into(), node_id: "a".into() };

    let wait = describe_restore(&tx, &home).unwrap();
    assert!(wait.contains("`swarmctl volume ls --node b`"), "{wait}");
    assert!(wait.ends_with("`swarmctl volume use data --node a`"), "{wait}");

    use_copy(&mut tx, "a").unwrap();
    assert_eq!(describe_restore(&tx, &home), None);
}

#[test]
fn choice_does_not_forget_the_nodes_that_have_yet_to_report() {
    let mut tx = restored_cluster(&["b"]);

    use_copy(&mut tx, "a").unwrap();

    assert_eq!(record(&tx, DATA).silent_node_ids, ["b"]);
}
