//! `stack deploy`: its flags, and the steps from the files to a deployment.

use std::collections::BTreeMap;

use clap::{Args, builder::NonEmptyStringValueParser};
use compose::Stack;
use protocol::{
    finding::{Finding, FindingCode},
    swarm::{DeployStackRequest, GetStackRequest, GetStackResponse},
    wire::{Service, ServiceSpec, container_spec::PullOptions},
};
use rollout::compare::named_image;
use swarm_client::{self, Client, Error, spec_warnings};
use tonic::Code;

use super::{
    aftermath,
    deployment::Deployment,
    files::{ComposeFiles, file_findings},
    images::ImageResolution,
    objects,
    options::DeployOptions,
    project::{self},
    report::Report,
};
use crate::{connection::Connection, left_volumes, value};

/// `stack deploy`.
#[derive(Args)]
pub(crate) struct DeployStack {
    /// Stack name [default: `name` in the compose files]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(super) stack: Option<String>,
    #[command(flatten)]
    pub(super) files: ComposeFiles,
    #[command(flatten)]
    pub(super) options: DeployOptions,
}

/// Reads the compose files and deploys their stack.
pub(super) async fn deploy(command: DeployStack, connection: &Connection) -> Result<(), Error> {
    let stack = command.files.stack(command.stack)?;
    Box::pin(deploy_stack(stack, command.options, connection)).await
}

/// Deploys a stack, and prints what has come of it.
pub(super) async fn deploy_stack(
    stack: Stack,
    mut flags: DeployOptions,
    connection: &Connection,
) -> Result<(), Error> {
    let mut report =
        Report { changes: None, findings: file_findings(&stack), is_verbose: flags.verbose };

    let outcome = Box::pin(attempt(stack, &mut flags, connection, &mut report)).await;
    let printed = report.print(flags.manner, outcome.is_ok());
    outcome.and(printed)
}

/// Deploys a stack. For a Compose project, its images and mounted files are first brought into the cluster.
async fn attempt(
    mut stack: Stack,
    flags: &mut DeployOptions,
    connection: &Connection,
    report: &mut Report,
) -> Result<(), Error> {
    let findings = &mut report.findings;
    if flags.with_registry_auth == Some(true) {
        add_credentials(&mut stack, findings)?;
    }

    let client = &mut connection.open().await?;
    let stored = stored_stack(client, &stack.name).await?;
    client.check_reads_values().await?;
    let running = objects::services(client, &stack.name).await?;

    // `up` and `stack deploy` read the same files differently. If the running stack is from the other command and
    // `--change-reading` is missing, a dry run shows what would change, and the error is returned at the end.
    let reading_check =
        if flags.change_reading { Ok(()) } else { project::check_reading(&stack, &running) };
    if reading_check.is_err() {
        flags.manner.dry_run = true;
    }

    let is_compose = stack.project_folder.is_some();
    let mut pulled = project::PulledServices::default();
    if is_compose && flags.image_resolution() != ImageResolution::Never {
        pulled = project::PulledServices::load_if_any(client, &stack.name).await?;
        stack.pulled_always.extend(pulled.names.iter().cloned());
    }

    let preparation =
        project::prepare(client, &mut stack, &running, stored.places, flags, findings);
    let mut prepared = Box::pin(preparation).await?;

    let specs: Vec<_> = stack.services.iter().map(|service| &service.spec).collect();
    spec_warnings::check_route_options(client, &specs).await?;
    for warning in spec_warnings::of_stack(client, &specs).await {
        findings.push(FindingCode::Spec.general(warning));
    }
    findings.extend(find_left_volumes(&stack, &running));

    let began = stored.ticket.as_ref().map(|ticket| ticket.unix_nanos);
    let request = DeployStackRequest {
        ticket: stored.ticket,
        places: prepared.places.take(),
        facts: Some(prepared.facts.clone()),
        ..Default::default()
    };
    let outcome = Box::pin(Deployment::new(&stack, flags, request, report).run(client)).await;
    if flags.manner.dry_run || report.changes.is_none() {
        return outcome.and(reading_check);
    }

    let ended = aftermath::EndedDeployment {
        stack: &stack,
        before: &running,
        began,
        has_succeeded: outcome.is_ok(),
        has_waited: flags.manner.wait_unless_detached().is_some(),
    };
    Box::pin(ended.examine(client, &mut prepared, &mut report.findings)).await;
    outcome?;

    let names = specs.iter().map(|spec| spec.name().to_owned()).collect();
    prepared.last_folders.save(&stack.name);
    pulled.forget(&names)?;

    let mut routes = specs.iter().flat_map(|spec| &spec.http);
    if is_compose && routes.any(|route| route.secret().is_some()) {
        Box::pin(project::check_served(client, &names)).await?;
    }
    Ok(())
}

/// Names the volumes that the files take from their services. A new service counts as renamed if a service with
/// its image has left the files.
fn find_left_volumes(stack: &Stack, running: &[Service]) -> Vec<Finding> {
    let specs = running.iter().filter_map(|service| service.spec.as_ref());
    let deployed: BTreeMap<&str, &ServiceSpec> = specs.map(|spec| (spec.name(), spec)).collect();

    let mut orphans = deployed.clone();
    let active = stack.services.iter().map(|service| service.spec.name());
    for name in active.chain(stack.inactive_services.iter().map(String::as_str)) {
        orphans.remove(name);
    }

    let mut findings = Vec::new();
    for new in stack.services.iter().map(|service| &service.spec) {
        let renamed = || orphans.values().find(|old| named_image(old) == named_image(new));
        if let Some(old) = deployed.get(new.name()).or_else(renamed) {
            findings.extend(left_volumes::warnings(old, new));
        }
    }
    findings
}

/// Returns what the leader has stored about a stack, and a ticket, which identifies the deployment that begins now.
/// An older leader or Docker stores no stacks; the answer is then empty and has no ticket.
async fn stored_stack(client: &mut Client, name: &str) -> Result<GetStackResponse, Error> {
    let request = GetStackRequest { name: name.to_owned(), ..Default::default() };
    match client.stacks.get(request).await {
        Err(status) if status.code() == Code::Unimplemented => Ok(GetStackResponse::default()),
        answer => Ok(answer?.into_inner()),
    }
}

/// Adds the credentials of `docker login` to each service, so that nodes can pull private images.
fn add_credentials(stack: &mut Stack, findings: &mut Vec<Finding>) -> Result<(), Error> {
    let mut has_any = false;
    for container in stack.services.iter_mut().filter_map(|service| service.spec.container_mut()) {
        let registry_auth = match protocol::image::is_host(&container.image) {
            true => String::new(),
            false => value::registry_auth(&container.image)?,
        };
        has_any |= !registry_auth.is_empty();
        container.pull_options =
            (!registry_auth.is_empty()).then_some(PullOptions { registry_auth });
    }
    if !has_any {
        let message = "no credentials for any image: `docker login` has stored none";
        findings.push(FindingCode::IneffectiveFlag.general(message));
    }
    Ok(())
}
