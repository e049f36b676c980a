//! `logs`, `exec` and `run` with the short names and the flags of Compose.

use std::io::{self, IsTerminal};

use clap::Args;
use protocol::{
    exec::SETTINGS_FEATURE,
    features,
    wire::{ListNodesRequest, Task, TaskState},
};
use rollout::health::TaskCondition;
use swarm_client::{
    Client, Error,
    object::{
        service::name,
        task::{created, is_wanted, state},
    },
    resolve::NodeNames,
};

use super::{ServiceKeys, images, target::DeployedProject};
use crate::{
    connection::Connection,
    logs::{self, LogFlags},
    service::runs::{self, RunFlags},
    stack::{files::ProjectFiles, objects},
    task::{
        exec::{self, CommandSettings, ExecArguments, StreamFlags},
        lost::condition,
    },
    text, value,
};

/// `swarmctl logs`.
#[derive(Args)]
pub(crate) struct ProjectLogs {
    #[command(flatten)]
    services: ServiceKeys,
    #[command(flatten)]
    flags: LogFlags,
}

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

/// `swarmctl run`.
#[derive(Args)]
#[command(
    after_help = "The task has the deployed spec of the service: run `swarmctl up` after a change."
)]
pub(crate) struct RunInProject {
    #[command(flatten)]
    streams: ComposeStreams,
    /// Build the image of the service first, and run the new image instead of the deployed image
    #[arg(long)]
    build: bool,
    /// Print the ID of the job and return at once
    #[arg(short, long)]
    detach: bool,
    /// Override the entrypoint, which gets the command as its arguments [default: the container's entrypoint]
    #[arg(long)]
    entrypoint: Option<String>,
    /// Set an environment variable (NAME=VALUE)
    #[arg(short, long, value_parser = value::assignment)]
    env: Vec<String>,
    /// Has no effect: the cluster removes finished runs by itself
    #[arg(long)]
    rm: bool,
    /// Has no effect: `run` never starts other services
    #[arg(long)]
    no_deps: bool,
    /// Service, as the compose file names it, then the command and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "SERVICE COMMAND")]
    words: Vec<String>,
}

/// Compose connects standard input, and gives the command a terminal if it has one itself.
#[derive(Args, Clone, Copy)]
struct ComposeStreams {
    /// Pass standard input to the command, which is the default
    #[arg(short, long)]
    interactive: bool,
    /// Allocate a terminal for the command; this is the default if swarmctl runs in a terminal
    #[arg(short, long)]
    tty: bool,
    /// Do not allocate a terminal for the command
    #[arg(short = 'T', long = "no-tty", alias = "no-TTY")]
    no_tty: bool,
}

impl ComposeStreams {
    fn flags(self) -> StreamFlags {
        // A terminal would damage output that goes to a file, such as a dump.
        let has_terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
        StreamFlags { interactive: true, tty: has_terminal && !self.no_tty }
    }
}

/// Splits the last words of a command line into the service and its command. `--` may stand between them.
fn service_and_command(mut words: Vec<String>) -> (String, Vec<String>) {
    let service = words.remove(0);
    if words.first().is_some_and(|word| word == "--") {
        words.remove(0);
    }
    (service, words)
}

pub(super) async fn logs(
    flags: ProjectLogs,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let mut project = Box::pin(DeployedProject::open(&files, connection)).await?;
    let ids = project.service_ids(&flags.services.keys)?;
    Box::pin(logs::of_services(&mut project.client, &ids, &flags.flags)).await
}

/// Runs a command in a task, and ends this process with its exit code.
pub(super) async fn exec(
    flags: ExecInProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let (key, command) = service_and_command(flags.words);
    if command.is_empty() {
        return Err(Error::usage("command missing: use SERVICE COMMAND"));
    }

    let mut project = Box::pin(DeployedProject::open(&files, connection)).await?;
    let service = project.service(&key)?.clone();
    let tasks = objects::tasks(&mut project.client, &[service]).await?;

    let mut nodes = NodeNames::default();
    nodes.request(&mut project.client, tasks.iter().map(|task| task.node_id.as_str())).await;

    let Some(task) = task_for_command(&tasks, flags.index, &nodes) else {
        let slot = flags.index.map(|slot| format!(" in slot {slot}")).unwrap_or_default();
        return Err(Error::Failed(format!(
            "service {key} has no running task{slot}: see `swarmctl ps --all {key}`, or use \
             `swarmctl run`"
        )));
    };

    if flags.settings != CommandSettings::default() {
        check_applies_settings(&mut project.client, &task.node_id).await?;
    }

    let streams = flags.streams.flags();
    let arguments =
        ExecArguments { streams, settings: flags.settings, task: task.id.clone(), command };
    Box::pin(exec::run(project.client.channel, &arguments)).await
}

/// Selects among the started tasks, of one slot or of all, the one that is most likely to answer.
fn task_for_command<'t>(
    tasks: &'t [Task],
    slot: Option<u64>,
    nodes: &NodeNames,
) -> Option<&'t Task> {
    let candidates = tasks.iter().filter(|task| {
        let has_started = matches!(state(task), TaskState::Starting | TaskState::Running);
        has_started && slot.is_none_or(|slot| slot == task.slot)
    });

    candidates.min_by_key(|task| {
        let condition = condition(task, nodes);
        let may_answer = condition.is_alive() || condition == TaskCondition::Starting;
        (!may_answer, !is_wanted(task), !condition.is_serving(), task.slot, created(task))
    })
}

/// Fails if the node of a task or a manager would drop the settings of a command, and so run it as another user.
async fn check_applies_settings(client: &mut Client, node_id: &str) -> Result<(), Error> {
    let nodes = client.control.list_nodes(ListNodesRequest::default()).await?.into_inner().nodes;

    for node in nodes.iter().filter(|node| node.id == node_id || node.manager_status.is_some()) {
        let description = node.description.clone().unwrap_or_default();
        if !features::contains(description.features(), SETTINGS_FEATURE) {
            return Err(Error::Failed(format!(
                "--user, --workdir and --env need swarmd 0.4.0 on node {}: upgrade it",
                description.hostname
            )));
        }
    }
    Ok(())
}

/// Runs a command in a new task, and ends this process with its exit code.
pub(super) async fn run(
    flags: RunInProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let (key, mut command) = service_and_command(flags.words);
    let mut project = Box::pin(DeployedProject::open(&files, connection)).await?;
    let service = project.service(&key)?.clone();

    let mut image = None;
    if flags.build {
        image = Some(
            Box::pin(images::build_for_run(&mut project.client, &files, name(&service))).await?,
        );
    } else if let Some(spec) = &service.spec {
        let finding = Box::pin(images::newer_image(&mut project.client, spec)).await;
        text::findings::print(finding.as_slice());
    }

    // Without a command, the leader runs only scheduled jobs.
    let unscheduled = service.spec.as_ref().filter(|spec| !spec.has_schedule());
    if command.is_empty()
        && flags.entrypoint.is_none()
        && let Some(container) = unscheduled.and_then(|spec| spec.container())
    {
        command.clone_from(&container.args);
    }

    // Only a run with a command can be connected to this process.
    let is_attached = !flags.detach && !command.is_empty();
    let streams = if is_attached { flags.streams.flags() } else { StreamFlags::default() };
    let run = RunFlags {
        service: service.id.clone(),
        detach: flags.detach,
        streams,
        entrypoint: flags.entrypoint,
        env: flags.env,
        image,
        command,
        options: None,
        removes_job: false,
    };
    Box::pin(runs::run(&mut project.client, &run)).await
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
