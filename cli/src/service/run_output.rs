//! Shows the output of a run: exactly, through a session with its task, or else from the log and with a warning.

use std::{
    io::{self, IsTerminal},
    path::Path,
};

use protocol::{
    finding::{Finding, FindingCode},
    remedy,
    wire::{ContainerSpec, Task, TaskState},
};
use swarm_client::{Client, Error, object::task::state};

use crate::{
    logs,
    task::exec::{self, StreamFlags},
    text,
};

/// Whether the output of a task can be asked for. A task that expects a client waits for it while it is starting.
pub(super) fn is_available(task: &Task) -> bool {
    let first_state = if expects_client(task) { TaskState::Starting } else { TaskState::Running };
    state(task) >= first_state && !task.node_id.is_empty()
}

fn expects_client(task: &Task) -> bool {
    task.container().and_then(ContainerSpec::run_streams).is_some()
}

/// How well the output of a run was shown.
pub(super) enum ShownOutput {
    /// Exactly, or as a log without a sign of damage.
    Delivered,
    /// It may be damaged for this reason, so the run must not look like a success.
    Unreliable(String),
}

/// Shows the output of the single task of a one-off job.
pub(super) async fn show_command(
    client: &mut Client,
    task: &Task,
    flags: StreamFlags,
) -> Result<ShownOutput, Error> {
    let node = client.until_answered(async |client| client.node(&task.node_id).await).await?;
    let Err(reason) = node.program().check_extensions() else {
        return attach(client, task, flags).await;
    };

    let cause = format!("the node of the task cannot connect it to swarmctl, because {reason}");
    if flags.interactive || flags.tty {
        return Err(Error::Failed(format!("the command runs without input or terminal: {cause}")));
    }

    text::findings::print(&[inexact_output(&cause)]);
    let shown = show_logs(client, &[task]).await;
    if Path::new("/dev/stdout").is_file() {
        return Ok(ShownOutput::Unreliable("the file has only a copy of the log".to_owned()));
    }
    Ok(shown)
}

/// Shows the exact output of a task that waits for this client.
async fn attach(
    client: &mut Client,
    task: &Task,
    flags: StreamFlags,
) -> Result<ShownOutput, Error> {
    // Usually the start has failed, which the status of the task explains.
    if state(task) > TaskState::Running {
        return Ok(ShownOutput::Unreliable("the task ended before swarmctl connected".to_owned()));
    }

    let attach =
        async |client: &mut Client| exec::attach(client.channel.clone(), &task.id, flags).await;
    match client.until_answered(attach).await {
        Ok(()) => Ok(ShownOutput::Delivered),
        Err(error) => Err(Error::Failed(format!(
            "the output is incomplete: {error}; the run may go on, with its output in {}",
            remedy::service_logs(&task.service_id)
        ))),
    }
}

/// Says why the output is not exact.
pub(super) fn inexact_output(cause: &str) -> Finding {
    let message = "the output comes from the log, which can lose lines and change bytes";
    FindingCode::OutputIncomplete.general(format!("{message}: {cause}"))
}

/// Follows the logs of tasks until they have ended.
pub(super) async fn show_logs(client: &mut Client, tasks: &[&Task]) -> ShownOutput {
    let ids = tasks.iter().map(|task| task.id.clone()).collect();
    let defect = match logs::follow_tasks(client, ids).await {
        Ok(summary) => summary.defect(io::stdout().is_terminal()).map(str::to_owned),
        Err(error) => Some(error.to_string()),
    };
    defect.map_or(ShownOutput::Delivered, ShownOutput::Unreliable)
}
