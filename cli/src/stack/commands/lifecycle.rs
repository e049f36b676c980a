//! `stop`, `start` and `restart`: updates of a project's services in the order of their dependencies.

use std::time::Duration;

use protocol::{
    finding::{Finding, FindingCode},
    wire::{Service, Task},
};
use rollout::{
    health::{has_ended, has_failed_update},
    plan::stop_obstacle,
};
use swarm_client::{
    Client, Error,
    convergence::{ServiceWaits, Stage},
    object::service::name,
};
use tokio::time::timeout;

use super::{order::DependencyGraph, target::DeployedProject};
use crate::{
    connection::Connection,
    permissions::GuardedKind,
    stack::{
        files::ProjectFiles,
        objects,
        remove::await_stopped,
        transition::{Transition, spec_of, write},
    },
    text,
};

/// How long the services of one level may take to run.
const START_TIMEOUT: Duration = Duration::from_secs(600);

/// Stops, starts or restarts the services with these keys, or all. Each level is complete before the next begins.
pub(super) async fn run(
    transition: Transition,
    files: ProjectFiles,
    keys: &[String],
    connection: &Connection,
) -> Result<(), Error> {
    let mut project = Box::pin(DeployedProject::open(&files, connection)).await?;
    let mut services = project.selected(keys)?;
    if keys.is_empty() {
        let of_other_profiles = files.services_of_other_profiles()?;
        services.retain(|service| !of_other_profiles.contains(name(service)));
    }
    let graph = Box::pin(DependencyGraph::read(&mut project, &files)).await;

    let client = &mut project.client;
    client.check_reads_values().await?;
    let tasks = objects::tasks(client, &services).await?;

    if !keys.is_empty() {
        services.iter().try_for_each(check_not_scheduled)?;
    }

    let findings = retain_affected(&mut services, &tasks, transition)?;
    text::findings::print(&findings);

    let ids = Vec::from_iter(services.iter().map(|service| service.id.clone()));
    GuardedKind::Service.check_all(client, &ids).await?;

    // The other services count for the order, because a dependency can be indirect.
    let mut levels = graph.levels(project.services);
    for level in &mut levels {
        level.retain(|service| ids.contains(&service.id));
    }
    if transition == Transition::Stop {
        levels.reverse();
    }
    for level in levels {
        let mut waits = ServiceWaits::default();
        for service in &level {
            let needs_rerun = has_ended(service, &tasks) || has_failed_update(service);
            let written = Box::pin(write(client, service, transition, needs_rerun)).await?;
            announce(service, written.map(|_| transition))?;

            let goal = if spec_of(service).is_job() { Stage::Converged } else { Stage::Running };
            waits.add(name(service), &service.id, written, goal);
        }

        match transition {
            Transition::Stop => await_stopped(client, &level).await?,
            Transition::Start | Transition::Restart => {
                Box::pin(await_running(client, waits)).await?
            }
        }
    }
    Ok(())
}

/// Drops the services that a transition leaves alone. Fails if one of the others cannot be stopped.
fn retain_affected(
    services: &mut Vec<Service>,
    tasks: &[Task],
    transition: Transition,
) -> Result<Vec<Finding>, Error> {
    let scheduled =
        Vec::from_iter(services.extract_if(.., |service| spec_of(service).has_schedule()));
    if transition != Transition::Stop {
        return Ok(Vec::new());
    }

    if let Some(obstacle) = services.iter().find_map(|service| stop_obstacle(service, tasks)) {
        return Err(Error::Failed(obstacle));
    }

    services.retain(|service| !spec_of(service).is_job());
    Ok(scheduled.iter().map(kept_schedule).collect())
}

/// Fails for a scheduled job that the user has named, because the command would do nothing with it.
fn check_not_scheduled(service: &Service) -> Result<(), Error> {
    if !spec_of(service).has_schedule() {
        return Ok(());
    }

    let name = name(service);
    Err(Error::Failed(format!(
        "nothing was changed, because {name} is a scheduled job: run it with `swarmctl service run \
         {name}`, or pause it with `swarmctl service update {name} --schedule-paused true`"
    )))
}

fn kept_schedule(job: &Service) -> Finding {
    let name = name(job);
    let message = format!("{name} keeps its schedule");
    let remedy = format!("pause it with `swarmctl service update {name} --schedule-paused true`");
    FindingCode::ScheduleKept.about(name, message).with_remedy(remedy)
}

/// Prints which transition a service has got, if any.
fn announce(service: &Service, written: Option<Transition>) -> Result<(), Error> {
    let verb = match written {
        None => "Keeping",
        Some(Transition::Stop) => "Stopping",
        Some(Transition::Start) => "Starting",
        Some(Transition::Restart) => "Restarting",
    };
    text::print_line(format!("{verb} service {}", name(service)))
}

async fn await_running(client: &mut Client, mut waits: ServiceWaits) -> Result<(), Error> {
    if let Ok(outcome) = timeout(START_TIMEOUT, waits.finish(client)).await {
        return outcome;
    }

    Err(Error::Failed(format!(
        "timed out after {} s waiting for a service, so the services that depend on it were not \
         started; last status of {}",
        START_TIMEOUT.as_secs(),
        waits.status().unwrap_or_default()
    )))
}
