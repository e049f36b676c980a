//! `swarmctl logs`.

use std::{collections::BTreeSet, time::Duration};

use clap::Args;
use futures_util::{StreamExt, stream::FuturesUnordered};
use swarm_client::{Client, Error};
use tokio::time::sleep;

use super::{ServiceKeys, target::DeployedProject};
use crate::{
    connection::Connection,
    logs::{self, LogFlags},
    stack::{files::ProjectFiles, objects},
};

/// How often `--follow` looks for services that were deployed meanwhile.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args)]
pub(crate) struct ProjectLogs {
    #[command(flatten)]
    services: ServiceKeys,
    /// Show only the replica with this number
    #[arg(long, value_name = "SLOT")]
    index: Option<u64>,
    #[command(flatten)]
    flags: LogFlags,
}

pub(super) async fn run(
    command: ProjectLogs,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let ProjectLogs { services: ServiceKeys { mut keys }, index, mut flags } = command;
    let mut project = DeployedProject::open(&files, connection).await?;

    // Compose reads `-n 20` as `--tail 20`. Here `-n` is short for --no-resolve, so 20 arrives as the key of a service.
    // The first unknown key that is a valid tail becomes the tail, and --no-resolve is undone.
    if connection.no_resolve
        && let Some(position) =
            keys.iter().position(|key| project.service(key).is_err() && flags.set_tail(key))
    {
        keys.remove(position);
        project.client.resolve = true;
    }

    let services = project.selected(&keys)?;
    if services.is_empty() {
        return Ok(());
    }
    let Some(slot) = index else { return print_services(project, &keys, &flags).await };

    let mut tasks = objects::tasks(&mut project.client, &services).await?;
    tasks.retain(|task| task.slot == slot);
    if tasks.is_empty() {
        return Err(Error::Failed(format!("no replica has the number {slot}: see `swarmctl ps`")));
    }
    logs::of_tasks(&mut project.client, tasks.into_iter().map(|task| task.id).collect(), &flags)
        .await
}

/// Prints the logs of the selected services until they have all ended, including services that appear meanwhile.
async fn print_services(
    mut project: DeployedProject,
    keys: &[String],
    flags: &LogFlags,
) -> Result<(), Error> {
    let print = async |mut client: Client, ids: Vec<String>| {
        logs::of_services(&mut client, &ids, flags).await
    };

    let mut shown = BTreeSet::new();
    let mut readers = FuturesUnordered::new();
    loop {
        let mut new_ids =
            project.check_deployed().and_then(|()| project.service_ids(keys)).unwrap_or_default();
        new_ids.retain(|id| shown.insert(id.clone()));
        if !new_ids.is_empty() {
            readers.push(print(project.client.clone(), new_ids));
        }

        let discovery = async {
            sleep(DISCOVERY_INTERVAL).await;
            // The readers report a cluster that cannot be reached.
            if project.refresh().await.is_err() {
                project.client.reopen().await.ok();
            }
        };
        tokio::select! {
            biased;
            ended = readers.next() => match ended {
                Some(outcome) => outcome?,
                None => return Ok(()),
            },
            () = discovery, if flags.follow => {}
        }
    }
}
