//! `swarmctl exec`, and what it has in common with `run`.

use std::{
    io::{self, IsTerminal},
    slice,
    time::Duration,
};

use clap::Args;
use protocol::{
    finding::FindingCode,
    remedy,
    swarm::stack_revision,
    wire::{Service, Task, TaskState},
};
use rollout::health::TaskCondition;
use swarm_client::{
    Error,
    object::task::{created, is_wanted, state},
    resolve::NodeNames,
};
use tokio::time::{Instant, sleep, timeout};

use super::target::DeployedProject;
use crate::{
    connection::Connection,
    stack::{
        containers::{check_nodes, started_tasks},
        files::ProjectFiles,
        objects::{self, spec_of},
    },
    task::{
        exec::{self, CommandSettings, ExecArguments, StreamFlags},
        lost::condition,
    },
    text,
};

/// How long a command waits for the container that a deployment in progress is about to start.
const FIRST_TASK_TIMEOUT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A task that has been starting for this long has a container, which waits for its health check.
const CONTAINER_START_TIME: Duration = Duration::from_secs(2);

/// `swarmctl exec`.
#[derive(Args)]
pub(crate) struct ExecInProject {
    #[command(flatten)]
    streams: ComposeStreams,
    #[command(flatten)]
    settings: CommandSettings,
    /// Number of the replica, such as 2 for web.2 [default: the lowest that is running]
    #[arg(long, value_name = "SLOT")]
    index: Option<u64>,
    /// Service, as the compose file names it, then the command and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "SERVICE COMMAND")]
    words: Vec<String>,
}

/// Compose connects standard input, and gives the command a terminal if it has one itself.
#[derive(Args, Clone, Copy)]
pub(super) struct ComposeStreams {
    /// Pass standard input to the command, which is the default
    #[arg(short, long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    interactive: Option<bool>,
    /// Allocate a terminal for the command; this is the default if swarmctl runs in a terminal
    #[arg(short, long)]
    tty: bool,
    /// Do not allocate a terminal for the command
    #[arg(short = 'T', long = "no-tty", alias = "no-TTY")]
    no_tty: bool,
}

impl ComposeStreams {
    pub(super) fn flags(self) -> StreamFlags {
        // A terminal would damage output that goes to a file, such as a dump.
        let has_terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
        if self.tty && !has_terminal {
            let message = "--tty has no effect, because the input or the output is no terminal";
            text::findings::print(&[FindingCode::IneffectiveFlag.general(message)]);
        }

        StreamFlags {
            interactive: self.interactive.unwrap_or(true),
            tty: has_terminal && !self.no_tty,
        }
    }
}

/// Splits the last words of a command line into the service and its command. `--` may stand between them.
pub(super) fn service_and_command(mut words: Vec<String>) -> (String, Vec<String>) {
    let service = words.remove(0);
    if words.first().is_some_and(|word| word == "--") {
        words.remove(0);
    }
    (service, words)
}

/// Runs a command in a task, and ends this process with its exit code.
pub(super) async fn exec(
    mut flags: ExecInProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let (key, command) = service_and_command(flags.words);
    if command.is_empty() {
        return Err(Error::usage("command missing: use SERVICE COMMAND"));
    }

    let mut project = DeployedProject::open(&files, connection).await?;
    let task = running_task(&mut project, &key, flags.index).await?;

    flags.settings.env = files.with_values(&flags.settings.env);
    if flags.settings != CommandSettings::default() {
        // A node that drops the settings would run the command as another user.
        check_nodes(&mut project.client, slice::from_ref(&task)).await?;
    }

    let streams = flags.streams.flags();
    let arguments =
        ExecArguments { streams, settings: flags.settings, task: task.id.clone(), command };
    exec::run(project.client.channel, &arguments).await
}

