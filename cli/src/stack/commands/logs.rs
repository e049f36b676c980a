//! `swarmctl logs`.

use std::{collections::BTreeSet, time::Duration};

use clap::Args;
use compose::project_service_name;
use futures_util::{StreamExt, stream::FuturesUnordered};
use protocol::{
    swarm::KeptLogSelector,
    wire::{LogSelector, Service},
};
use swarm_client::{Client, Error, object::service::name};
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

/// Prints the logs of the selected services, or with `--index` only those of one replica of each service.
pub(super) async fn run(
    command: ProjectLogs,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let ProjectLogs { services: ServiceKeys { mut keys }, index, mut flags } = command;
    let mut project = DeployedProject::open(&files, connection).await?;

    if connection.no_resolve {
        read_short_tail_flag(&mut project, &mut keys, &mut flags);
    }

    // Only the nodes know which services the project has had.
    if flags.has_time()
        && let Some(absence) = absence_of_all(&project, &keys)
    {
        let selector = LogSelector {
            kept: Some(kept_logs(&project.name, &keys, &[], index)),
            ..Default::default()
        };
        let are_defined = !project.defined_keys.is_empty()
            && keys.iter().all(|key| project.defined_keys.contains(key));
        return logs::of_selection_or(
            (!are_defined).then_some(absence),
            &mut project.client,
            selector,
            &flags,
        )
        .await;
    }

    let services = project.selected(&keys)?;
    let kept = flags.has_time().then(|| kept_logs(&project.name, &keys, &services, index));
    if services.is_empty() && kept.is_none() {
        return Ok(());
    }
    let Some(slot) = index else { return print_services(project, &keys, kept, &flags).await };

    let mut tasks = objects::tasks(&mut project.client, &services).await?;
    tasks.retain(|task| task.slot == slot);
    let absence = tasks
        .is_empty()
        .then(|| Error::Failed(format!("no replica has the number {slot}: see `swarmctl ps`")));
    let absence = match absence {
        Some(error) if kept.is_none() => return Err(error),
        absence => absence,
    };

    let task_ids = tasks.into_iter().map(|task| task.id).collect();
    let selector = LogSelector { task_ids, kept, ..Default::default() };
    logs::of_selection_or(absence, &mut project.client, selector, &flags).await
}

/// Returns the error for a project that is not deployed, or that has none of these services.
fn absence_of_all(project: &DeployedProject, keys: &[String]) -> Option<Error> {
    if keys.iter().any(|key| project.service(key).is_ok()) {
        return None;
    }

    match keys.first() {
        Some(key) => project.service(key).err(),
        None => project.check_deployed().err(),
    }
}

/// Selects the output of the removed tasks of the services with these `keys`, of which some are `deployed`.
fn kept_logs(
    project: &str,
    keys: &[String],
    deployed: &[Service],
    slot: Option<u64>,
) -> KeptLogSelector {
    let mut service_names = Vec::new();
    if !keys.is_empty() {
        service_names.extend(keys.iter().map(|key| project_service_name(project, key)));
        service_names.extend(deployed.iter().map(|service| name(service).to_owned()));
    }

    KeptLogSelector { project: project.to_owned(), service_names, slot }
}

/// Reads `-n 20` as `--tail 20`, as Compose does.
///
/// In `swarmctl`, `-n` is short for `--no-resolve`, so 20 arrives as the key of a service. The first key that names no
/// service and is a valid tail moves from `keys` to `flags`, and `--no-resolve` is undone.
fn read_short_tail_flag(
    project: &mut DeployedProject,
    keys: &mut Vec<String>,
    flags: &mut LogFlags,
) {
    for (position, key) in keys.iter().enumerate() {
        if project.service(key).is_ok() {
            continue;
        }

        let is_tail = flags.set_tail(key);
        if is_tail {
            keys.remove(position);
            project.client.resolve = true;
            return;
        }
    }
}

/// Prints the logs of the services with these `keys`, or of all services if there are no keys.
///
/// A *reader* prints the logs of a fixed set of services. With `--follow`, the project is read again at every
/// `DISCOVERY_INTERVAL`, and services that are new get a further reader. Returns when all readers have ended, or with
/// the first error of one. The first reader also prints the `kept` logs.
async fn print_services(
    mut project: DeployedProject,
    keys: &[String],
    mut kept: Option<KeptLogSelector>,
    flags: &LogFlags,
) -> Result<(), Error> {
    let print = async |mut client: Client, selector: LogSelector| {
        logs::of_selection(&mut client, selector, flags).await
    };

    let mut ids_with_reader = BTreeSet::<String>::new();
    let mut readers = FuturesUnordered::new();
    loop {
        // A project or a service that has been removed meanwhile is no error: it only needs no new reader.
        let mut new_ids =
            project.check_deployed().and_then(|()| project.service_ids(keys)).unwrap_or_default();
        new_ids.retain(|id| !ids_with_reader.contains(id));
        ids_with_reader.extend(new_ids.iter().cloned());
        if !new_ids.is_empty() || kept.is_some() {
            let selector =
                LogSelector { service_ids: new_ids, kept: kept.take(), ..Default::default() };
            readers.push(print(project.client.clone(), selector));
        }

        let refresh_services = async {
            sleep(DISCOVERY_INTERVAL).await;
            // After an error, only reconnect for the next attempt. If the cluster stays unreachable, the readers report it.
            if project.refresh().await.is_err() {
                project.client.reopen().await.ok();
            }
        };
        tokio::select! {
            biased;
            ended = readers.next() => match ended {
                Some(outcome) => outcome?,
                // The last reader has ended.
                None => return Ok(()),
            },
            // The next pass starts a reader for the services that the refresh has found.
            () = refresh_services, if flags.follow => {}
        }
    }
}
