//! Has the leader plan and execute `stop`, `kill`, `start`, `restart`, `rm` and `down`, and shows how far it has come.
//!
//! Under Docker or an older leader, this process runs the same planner and executor (`fallback.rs`).

mod cluster;
mod fallback;
mod progress;

use std::time::Duration;

use protocol::{
    id::Id,
    swarm::{
        CommandRequest, GetCommandRequest, GetStackResponse, ProjectCommand, command_request::Verb,
        project_command::State, projects_client::ProjectsClient,
    },
};
use rand::rngs::OsRng;
use swarm_client::{
    Client, Error,
    convergence::{POLL_TIMEOUT, within},
    pace::poll_pause,
};
use tokio::time::{Instant, sleep};
use tonic::{Code, transport::Channel};

pub(super) use self::{cluster::with_manner, progress::CommandProgress};
use super::objects;
use crate::remnants::EarlierTasks;
use crate::text;

const REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns a request with a new ID, which names no services yet.
pub(super) fn new_request(project: &str, verb: Verb) -> CommandRequest {
    CommandRequest {
        project: project.to_owned(),
        id: Id::random(&mut OsRng).to_string(),
        verb: Some(verb),
        ..Default::default()
    }
}

fn leader(client: &Client) -> ProjectsClient<Channel> {
    ProjectsClient::new(client.channel.clone())
}

/// Returns what a request would do now.
pub(super) async fn plan(
    client: &mut Client,
    request: &CommandRequest,
) -> Result<ProjectCommand, Error> {
    match leader(client).plan(request.clone()).await {
        Err(status) if status.code() == Code::Unimplemented => {
            fallback::plan(client, request).await
        }
        answer => Ok(answer?.into_inner()),
    }
}

/// Does what a request asks for. Returns the completed command, or all its errors.
pub(super) async fn run(
    client: &mut Client,
    request: &CommandRequest,
    progress: &CommandProgress,
) -> Result<ProjectCommand, Error> {
    let mut earlier_tasks = EarlierTasks::default();
    if matches!(request.verb, Some(Verb::Remove(_))) {
        let read = async |client: &mut Client| tasks_of_project(client, &request.project).await;
        earlier_tasks = client.until_answered(read).await?;
    }

    let submit = async |client: &mut Client| Ok(leader(client).submit(request.clone()).await?);
    let ended = match client.until_answered(submit).await {
        Ok(stored) => follow(client, stored.into_inner(), progress).await?,
        Err(error) if error.has_code(Code::Unimplemented) => {
            Box::pin(fallback::run(client, request, progress)).await?
        }
        Err(error) => return Err(error),
    };
    progress.show(&ended)?;

    Error::combined(ended.errors.iter().cloned().map(Error::Failed).collect())?;

    earlier_tasks.await_removal(client).await?;
    Ok(ended)
}

/// Shows the steps of a stored command until it has ended.
async fn follow(
    client: &mut Client,
    mut command: ProjectCommand,
    progress: &CommandProgress,
) -> Result<ProjectCommand, Error> {
    let request = GetCommandRequest { project: command.project.clone(), id: command.id.clone() };
    let poll = async |client: &mut Client| {
        let mut leader = leader(client);
        within(POLL_TIMEOUT, async { Ok(leader.get_command(request.clone()).await?) }).await
    };

    let began = Instant::now();
    let mut last_poll = began.elapsed();
    while command.state() == State::Running {
        progress.show(&command)?;
        sleep(poll_pause(began.elapsed(), last_poll)).await;

        let poll_began = Instant::now();
        let answer = client.until_answered(&poll).await.map_err(explain_end_of_wait)?;
        command = answer.into_inner();
        last_poll = poll_began.elapsed();
    }
    Ok(command)
}

fn explain_end_of_wait(error: Error) -> Error {
    if error.has_code(Code::NotFound) {
        return error;
    }
    Error::Failed(format!("no longer waiting, but the leader finishes the command: {error}"))
}

/// Returns what the leader has stored about a stack, once no `down` or `rm` is at work in it. Each of their stages has a
/// time limit.
pub(super) async fn await_removal(
    client: &mut Client,
    stack: &str,
) -> Result<GetStackResponse, Error> {
    let mut stored = objects::stored_stack(client, stack).await?;
    if stored.is_being_removed {
        text::report_line("Waiting for the removal in progress");
    }

    while stored.is_being_removed {
        sleep(REMOVAL_POLL_INTERVAL).await;
        stored = objects::stored_stack(client, stack).await?;
    }
    Ok(stored)
}

/// Reads the tasks of a project and of its runs.
async fn tasks_of_project(client: &mut Client, project: &str) -> Result<EarlierTasks, Error> {
    let mut services = objects::services(client, project).await?;
    services.extend(objects::runs_of(client, &services).await?);

    Ok(EarlierTasks::new(&objects::tasks(client, &services).await?))
}
