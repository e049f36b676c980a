//! `swarmctl start` and `restart`.

use std::time::Duration;

use clap::Args;
use protocol::{
    remedy,
    swarm::{CommandRequest, StartVerb, command_request::Verb, start_verb::Companions},
    wire::Service,
};
use swarm_client::Error;

use super::{chosen_services, sent_content};
use crate::{
    connection::Connection,
    stack::{
        command_runner::{self, CommandProgress},
        commands::{SelectedServices, request, stop_timeout::StopTimeout, target::DeployedProject},
        files::ProjectFiles,
        objects::spec_of,
        project::check_links,
    },
    value,
};

/// How long the services of one stage may take to run.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(600);

/// `swarmctl start`.
#[derive(Args)]
pub(crate) struct StartProject {
    #[command(flatten)]
    selected: SelectedServices,
    /// Maximum time to wait for a service, in seconds or with a unit, 0 for no limit [default: 10m]
    #[arg(long, value_parser = value::seconds_or_span)]
    wait_timeout: Option<Duration>,
}

/// `swarmctl restart`.
#[derive(Args)]
pub(crate) struct RestartProject {
    #[command(flatten)]
    selected: SelectedServices,
    /// Do not restart the services that depend on the named ones with `restart: true`
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    timeout: StopTimeout,
}

pub(crate) async fn start(
    flags: StartProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let files = files.followed_by(flags.selected.files);
    let mut project = DeployedProject::open(&files, connection).await?;
    let services = startable_services(&mut project, &files, &flags.selected.services.keys).await?;

    let limit = flags.wait_timeout.unwrap_or(START_TIMEOUT);
    let mut verb = StartVerb {
        companions: Companions::Dependencies.into(),
        wait_seconds: limit.as_secs_f64().ceil() as u64,
        ..Default::default()
    };

    let mut request = request::for_services(&project, &files, &services, Verb::Start(verb.clone()));
    check_links(&mut project.client, &project.name, &project.services, &files, &request).await?;

    // New files would replace the tasks of a service that runs already.
    let mut started = planned_services(&mut project, &request).await?;
    started.retain(|service| spec_of(service).is_stopped());

    verb.sent_content = sent_content::send(&mut project, &files, &started).await?;
    request.verb = Some(Verb::Start(verb));
    command_runner::run(&mut project.client, &request, &CommandProgress::default()).await.map(drop)
}

pub(crate) async fn restart(
    flags: RestartProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let files = files.followed_by(flags.selected.files);
    let mut project = DeployedProject::open(&files, connection).await?;
    let services = startable_services(&mut project, &files, &flags.selected.services.keys).await?;

    let companions = if flags.no_deps { Companions::None } else { Companions::Followers };
    let mut verb = StartVerb {
        companions: companions.into(),
        is_restart: true,
        wait_seconds: START_TIMEOUT.as_secs(),
        ..Default::default()
    };
    let mut request = request::for_services(&project, &files, &services, Verb::Start(verb.clone()));
    request.manner = Some(flags.timeout.manner());
    check_links(&mut project.client, &project.name, &project.services, &files, &request).await?;

    let restarted = planned_services(&mut project, &request).await?;
    verb.sent_content = sent_content::send(&mut project, &files, &restarted).await?;
    request.verb = Some(Verb::Start(verb));
    command_runner::run(&mut project.client, &request, &CommandProgress::default()).await.map(drop)
}

/// Returns the services that a request starts. Only the plan knows which ones follow the named ones.
async fn planned_services(
    project: &mut DeployedProject,
    request: &CommandRequest,
) -> Result<Vec<Service>, Error> {
    let planned = command_runner::plan(&mut project.client, request).await?;
    Ok(planned.steps().filter_map(|step| project.named(&step.name)).cloned().collect())
}

/// Like `chosen_services`, but fails unless the named services are deployed.
async fn startable_services(
    project: &mut DeployedProject,
    files: &ProjectFiles,
    keys: &[String],
) -> Result<Vec<Service>, Error> {
    project.check_deployed()?;
    for key in keys {
        if spec_of(project.service(key)?).is_placeholder() {
            return Err(Error::Failed(format!(
                "only `run` has used {key} so far: deploy it with {}",
                remedy::up(key)
            )));
        }
    }

    chosen_services(project, files, keys).await
}
