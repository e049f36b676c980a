//! `swarmctl stop` and `kill`.

use std::time::Duration;

use clap::Args;
use protocol::{
    container_option::HookPhase,
    finding::{Finding, FindingCode},
    swarm::{StopManner, exec_start::Operation},
    wire::{Service, ServiceSpec, Task},
};
use rollout::plan::stop_obstacle;
use swarm_client::{
    Client, Error,
    object::{service::name, task::service_name},
};

use super::{announce, checked_levels, chosen_services};
use crate::{
    connection::Connection,
    stack::{
        commands::{
            SelectedServices, ServiceKeys, containers,
            order::DependencyGraph,
            stop_manner::{StopTimeout, with_manner},
            target::DeployedProject,
        },
        files::ProjectFiles,
        objects,
        remove::await_stopped_within,
        transition::{Transition, spec_of, write},
    },
    text,
};

/// `swarmctl stop`.
#[derive(Args)]
pub(crate) struct StopProject {
    #[command(flatten)]
    selected: SelectedServices,
    #[command(flatten)]
    timeout: StopTimeout,
}

/// `swarmctl kill`.
#[derive(Args)]
pub(crate) struct KillProject {
    #[command(flatten)]
    services: ServiceKeys,
    /// Signal to send; SIGKILL also stops the services, and after any other their restart policy applies
    #[arg(short, long, default_value = "SIGKILL")]
    signal: String,
    /// With -f, also include the services of other compose files
    #[arg(long)]
    remove_orphans: bool,
}

pub(crate) async fn stop(
    flags: StopProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let files = files.followed_by(flags.selected.files);
    let mut project = DeployedProject::open(&files, connection).await?;
    let services = chosen_services(&mut project, &files, &flags.selected.services.keys).await?;

    check_can_stop(&mut project, &services).await?;
    stop_services(&mut project, &files, services, flags.timeout.manner()).await
}

pub(crate) async fn kill(
    flags: KillProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let keys = &flags.services.keys;
    let mut project = DeployedProject::open(&files, connection).await?;
    let services = if flags.remove_orphans {
        project.selected(keys)?
    } else {
        chosen_services(&mut project, &files, keys).await?
    };

    if !matches!(flags.signal.to_uppercase().as_str(), "SIGKILL" | "KILL" | "9") {
        return send_signal(&mut project.client, &services, &flags.signal).await;
    }

    check_can_stop(&mut project, &services).await?;
    let manner = StopManner { grace_seconds: Some(0), is_kill: true };
    stop_services(&mut project, &files, services, manner).await
}

async fn send_signal(client: &mut Client, services: &[Service], signal: &str) -> Result<(), Error> {
    let tasks = containers::started_tasks(client, services).await?;
    containers::check_nodes(client, &tasks).await?;
    if tasks.is_empty() {
        text::report_line("No container is running");
    }

    let mut errors = Vec::new();
    for task in &tasks {
        text::print_line(format!(
            "Sending {signal} to task {} of {}",
            task.id,
            service_name(task)
        ))?;
        errors.extend(
            containers::operate(client, task, Operation::Signal(signal.to_owned())).await.err(),
        );
    }
    Error::combined(errors)
}

/// Fails for a job that is halfway done, and for a service that an older manager would keep running.
async fn check_can_stop(project: &mut DeployedProject, services: &[Service]) -> Result<(), Error> {
    let tasks = objects::tasks(&mut project.client, services).await?;
    let stops_any_server = project.has_recent_managers().await?;

    for service in services {
        let spec = spec_of(service);
        let is_checked = !spec.is_stopped() && (spec.is_job() || !stops_any_server);
        if is_checked && let Some(obstacle) = stop_obstacle(service, &tasks) {
            return Err(Error::Failed(obstacle));
        }
    }

    let scheduled = services.iter().filter(|service| spec_of(service).has_schedule());
    text::findings::print(&Vec::from_iter(scheduled.map(kept_schedule)));
    Ok(())
}

/// Stops the servers among some services, each before its dependencies. Fails afterwards if a `pre_stop` hook has failed.
pub(crate) async fn stop_services(
    project: &mut DeployedProject,
    files: &ProjectFiles,
    mut services: Vec<Service>,
    manner: StopManner,
) -> Result<(), Error> {
    services.retain(|service| !spec_of(service).is_job());
    let graph = DependencyGraph::read(project, files).await;
    let levels = checked_levels(project, &graph, &services).await?;

    let client = &mut project.client;
    let started = containers::started_tasks(client, &services).await?;
    with_manner(client.clone(), &services, manner, Box::pin(stop_levels(client, &levels, manner)))
        .await?;

    let mut stopped = objects::tasks(client, &services).await?;
    stopped.retain(|task| started.iter().any(|earlier| earlier.id == task.id));
    Error::combined(stopped.iter().filter_map(hook_failure).collect())
}

async fn stop_levels(
    client: &mut Client,
    levels: &[Vec<Service>],
    manner: StopManner,
) -> Result<(), Error> {
    let stop = |spec: &mut ServiceSpec| {
        spec.stop();
        Ok(())
    };

    for level in levels.iter().rev() {
        for service in level {
            let written = write(client, service, stop).await?;
            announce(service, written.map(|_| Transition::Stop))?;
        }
        await_stopped_within(client, level, Duration::from_secs(manner.grace_seconds().into()))
            .await?;
    }
    Ok(())
}

fn hook_failure(task: &Task) -> Option<Error> {
    let error = &task.status.as_ref()?.err;
    let is_of_hook = error.starts_with(HookPhase::PreStop.key());
    is_of_hook
        .then(|| Error::Failed(format!("{} has stopped, but its hook {error}", service_name(task))))
}

fn kept_schedule(job: &Service) -> Finding {
    let name = name(job);
    let message = format!("{name} keeps its schedule");
    let remedy = format!("pause it with `swarmctl service update {name} --schedule-paused true`");
    FindingCode::ScheduleKept.about(name, message).with_remedy(remedy)
}
