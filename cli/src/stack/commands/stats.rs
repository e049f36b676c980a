//! `stats`: the processor time and memory of the tasks of a project, or their sums.

use std::{collections::BTreeMap, time::Duration};

use clap::{Args, ValueEnum};
use compose::NAMESPACE_LABEL;
use protocol::{
    finding::FindingCode,
    swarm::{GetUsageRequest, TaskSummary, UsageSample},
    usage::TASKS_MAX,
};
use swarm_client::{Client, Error, object::service::name};
use tokio::time::sleep;

use super::{ServiceKeys, listings::ListFormat, target::DeployedProject};
use crate::{
    connection::Connection,
    stack::{
        files::ProjectFiles,
        objects::{self, spec_of},
    },
    text::{self, Page, human},
};

/// How often the table is printed.
const INTERVAL: Duration = Duration::from_secs(2);

/// The row of the services that are in no project or stack.
const NO_PROJECT: &str = "(none)";

/// `swarmctl stats`.
#[derive(Args)]
pub(crate) struct ShowUsage {
    #[command(flatten)]
    services: ServiceKeys,
    #[command(flatten)]
    format: ListFormat,
    /// Print the table once
    #[arg(long)]
    no_stream: bool,
    /// Show sums instead of tasks; outside a project, those of the whole cluster
    #[arg(long, value_enum)]
    by: Option<Grouping>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Grouping {
    Service,
    Project,
}

/// Whose tasks are measured.
enum Scope {
    Project(DeployedProject),
    Cluster(Client),
}

struct MeasuredTask {
    summary: TaskSummary,
    project: String,
    /// `None` until its node has measured it.
    usage: Option<UsageSample>,
}

/// The usage of the tasks of a service or a project.
#[derive(Default)]
struct UsageSum {
    tasks: u64,
    /// Of the tasks that are measured; `None` if none is.
    usage: Option<UsageSample>,
}

pub(super) async fn run(
    flags: ShowUsage,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let keys = &flags.services.keys;
    let is_for_cluster = flags.by.is_some() && keys.is_empty() && files.selected_name()?.is_none();
    let mut scope = if is_for_cluster {
        Scope::Cluster(connection.open().await?)
    } else {
        Scope::Project(DeployedProject::open(&files, connection).await?)
    };

    loop {
        let tasks = match &mut scope {
            Scope::Project(project) => measure_project(project, keys).await?,
            Scope::Cluster(client) => measure_cluster(client).await?,
        };
        print(&flags, tasks)?;

        // The empty line also shows whether the output still has a reader.
        if flags.no_stream || !text::print_part(&Page::of_lines([""]))? {
            return Ok(());
        }
        sleep(INTERVAL).await;
        if let Scope::Project(project) = &mut scope {
            project.refresh().await?;
        }
    }
}

async fn measure_project(
    project: &mut DeployedProject,
    keys: &[String],
) -> Result<Vec<MeasuredTask>, Error> {
    let mut tasks = Vec::new();
    for service_id in project.service_ids(keys)? {
        tasks.extend(
            measure(&mut project.client, Some(service_id), |_| project.name.clone()).await?,
        );
    }
    Ok(tasks)
}

async fn measure_cluster(client: &mut Client) -> Result<Vec<MeasuredTask>, Error> {
    let services = objects::services_of_all_stacks(client).await?;
    let projects: BTreeMap<_, _> = services
        .iter()
        .filter_map(|service| Some((name(service), spec_of(service).label(NAMESPACE_LABEL)?)))
        .collect();

    measure(client, None, |service| projects.get(service).copied().unwrap_or(NO_PROJECT).to_owned())
        .await
}

/// Returns the tasks of one service, or of all. `project_of` gets the name of a service.
async fn measure(
    client: &mut Client,
    service_id: Option<String>,
    project_of: impl Fn(&str) -> String,
) -> Result<Vec<MeasuredTask>, Error> {
    let request = GetUsageRequest {
        service_id: service_id.unwrap_or_default(),
        limit: TASKS_MAX,
        ..Default::default()
    };
    let mut answer = client.usage.get_usage(request).await?.into_inner();
    if answer.omitted > 0 {
        answer.warnings.push(format!(
            "only the {TASKS_MAX} busiest tasks are included: name a project with -p, or a service"
        ));
    }
    text::findings::print_all(&FindingCode::CheckIncomplete.for_each_of(&answer.warnings));

    let tasks = answer.tasks.into_iter().map(|row| {
        let summary = row.task.unwrap_or_default();
        MeasuredTask { project: project_of(&summary.service), summary, usage: row.usage }
    });
    Ok(tasks.collect())
}

fn print(flags: &ShowUsage, tasks: Vec<MeasuredTask>) -> Result<(), Error> {
    let Some(grouping) = flags.by else {
        let rows = tasks.into_iter().map(|task| {
            [task.summary.name, task.summary.node, cpu(task.usage), memory(task.usage)]
        });
        return flags.format.print(["Name", "Node", "CPUPerc", "MemUsage"], &Vec::from_iter(rows));
    };

    let rows = sums(tasks, grouping)
        .into_iter()
        .map(|(name, sum)| [name, sum.tasks.to_string(), cpu(sum.usage), memory(sum.usage)]);
    flags.format.print(["Name", "Tasks", "CPUPerc", "MemUsage"], &Vec::from_iter(rows))
}

fn sums(tasks: Vec<MeasuredTask>, grouping: Grouping) -> BTreeMap<String, UsageSum> {
    let mut sums = BTreeMap::<String, UsageSum>::new();

    for task in tasks {
        let name = match grouping {
            Grouping::Service => task.summary.service,
            Grouping::Project => task.project,
        };
        let sum = sums.entry(name).or_default();

        sum.tasks += 1;
        if let Some(sample) = task.usage {
            let total = sum.usage.get_or_insert_default();
            total.nano_cpus += sample.nano_cpus;
            total.memory_bytes += sample.memory_bytes;
        }
    }
    sums
}

fn cpu(usage: Option<UsageSample>) -> String {
    usage.map_or("-".into(), |sample| human::cpu_percent(sample.nano_cpus))
}

fn memory(usage: Option<UsageSample>) -> String {
    usage.map_or("-".into(), |sample| human::bytes(sample.memory_bytes as i64))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(amount: u64) -> UsageSample {
        UsageSample { nano_cpus: amount, memory_bytes: 10 * amount }
    }

    fn sums_by(grouping: Grouping) -> Vec<(String, u64, Option<UsageSample>)> {
        let tasks = [
            ("shop", "web", Some(1)),
            ("shop", "web", Some(2)),
            ("shop", "db", Some(4)),
            ("blog", "new", None),
        ];
        let tasks = tasks.map(|(project, service, amount)| MeasuredTask {
            summary: TaskSummary { service: service.into(), ..Default::default() },
            project: project.into(),
            usage: amount.map(sample),
        });

        sums(tasks.into(), grouping)
            .into_iter()
            .map(|(name, sum)| (name, sum.tasks, sum.usage))
            .collect()
    }

    #[test]
    fn usage_is_summed_by_service() {
        let expected = [
            ("db".into(), 1, Some(sample(4))),
            ("new".into(), 1, None),
            ("web".into(), 2, Some(sample(3))),
        ];

        assert_eq!(sums_by(Grouping::Service), expected);
    }

    #[test]
    fn usage_is_summed_by_project() {
        assert_eq!(
            sums_by(Grouping::Project),
            [("blog".into(), 1, None), ("shop".into(), 3, Some(sample(7)))]
        );
    }
}
