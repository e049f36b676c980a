//! `swarmctl ps`: the tasks of a project that should run, and why they do not.

use std::collections::BTreeMap;

use protocol::wire::{Task, TaskState};
use rollout::health::TaskCondition;
use swarm_client::{
    Error,
    object::task::{created, is_wanted, states},
};

use super::target::DeployedProject;
use crate::{
    connection::Connection,
    stack::{files::ProjectFiles, objects},
    task::ps::{self, PsOptions},
};

/// Lists the tasks of a project that should run, or with `with_ended` all.
pub(super) async fn run(
    files: ProjectFiles,
    keys: &[String],
    with_ended: bool,
    options: &PsOptions,
    connection: &Connection,
) -> Result<(), Error> {
    let mut project = Box::pin(DeployedProject::open(&files, connection)).await?;

    if !with_ended && options.is_plain_table() {
        let services = project.selected(keys)?;
        let tasks = objects::tasks(&mut project.client, &services).await?;
        return ps::print_tasks(&mut project.client, options, wanted_and_failed(&tasks)).await;
    }

    let service_ids = project.service_ids(keys)?;
    ps::print(&mut project.client, options, |filters| {
        filters.service_ids = service_ids;
        if !with_ended && filters.desired_states.is_empty() {
            filters.desired_states = states(|desired| desired <= TaskState::Complete);
        }
    })
    .await
}

/// Returns the tasks that should run. For a replica that does not run, it adds the last task that has ended, if that has
/// failed or has completed a job.
fn wanted_and_failed(tasks: &[Task]) -> Vec<Task> {
    let mut replicas = BTreeMap::<_, Vec<&Task>>::new();
    for task in tasks {
        // The tasks of global services have no slot.
        let node_id = Some(&task.node_id).filter(|_| !task.has_slot());
        replicas.entry((&task.service_id, task.slot, node_id)).or_default().push(task);
    }

    let mut listed = Vec::new();
    for of_replica in replicas.into_values() {
        let (ended, mut shown): (Vec<_>, Vec<_>) =
            of_replica.into_iter().partition(|task| TaskCondition::of(task).has_ended());
        shown.retain(|task| is_wanted(task));

        if !shown.iter().any(|task| TaskCondition::of(task).is_serving()) {
            // `created` sorts the newest task first.
            let last = ended.into_iter().min_by_key(|task| created(task));
            shown.extend(last.filter(|task| {
                is_wanted(task) || TaskCondition::of(task) == TaskCondition::Failed
            }));
        }
        listed.extend(shown.into_iter().cloned());
    }
    listed
}

#[cfg(test)]
mod tests {
    use protocol::wire::TaskStatus;

    use super::*;

    fn task(desired: TaskState, state: TaskState) -> Task {
        let status = Some(TaskStatus { state: state.into(), ..Default::default() });
        Task { slot: 1, desired_state: desired.into(), status, ..Default::default() }
    }

    #[test]
    fn failed_job_hides_the_success_of_an_earlier_release() {
        let created_at = Some(prost_types::Timestamp { seconds: 9, nanos: 0 });
        let meta = Some(protocol::wire::Meta { created_at, ..Default::default() });
        let failed = Task { meta, ..task(TaskState::Shutdown, TaskState::Failed) };
        let completed = task(TaskState::Complete, TaskState::Complete);

        assert_eq!(wanted_and_failed(&[completed, failed.clone()]), [failed]);
    }

    #[test]
    fn failure_is_listed_until_its_successor_runs() {
        let failed = task(TaskState::Shutdown, TaskState::Failed);
        let count = |state| wanted_and_failed(&[failed.clone(), task(state, state)]).len();

        assert_eq!([TaskState::Ready, TaskState::Running].map(count), [2, 1]);
    }
}
