//! Shows the output of a run: exactly, through a session with its task, or else from the log and with a warning.

use protocol::wire::{ContainerSpec, Node, Task, TaskState};
use swarm_client::{Client, Error, object::task::state};
use tonic::{Code, Status};

use crate::{
    logs,
    task::exec::{self, StreamFlags},
    text,
};

/// Fails if the leader would ignore `-i` and `-t`, and run the command with an empty input.
pub(super) async fn check_leader(client: &mut Client) -> Result<(), Error> {
    let is_leader = |node: &&Node| node.manager_status.as_ref().is_some_and(|status| status.leader);
    let nodes = client.all_nodes().await?;

    // A leader that has only just started has no description yet.
    let leader = nodes.iter().find(is_leader).filter(|leader| leader.description.is_some());
    match leader {
        Some(leader) if leader.can_attach_runs() => Ok(()),
        Some(_) => Err(Error::Failed(
            "-i and -t need a newer swarmd on the leader: upgrade it, or use `swarmctl task exec`"
                .to_owned(),
        )),
        None => Err(Status::unavailable("the version of the leader is not known yet").into()),
    }
}

/// Whether the output of a task can be asked for. A task that expects a client waits for it while it is starting.
pub(super) fn is_available(task: &Task) -> bool {
    let first_state = if expects_client(task) { TaskState::Starting } else { TaskState::Running };
    state(task) >= first_state && !task.node_id.is_empty()
}

fn expects_client(task: &Task) -> bool {
    task.container().and_then(ContainerSpec::run_streams).is_some()
}

/// How much of a run's output was shown.
pub(super) enum ShownOutput {
    /// All of it, or the log after a warning.
    Delivered,
    /// Nothing, because the task was past its start when this process came to attach. Usually the start has failed.
    Missed,
}

/// Shows the output of the single task of a one-off job.
pub(super) async fn show_command(
    client: &mut Client,
    task: &Task,
    flags: StreamFlags,
) -> Result<ShownOutput, Error> {
    let node = client.until_answered(async |client| client.node(&task.node_id).await).await?;

    let obstacle = if !expects_client(task) {
        "the leader needs a newer swarmd"
    } else if !node.can_attach_runs() {
        "the node of the task needs a newer swarmd"
    } else if state(task) > TaskState::Running {
        return Ok(ShownOutput::Missed);
    } else {
        let attach =
            async |client: &mut Client| exec::attach(client.channel.clone(), &task.id, flags).await;
        match client.until_answered(attach).await {
            Ok(()) => return Ok(ShownOutput::Delivered),
            Err(error) if error.has_code(Code::PermissionDenied) => {
                "your role may not enter the task"
            }
            Err(error) if error.has_code(Code::ResourceExhausted) => {
                "too many exec sessions are open"
            }
            // The task no longer waits for a client.
            Err(error) if error.has_code(Code::FailedPrecondition) => {
                return Ok(ShownOutput::Missed);
            }
            Err(error) => {
                return Err(Error::Failed(format!(
                    "the output is incomplete, and the run may go on: {error}"
                )));
            }
        }
    };

    if flags.interactive || flags.tty {
        return Err(Error::Failed(format!("the command gets no input or terminal: {obstacle}")));
    }
    warn_of_log(obstacle);
    show_logs(client, &[task]).await;
    Ok(ShownOutput::Delivered)
}

/// Says why the output is not exact.
pub(super) fn warn_of_log(cause: &str) {
    text::warn_line(format!(
        "the output comes from the log, which can lose lines and change bytes: {cause}"
    ));
}

/// Follows the logs of tasks until they have ended.
pub(super) async fn show_logs(client: &mut Client, tasks: &[&Task]) {
    let ids = tasks.iter().map(|task| task.id.clone()).collect();
    if let Err(error) = logs::follow_tasks(client, ids).await {
        text::warn_line(format!("output may be missing: {error}"));
    }
}