/// Returns a task of a service, or else that of one of its runs. A run has no `slot`.
pub(super) async fn running_task(
    project: &mut DeployedProject,
    key: &str,
    slot: Option<u64>,
) -> Result<Task, Error> {
    let service = [project.service(key)?.clone()];
    timeout(FIRST_TASK_TIMEOUT, await_first_task(project, &service[0])).await.unwrap_or(Ok(()))?;

    let mut tasks = started_tasks(&mut project.client, &service).await?;
    if tasks.is_empty() && slot.is_none() {
        let runs = objects::runs_of(&mut project.client, &service).await?;
        tasks = started_tasks(&mut project.client, &runs).await?;
    }

    let mut nodes = NodeNames::default();
    nodes.request(&mut project.client, tasks.iter().map(|task| task.node_id.as_str())).await;

    task_for_command(&tasks, slot, &nodes).cloned().ok_or_else(|| {
        let slot = slot.map(|slot| format!(" in slot {slot}")).unwrap_or_default();
        Error::Failed(format!(
            "service {key} has no running task{slot}: see {}, or use `swarmctl run`",
            remedy::all_tasks(key)
        ))
    })
}

/// Waits until a task with the present spec of `service` has started its container. `up --detach` returns before that,
/// so an `exec` right after it would find no container, or an outdated one.
///
/// Returns at once for a job, and for a service that is stopped or has no replicas. Also returns as soon as no rollout
/// is in progress. The caller sets the time limit.
async fn await_first_task(project: &mut DeployedProject, service: &Service) -> Result<(), Error> {
    let spec = spec_of(service);
    if spec.is_stopped() || spec.is_job() || spec.replicas() == Some(0) {
        return Ok(());
    }

    let mut starting_since = None;
    loop {
        let mut tasks = objects::tasks(&mut project.client, slice::from_ref(service)).await?;
        tasks.retain(|task| task.spec == spec.task && is_wanted(task));
        let has_started = match tasks.iter().map(state).max() {
            // A task stays STARTING until it is healthy, although its container runs much earlier. So assume that the
            // container runs once the task has been in this state for `CONTAINER_START_TIME`.
            Some(TaskState::Starting) => {
                starting_since.get_or_insert_with(Instant::now).elapsed() >= CONTAINER_START_TIME
            }
            Some(furthest) => furthest >= TaskState::Running,
            None => false,
        };
        if has_started {
            return Ok(());
        }

        // Without a rollout in progress, there is no new task to wait for.
        let stored = objects::stored_stack(&mut project.client, &project.name).await?;
        let revisions = stored.stack.unwrap_or_default().revisions;
        let newest_state = revisions.first().map(|newest| newest.state());
        if newest_state != Some(stack_revision::State::RollingOut) {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Selects among the started tasks, of one slot or of all, the one that is most likely to answer.
fn task_for_command<'t>(
    tasks: &'t [Task],
    slot: Option<u64>,
    nodes: &NodeNames,
) -> Option<&'t Task> {
    let candidates = tasks.iter().filter(|task| slot.is_none_or(|slot| slot == task.slot));

    candidates.min_by_key(|task| {
        let condition = condition(task, nodes);
        let may_answer = condition.is_alive() || condition == TaskCondition::Starting;
        (!may_answer, !is_wanted(task), !condition.is_serving(), task.slot, created(task))
    })
}

#[cfg(test)]
mod tests {
    use protocol::wire::{Node, node_status::State};

    use super::*;

    fn running(slot: u64, node: &str) -> Task {
        let mut task = Task { slot, node_id: node.into(), ..Default::default() };
        task.set_desired_state(TaskState::Running);
        task.status.get_or_insert_default().set_state(TaskState::Running);
        task
    }

    #[test]
    fn command_avoids_the_replica_on_a_dead_node() {
        let mut dead = Node { id: "dead".into(), ..Default::default() };
        dead.status.get_or_insert_default().set_state(State::Down);
        let mut nodes = NodeNames::default();
        nodes.add(dead);

        let tasks = [running(1, "dead"), running(2, "alive")];

        assert_eq!(task_for_command(&tasks, None, &nodes).unwrap().slot, 2);
    }
}
