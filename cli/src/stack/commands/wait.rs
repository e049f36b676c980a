//! `swarmctl wait`: waits until the containers of some services have ended.

use std::{process, time::Duration};

use clap::Args;
use protocol::wire::{
    GetTaskRequest, Service, Task, TaskState, object::Object, task_status::RuntimeStatus,
};
use swarm_client::{
    Client, Error,
    convergence::{ServiceWaits, Stage},
    events::{self, ChangeReader, ReadChanges},
    object::{
        service::name,
        task::{created, service_name, state},
    },
};
use tokio::time::sleep;
use tonic::Code;

use super::{
    down::{self, DownProject},
    ps::current_tasks,
    target::DeployedProject,
};
use crate::{
    connection::Connection,
    stack::{
        files::ProjectFiles,
        objects::{self, spec_of},
    },
    text,
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args)]
#[command(
    after_help = "The exit code is 0 if all containers have succeeded, and otherwise that of a failed one."
)]
pub(crate) struct AwaitServices {
    /// Services, as the compose file names them
    #[arg(required = true, value_name = "SERVICE")]
    keys: Vec<String>,
    /// Remove the project afterwards
    #[arg(long)]
    down_project: bool,
}

/// Implements `wait`: waits until the containers of the named services have exited, and prints their exit codes.
/// `--down-project` then removes the project. If any container has failed, this process ends with the last such code
/// that was printed, instead of returning.
pub(super) async fn run(
    flags: AwaitServices,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let mut project = DeployedProject::open(&files, connection).await?;

    let mut awaited = Vec::new();
    for key in &flags.keys {
        let service = project.service(key)?.clone();
        awaited.extend(tasks_to_await(&mut project.client, service).await?);
    }

    let mut failure_code = None;
    for task in &awaited {
        let code = await_exit(&mut project.client, task).await?;
        text::print_line(format!(
            "Task {} of {} has exited with {code}",
            task.id,
            service_name(task)
        ))?;
        if code != 0 {
            failure_code = Some(code);
        }
    }

    if flags.down_project {
        Box::pin(down::run(DownProject::default(), files, connection)).await?;
    }
    if let Some(code) = failure_code {
        process::exit(code);
    }
    Ok(())
}

/// Returns the task of each replica, once those of the present spec have started. `up --detach` does not wait for that.
async fn tasks_to_await(client: &mut Client, service: Service) -> Result<Vec<Task>, Error> {
    let name = name(&service).to_owned();
    let goal = if spec_of(&service).is_job() { Stage::Converged } else { Stage::Started };

    let mut waits = ServiceWaits::default();
    waits.add(&name, &service.id, service.spec_version.map(|version| version.index), goal);
    let started = waits.finish(client).await;

    let mut tasks = objects::tasks(client, &[service]).await?;
    if let Err(error) = started {
        // A quick exit also fails that wait.
        let has_failed = |task: &Task| {
            state(task) == TaskState::Failed
                || task.restarts().is_some_and(|restarts| restarts.is_in_progress())
        };
        let newest = tasks.into_iter().min_by_key(created);
        return newest.filter(has_failed).map(|task| vec![task]).ok_or(error);
    }

    tasks = current_tasks(&tasks);
    if tasks.is_empty() {
        return Err(Error::Failed(format!("{name} has no container: start it with `swarmctl up`")));
    }
    Ok(tasks)
}

/// Polls a task until its container has exited, and returns the exit code. A container that is restarted keeps its
/// task, so a restart counts as an exit too: the result is then the code from before the restart.
async fn await_exit(client: &mut Client, awaited: &Task) -> Result<i32, Error> {
    let request = GetTaskRequest { task_id: awaited.id.clone() };
    let read = async |client: &mut Client| {
        Ok(client.control.get_task(request.clone()).await?.into_inner().task.unwrap_or_default())
    };
    let mut known_version = version_of(awaited);

    loop {
        let task = match client.until_answered(read).await {
            Err(error) if error.has_code(Code::NotFound) => {
                // The task has been deleted since the last poll, so its final state is read from the change history.
                deleted_task(client, &awaited.id, known_version).await?.ok_or(error)?
            }
            answer => answer?,
        };
        known_version = version_of(&task);

        if let Some(code) = code_before_restart(awaited, &task) {
            return Ok(code);
        }
        let has_ended = state(&task) > TaskState::Running;
        if has_ended {
            return exit_code(&task);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Compares two states of one task. Returns the last exit code of its container, if that has been restarted since
/// `earlier` or is being restarted now.
fn code_before_restart(earlier: &Task, present: &Task) -> Option<i32> {
    let restarts = present.restarts()?;
    let exit = restarts.last_exit.as_ref()?;

    let earlier_count = earlier.restarts().map_or(0, |before| before.count);
    let has_restarted = restarts.count > earlier_count;
    let has_ended = state(present) > TaskState::Running;
    let is_restarting = restarts.is_in_progress() && !has_ended;
    (has_restarted || is_restarting).then_some(exit.code)
}

fn version_of(task: &Task) -> u64 {
    task.meta.and_then(|meta| meta.version).unwrap_or_default().index
}

/// Finds the last state of a deleted task in the changes `after` a version. `down` deletes a task soon after it has ended.
/// Returns `None` if the manager no longer has that change, or if the task had not ended.
async fn deleted_task(client: &mut Client, id: &str, after: u64) -> Result<Option<Task>, Error> {
    let newest = events::newest(client).await?;
    let mut reader = ChangeReader::new(after, Some(newest));

    while let Some(changes) = reader.next(client).await? {
        let ReadChanges::Transaction(message) = changes else { continue };

        for event in message.events {
            if let Some(Object::Task(task)) = event.object.and_then(|object| object.object)
                && task.id == id
                && state(&task) > TaskState::Running
            {
                return Ok(Some(task));
            }
        }
    }
    Ok(None)
}

fn exit_code(task: &Task) -> Result<i32, Error> {
    let status = task.status.clone().unwrap_or_default();
    let has_ended_well = matches!(status.state(), TaskState::Complete | TaskState::Shutdown);

    match status.runtime_status {
        Some(RuntimeStatus::Container(container)) if has_ended_well || container.exit_code > 0 => {
            Ok(container.exit_code)
        }
        Some(_) | None => Err(Error::Failed(format!(
            "task {} has ended without an exit code: {}",
            task.id, status.err
        ))),
    }
}
