//! `swarmctl ps`: the tasks of a project that should run, and why they do not.

use protocol::wire::{Task, TaskState};
use swarm_client::{
    Error,
    object::task::{created, is_wanted, state, states},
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

/// Returns the tasks that should run. One that does not run yet is followed by its predecessor, if that has failed.
fn wanted_and_failed(tasks: &[Task]) -> Vec<Task> {
    let mut listed = Vec::new();
    for task in tasks.iter().filter(|task| is_wanted(task)) {
        listed.push(task.clone());
        if state(task) < TaskState::Running {
            listed.extend(failed_predecessor(task, tasks).cloned());
        }
    }
    listed
}

fn failed_predecessor<'t>(task: &Task, tasks: &'t [Task]) -> Option<&'t Task> {
    let is_of_same_instance = |other: &&Task| {
        let is_same_place = task.slot != 0 || other.node_id == task.node_id;
        other.service_id == task.service_id && other.slot == task.slot && is_same_place
    };
    let earlier = tasks.iter().filter(is_of_same_instance).filter(|other| !is_wanted(other));

    // `created` sorts the newest task first.
    let newest = earlier.min_by_key(|other| created(other))?;
    matches!(state(newest), TaskState::Failed | TaskState::Rejected).then_some(newest)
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
    fn failure_is_listed_until_its_successor_runs() {
        let failed = task(TaskState::Shutdown, TaskState::Failed);
        let count = |state| wanted_and_failed(&[failed.clone(), task(state, state)]).len();

        assert_eq!([TaskState::Ready, TaskState::Running].map(count), [2, 1]);
    }
}
