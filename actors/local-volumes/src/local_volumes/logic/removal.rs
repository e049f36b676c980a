//! How bindings, records and holds end, and which ended tasks must be deleted before a copy can be removed.
//!
//! A *user* of a volume is a slot (such as `db.1`) or a job that mounts the volume. A volume can have a *copy* on
//! several nodes; new users go to the *main* copy, which the binding `MAIN` names. The *record* of a volume stores what
//! the nodes answered when the leader searched them for the volume. A *hold* keeps the tasks of a volume from starting
//! during a transfer, which is a move or an export.

use actors_loops::orchestrator::{instance::tasks_beside, task::is_wanted};
use actors_placement::{
    bindings::{
        MAIN, VolumeUser, binding, copies, key, of_volume, record, unfinished_restores::volume_key,
    },
    pull::needs_image,
    singleton::is_live,
};
use actors_state::store::{Error, Transaction, View};
use protocol::{
    id::TaskId,
    objects::{Kind, Task},
    swarm::{CopyFault, CopyRecord, LocalVolume, UnfinishedRestore, VolumeBinding, VolumeRecord},
};

use super::{originals, user_mounting};

/// How many bindings or tasks one transaction deletes.
const PRUNED_MAX: usize = 100;

/// Ends the hold with this ID, so that the tasks of a volume can start again. Returns whether the
/// volume still had this hold.
pub(crate) fn end_hold(tx: &mut Transaction, volume: &str, id: &str) -> Result<bool, Error> {
    let mut record = record(tx, volume);
    if record.hold_id != id {
        return Ok(false);
    }

    record.hold_id.clear();
    tx.put_state(volume, &record)?;
    Ok(true)
}

/// Deletes the redundant bindings of removed services: without its binding, such a user would still go to the same
/// node, that of the main copy. Otherwise each one-off job would leave a binding behind.
pub(crate) fn prune(tx: &mut Transaction, volume: &str) -> Result<(), Error> {
    let main = binding(tx, volume, MAIN).unwrap_or_default();
    let redundant = of_volume(tx, volume).filter(|(user, binding)| {
        let repeats_main = binding.node_id == main.node_id && binding.left_node_ids.is_empty();
        is_job_or_first_slot(user) && repeats_main && VolumeUser::named(tx, user).is_none()
    });

    let keys: Vec<_> = redundant.take(PRUNED_MAX).map(|(user, _)| key(volume, user)).collect();
    keys.iter().try_for_each(|key| tx.remove_state::<VolumeBinding>(key))
}

/// Whether the name of a user is that of a job, or `SERVICE.1`. Only these users are certain to
/// follow the main binding if their service is created again.
fn is_job_or_first_slot(user: &str) -> bool {
    match user.rsplit_once('.') {
        Some((_service, slot)) => slot == "1",
        // A name without a slot number is that of a job, except for the name of the main binding.
        None => user != MAIN,
    }
}

/// Returns the ended tasks whose containers keep an engine from removing an unbound or superseded copy. Only
/// tasks with a successor are included, so that deleting them loses nothing but history. The tasks of a stopped service
/// count for any copy.
pub(crate) fn superseded_tasks(view: &View, volume: &str, node: &str) -> Vec<TaskId> {
    let is_bound = of_volume(view, volume).any(|(_, binding)| binding.node_id == node);
    let is_superseded = copies::stored(view, volume, node).fault() == CopyFault::Superseded;
    let is_in_use = is_bound && !is_superseded;

    let has_ended = |task: &Task| !is_wanted(task) && !is_live(task);
    let is_container_with_volume = |task: &Task| {
        user_mounting(view, task, volume).is_some_and(|user| needs_image(&user.service))
    };
    let has_successor = |task: &Task| tasks_beside(view, task).iter().any(|other| is_wanted(other));

    let is_history =
        |task: &Task| task.is_stopped_with_service() || (!is_in_use && has_successor(task));

    view.tasks_on_node(&node.into())
        .filter(|task| has_ended(task) && is_container_with_volume(task) && is_history(task))
        .take(PRUNED_MAX)
        .map(|task| task.id.clone())
        .collect()
}

/// Deletes the ended and replaced tasks that have mounted an unbound copy. Their node then removes their
/// containers, which keep Docker from removing the copy.
pub(crate) fn delete_superseded_tasks(
    tx: &mut Transaction,
    volume: &str,
    node: &str,
) -> Result<(), Error> {
    superseded_tasks(tx, volume, node).iter().try_for_each(|id| tx.remove(Kind::Task, id.as_id()))
}

/// Whether a node still lists one of these tasks, or its container, for a copy. The name of such a
/// container ends with the ID of its task.
pub(crate) fn is_kept_by(copy: &LocalVolume, tasks: &[TaskId]) -> bool {
    let mut holders = copy.containers.iter().chain(&copy.task_ids);
    holders.any(|holder| tasks.iter().any(|id| holder.ends_with(id.as_str())))
}

/// Removes every reference to the copy of a volume on a node. Its users are then placed like new
/// ones.
pub(crate) fn forget_copy(tx: &mut Transaction, volume: &str, node: &str) -> Result<(), Error> {
    tx.remove_state::<CopyRecord>(&key(volume, node))?;
    tx.remove_state::<UnfinishedRestore>(&volume_key(volume, node))?;
    remove_from_bindings(tx, volume, node)?;
    originals::forget_if_unbound(tx, volume)?;
    remove_from_record(tx, volume, node)
}

/// Deletes the bindings of a volume to `node`. The other bindings forget that they have left data on `node`.
fn remove_from_bindings(tx: &mut Transaction, volume: &str, node: &str) -> Result<(), Error> {
    let bindings: Vec<_> =
        of_volume(tx, volume).map(|(user, binding)| (key(volume, user), binding)).collect();

    for (key, mut binding) in bindings {
        if binding.node_id == node {
            tx.remove_state::<VolumeBinding>(&key)?;
        } else if binding.left_node_ids.iter().any(|left| left == node) {
            binding.left_node_ids.retain(|left| left != node);
            tx.put_state(&key, &binding)?;
        }
    }
    Ok(())
}

/// Removes a node from the record of a volume, and deletes a record that nothing needs.
fn remove_from_record(tx: &mut Transaction, volume: &str, node: &str) -> Result<(), Error> {
    let Some(mut record) = tx.state::<VolumeRecord>(volume) else { return Ok(()) };

    // A volume without a record is bound to the node of its last ended task. So the record stays while the node has
    // such tasks, or the removed copy would be bound again.
    let has_tasks =
        tx.tasks_on_node(&node.into()).any(|task| user_mounting(tx, task, volume).is_some());
    let has_bindings = of_volume(tx, volume).next().is_some();
    if !has_tasks && !has_bindings {
        return tx.remove_state::<VolumeRecord>(volume);
    }

    record.found_node_ids.retain(|found| found != node);
    record.former_node_ids.retain(|former| former != node);
    tx.put_state(volume, &record)
}
