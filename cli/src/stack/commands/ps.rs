//! `swarmctl ps`: the tasks of a project that should run, and why they do not.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::PathBuf,
};

use clap::{Args, ValueEnum};
use protocol::{
    finding::FindingCode,
    wire::{Service, Task},
};
use rollout::health::TaskCondition;
use serde_json::Value;
use swarm_client::{
    Client, Error,
    object::task::{created, is_wanted},
};

use super::{
    ServiceKeys,
    container_rows::{self, IdLength},
    target::DeployedProject,
};
use crate::{
    connection::Connection,
    output::{Format, Template},
    stack::{files::ProjectFiles, objects},
    task::{
        container_state::ContainerState,
        ps::{self, PsOptions},
    },
    text::{self, Page},
};

/// `swarmctl ps`.
#[derive(Args)]
pub(crate) struct ListTasks {
    #[command(flatten)]
    selected: ServiceKeys,
    /// Include the tasks that were replaced or have ended, and those of runs
    #[arg(short, long)]
    all: bool,
    /// Include the services that are not in the compose files
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    orphans: Option<bool>,
    /// Print only the names of the services
    #[arg(long)]
    services: bool,
    /// List only the replicas with this status, as does --filter status=STATUS
    #[arg(long, value_enum)]
    status: Vec<ContainerState>,
    #[command(flatten)]
    options: PsOptions,
}

/// Lists the tasks of a project that should run, or those that the flags select. With `--services`, prints the keys of
/// the services of these tasks instead.
pub(super) async fn run(
    mut flags: ListTasks,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    // `--filter status=exited` is another way to write `--status exited`.
    for value in flags.options.take_filters("status") {
        let unknown = |_| Error::usage("the status is one of created, running, restarting, exited");
        flags.status.push(ContainerState::from_str(&value, false).map_err(unknown)?);
    }

    let mut project = DeployedProject::open(&files, connection).await?;
    let mut services = project.selected(&flags.selected.keys)?;
    // An orphan is a deployed service that the compose files no longer define.
    let hides_orphans = flags.orphans == Some(false);
    if hides_orphans {
        services.retain(|service| project.defined_keys.contains(project.key_of(service)));
    }
    let lists_tasks = !flags.services;
    if flags.all && lists_tasks {
        // Each `swarmctl run` has a job of its own, whose tasks `--all` lists too.
        services.extend(objects::runs_of(&mut project.client, &services).await?);
    }

    let tasks = flags.tasks(&mut project.client, &services).await?;
    if lists_tasks {
        return print(&mut project, &flags.options, tasks).await;
    }

    let listed = BTreeSet::from_iter(tasks.iter().map(|task| &task.service_id));
    services.retain(|service| listed.contains(&service.id));
    text::print(&Page::of_lines(services.iter().map(|service| project.key_of(service))))
}

/// Prints a table of tasks for people, or their containers for a script.
async fn print(
    project: &mut DeployedProject,
    options: &PsOptions,
    tasks: Vec<Task>,
) -> Result<(), Error> {
    let listing = options.listing();
    let template = listing.template();
    if listing.quiet {
        let containers = containers(project, tasks, IdLength::Whole).await?;
        let ids = containers.iter().filter_map(|container| container["ID"].as_str());
        return text::print(&Page::of_lines(ids));
    }

    let length = if options.is_whole() { IdLength::Whole } else { IdLength::Short };
    if let Some(template) = template {
        return template.print(containers(project, tasks, length).await?);
    }
    if listing.output.format == Format::Table
        && let Some(template) = docker_format()
    {
        // The setting is also meant for `docker ps`, which has more fields.
        match template.print(containers(project, tasks.clone(), length).await?) {
            Err(Error::Usage(cause)) => {
                let message = format!("psFormat in Docker's config.json is ignored: {cause}");
                text::findings::print(&[FindingCode::IneffectiveFlag.general(message)]);
            }
            printed => return printed,
        }
    }
    ps::print_tasks(&mut project.client, options, tasks).await
}

async fn containers(
    project: &mut DeployedProject,
    tasks: Vec<Task>,
    length: IdLength,
) -> Result<Vec<Value>, Error> {
    let rows = ps::template_rows(&mut project.client, tasks).await?;
    Ok(container_rows::of(rows, &project.name, length))
}

/// Returns the template that the user has set for `docker ps`. Compose uses it too.
fn docker_format() -> Option<Template> {
    let in_home = || Some(env::home_dir()?.join(".docker"));
    let folder = env::var_os("DOCKER_CONFIG").map(PathBuf::from).or_else(in_home)?;
    let settings: Value =
        serde_json::from_slice(&fs::read(folder.join("config.json")).ok()?).ok()?;

    match Format::parse(settings["psFormat"].as_str()?).ok()? {
        Format::Template(template) => Some(template),
        Format::Table | Format::Json => None,
    }
}

impl ListTasks {
    async fn tasks(&self, client: &mut Client, services: &[Service]) -> Result<Vec<Task>, Error> {
        // Without an ID, the filter would match every task.
        if services.is_empty() {
            return Ok(Vec::new());
        }

        let mut filters = self.options.filters(client).await?;
        filters.service_ids = services.iter().map(|service| service.id.clone()).collect();
        let with_ended = self.all || !filters.desired_states.is_empty();
        let mut tasks = client.tasks(filters).await?;

        if !self.status.is_empty() {
            tasks = current_tasks(&tasks);
            tasks.retain(|task| self.status.contains(&ContainerState::of(task)));
        } else if !with_ended && self.options.is_plain_table() && !self.services {
            tasks = wanted_and_failed(&tasks);
        } else if !with_ended {
            tasks.retain(is_wanted);
        }
        Ok(tasks)
    }
}

/// Returns the task that stands for the container of each replica: one that should run, or else the newest.
pub(super) fn current_tasks(tasks: &[Task]) -> Vec<Task> {
    let current = |replica: Vec<&Task>| {
        replica.into_iter().min_by_key(|task| (!is_wanted(task), created(task))).cloned()
    };
    by_replica(tasks).filter_map(current).collect()
}

fn by_replica(tasks: &[Task]) -> impl Iterator<Item = Vec<&Task>> {
    let mut replicas = BTreeMap::<_, Vec<&Task>>::new();
    for task in tasks {
        // The tasks of global services have no slot.
        let node_id = (!task.has_slot()).then_some(&task.node_id);
        replicas.entry((&task.service_id, task.slot, node_id)).or_default().push(task);
    }

    replicas.into_values()
}

/// Returns the tasks that should run. For a replica that does not run, it adds the last task that has ended, if that has
/// failed or has completed a job.
fn wanted_and_failed(tasks: &[Task]) -> Vec<Task> {
    let mut listed = Vec::new();
    for of_replica in by_replica(tasks) {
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
    use protocol::wire::{TaskState, TaskStatus};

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
