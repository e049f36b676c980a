//! Replaces a task on behalf of an operator, whatever its restart policy says. A task of a scheduled or one-off job
//! is only stopped.
//!
//! An instance is the place that a task fills: a slot, or a node for a global service.

use actors_state::store::{Error, Transaction};
use prost_types::Timestamp;
use protocol::{
    id::TaskId,
    objects::{Task, TaskState},
    workload::TaskRole,
};
use rand::Rng;

use super::{
    instance::{Instance, tasks_beside},
    task::{is_wanted, started_state, with_desired_state},
    template::TaskTemplate,
};

/// Stops a task, and creates a successor unless its instance has another task, or it belongs to a scheduled or
/// one-off job. The successor has no restart delay, and does not count as a restart.
pub fn replace(
    tx: &mut Transaction,
    task: &Task,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<(), Error> {
    if let Some(stopped) = with_desired_state(task, TaskState::SHUTDOWN) {
        tx.update(stopped)?;
    }

    let Some(service) = tx.service(&task.service_id) else { return Ok(()) };
    let fills_instance =
        |other: &Task| is_wanted(other) && service.role_of(other) == TaskRole::Regular;
    let has_successor = tasks_beside(tx, task).iter().any(|other| fills_instance(other));
    // A task of a scheduled or one-off job gets no successor here. The successor would repeat the job's
    // command, which only the job's restart policy may allow.
    let is_of_run = service.runs().is_some();
    if has_successor || is_of_run {
        return Ok(());
    }

    let template = TaskTemplate::new(tx, service, tx.task(&task.id), now);
    let instance = Instance::of(service, task);
    let successor = template.task(TaskId::random(random), &instance, started_state(service), now);
    tx.create(successor)
}
