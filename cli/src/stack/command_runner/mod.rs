//! Has the leader plan and execute `stop`, `kill`, `start`, `restart`, `rm` and `down`, and shows how far it has come.
//!
//! The leader stores a very large stop or removal in *parts*. This process repeats its request for each of them.

mod manner;
mod progress;

use std::time::Duration;

use protocol::random::os_random;
use protocol::{
    id::Id,
    swarm::{
        CommandRequest, GetCommandRequest, GetStackResponse, ProjectCommand,
        change_request::Change, command_request::Verb, project_command::State,
        projects_client::ProjectsClient,
    },
};
use swarm_client::{
    Client, Error,
    connect::ANSWER_BYTES_MAX,
    convergence::{POLL_TIMEOUT, within},
    object::node,
};
use tokio::time::{MissedTickBehavior, interval, sleep};
use tonic::{Code, transport::Channel};

pub(super) use self::{manner::with_manner, progress::CommandProgress};
use super::objects;
use crate::remnants::EarlierTasks;
use crate::text;

/// The least time from one question about a command to the next. The leader itself waits longer for the command's end.
const COMMAND_POLL_INTERVAL: Duration = Duration::from_millis(100);

const REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(200);

const REST_NOT_DONE: &str = "the further parts of the command were not begun: run it again";

/// Returns a request with a new ID, which names no services yet.
pub(super) fn new_request(project: &str, verb: Verb) -> CommandRequest {
    CommandRequest {
        project: project.to_owned(),
        id: Id::random(&mut os_random()).to_string(),
        verb: Some(verb),
        ..Default::default()
    }
}

fn leader(client: &Client) -> ProjectsClient<Channel> {
    ProjectsClient::new(client.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
}

fn as_change(request: &CommandRequest) -> Change {
    Change::Command(Box::new(request.clone()))
}

/// Returns what a request would do now.
pub(super) async fn plan(
    client: &mut Client,
    request: &CommandRequest,
) -> Result<ProjectCommand, Error> {
    let answer = Box::pin(client.plan_change(as_change(request))).await;
    match answer {
        Ok(answer) => Ok(answer.command.unwrap_or_default()),
        Err(status) => Err(explain_refusal(client, status.into()).await),
    }
}

/// Names the way out if Docker is the reason why the leader executes no commands.
async fn explain_refusal(client: &mut Client, error: Error) -> Error {
    if !error.has_code(Code::Unimplemented) {
        return error;
    }

    let nodes = client.all_nodes().await.unwrap_or_default();
    match nodes.iter().find(|node| node.is_docker_manager()) {
        Some(manager) => Error::Failed(node::refusal_beside_docker(node::name(manager))),
        None => error,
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

    let mut ended = run_part(client, request, progress).await?;
    while ended.is_partial {
        progress.begin_next_part();
        let repetition =
            CommandRequest { id: Id::random(&mut os_random()).to_string(), ..request.clone() };

        let next = run_part(client, &repetition, progress).await.map_err(|error| {
            Error::Failed(format!("earlier parts of the command are done; in this part: {error}"))
        })?;
        ended.is_partial = next.is_partial;
        ended.stages.extend(next.stages);
    }

    earlier_tasks.await_removal(client).await?;
    Ok(ended)
}

/// Submits a command such as `stop` to the leader, shows its progress, and returns it once it has ended. Fails with all
/// errors of its steps, if there are any.
///
/// For a large project, the leader executes only a part of the command. The result then has `is_partial` set, and the
/// caller must submit the request again for the next part.
async fn run_part(
    client: &mut Client,
    request: &CommandRequest,
    progress: &CommandProgress,
) -> Result<ProjectCommand, Error> {
    let submit =
        async |client: &mut Client| Ok(Box::pin(client.submit_change(as_change(request))).await?);
    let stored = match client.until_answered(submit).await {
        Ok(answer) => answer.command.unwrap_or_default(),
        Err(error) => return Err(explain_refusal(client, error).await),
    };

    // Remember the flag now. If a manager of release 0.6 becomes the leader meanwhile, it stores the command without
    // this field, which it does not know.
    let is_partial = stored.is_partial;
    if is_partial {
        text::report_line(
            "The project is large, so the command needs swarmctl until its last part",
        );
    }

    let ended = follow(client, stored, progress).await?;
    progress.show(&ended)?;

    let mut errors = Vec::from_iter(ended.errors.iter().cloned().map(Error::Failed));
    if is_partial && !errors.is_empty() {
        errors.push(Error::Failed(REST_NOT_DONE.to_owned()));
    }
    Error::combined(errors)?;
    Ok(ProjectCommand { is_partial, ..ended })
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

    let mut polls = interval(COMMAND_POLL_INTERVAL);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);

    while command.state() == State::Running {
        progress.show(&command)?;
        polls.tick().await;

        let answer = client.until_answered(&poll).await;
        command = answer.map_err(|error| explain_end_of_wait(error, &command))?.into_inner();
    }
    Ok(command)
}

fn explain_end_of_wait(error: Error, command: &ProjectCommand) -> Error {
    if command.is_partial {
        return Error::Failed(format!("no longer waiting: {error}; {REST_NOT_DONE}"));
    }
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
