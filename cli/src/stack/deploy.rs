//! `stack deploy`: its flags, and the steps from the files to a deployment.

use clap::{Args, builder::NonEmptyStringValueParser};
use compose::Stack;
use protocol::{
    finding::{Finding, FindingCode},
    swarm::{DeployStackRequest, GetStackResponse},
    wire::{Service, container_spec::PullOptions},
};
use swarm_client::{self, Client, Error, spec_warnings};

use super::{
    aftermath, command_runner,
    deployment::Deployment,
    files::{ComposeFiles, file_findings},
    images::ImageResolution,
    objects,
    options::DeployOptions,
    project::{self, PulledServices},
    report::Report,
};
use crate::{connection::Connection, remnants::EarlierTasks, text, value};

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
pub(super) async fn deploy(mut command: DeployStack, connection: &Connection) -> Result<(), Error> {
    command.options.is_named = command.stack.is_some();
    let stack = command.files.stack(command.stack)?;
    deploy_stack(stack, command.options, connection).await
}

/// Deploys a stack, and prints the report: the changes and the findings (warnings and notes). The report is printed also
/// if the deployment fails. Returns the error of the deployment, or else that of printing.
pub(super) async fn deploy_stack(
    stack: Stack,
    mut flags: DeployOptions,
    connection: &Connection,
) -> Result<(), Error> {
    let mut report =
        Report { changes: None, findings: file_findings(&stack), is_verbose: flags.verbose };

    let outcome = Box::pin(prepare_and_deploy(stack, &mut flags, connection, &mut report)).await;
    if outcome.is_ok() && flags.is_attached {
        // An attached `up` prints the output and the exit of each container next, so it needs no finding about them.
        report.findings.retain(|finding| finding.code != FindingCode::TaskFailed.name());
    }

    let has_failed_tasks = report.has_failed_tasks();
    let printed = report.print(flags.manner, outcome.is_ok());

    // The findings quote the logs of failed tasks. Without a closing line, the deployment would seem to have failed.
    if outcome.is_ok() && has_failed_tasks {
        text::report_line(closing_line_after_failed_tasks(&flags));
    }
    outcome.and(printed)
}

/// Returns the last line of a successful command that has reported failed tasks. What the line can promise depends on
/// how long the command has waited.
fn closing_line_after_failed_tasks(flags: &DeployOptions) -> &'static str {
    let has_waited_for_rollout = flags.manner.wait_unless_detached().is_some();

    if has_waited_for_rollout {
        "The deployment has succeeded despite these failures"
    } else if flags.awaits_first_starts {
        "The containers have started, but some have failed since: see `swarmctl ps --all`"
    } else {
        "The deployment goes on: `swarmctl ps` shows whether the tasks recover"
    }
}

/// Deploys a stack, and checks the result. For a Compose project, its images and mounted files are first brought into the
/// cluster. The result is not checked after a dry run, or if the deployment is refused before it has changed a service.
///
/// Prints no findings: they are collected in `report` with the changes, so that the caller has them after an error too.
async fn prepare_and_deploy(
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
    let stored = await_ready_leader(client, &stack.name).await?;
    let running = objects::services(client, &stack.name).await?;

    // `up` and `stack deploy` read the same files differently, so one may take over a stack of the other only with
    // `--change-reading`. Without that flag, this becomes a dry run that shows what would change, and then fails.
    let same_command_check =
        if flags.change_reading { Ok(()) } else { project::check_reading(&stack, &running) };
    if same_command_check.is_err() {
        flags.manner.dry_run = true;
    }

    // `pulled` lists the services for which `swarmctl pull` has fetched an image since their last deployment.
    let pulled = add_pulled_services(client, &mut stack, flags).await?;
    let preparation = project::prepare(client, &mut stack, &running, &stored, flags, findings);
    let mut prepared = preparation.await?;
    findings.extend(warnings_about_specs(client, &stack).await);
    let tasks_before = tasks_to_await(client, &stack, &running, flags).await?;

    // The leader issues a ticket for each deployment. Its time tells later which tasks are new.
    let began = stored.ticket.as_ref().map(|ticket| ticket.unix_nanos);
    let request = DeployStackRequest {
        ticket: stored.ticket,
        restrictions: stored.restrictions,
        facts: Some(prepared.facts.clone()),
        ..Default::default()
    };
    let deployment = Deployment::new(&stack, flags, request, &prepared, report);
    let outcome = deployment.run(client).await;
    let was_refused_before_writing = report.changes.is_none();
    if flags.manner.dry_run || was_refused_before_writing {
        return outcome.and(same_command_check);
    }

    let has_waited = flags.manner.wait_unless_detached().is_some();
    let ended = aftermath::EndedDeployment {
        stack: &stack,
        before: &running,
        began,
        has_succeeded: outcome.is_ok(),
        has_waited,
    };
    // Look for problems such as failed tasks before an error is returned, because they may explain that error.
    ended.examine(client, &mut prepared, &mut report.findings).await;
    outcome?;

    // The command ends only when the tasks that it has replaced are gone.
    tasks_before.await_removal_with(client, &mut report.findings).await?;
    if has_waited {
        prepared.sent_folders.confirm(client, &mut report.findings).await?;
    }

    conclude(client, &stack, pulled).await
}

/// Returns the stored stack, once no removal of it is in progress. Fails if the leader cannot serve this client.
async fn await_ready_leader(client: &mut Client, stack: &str) -> Result<GetStackResponse, Error> {
    let stored = command_runner::await_removal(client, stack).await?;

    objects::check_leader_release(&stored)?;
    client.check_reads_values().await?;
    Ok(stored)
}

/// Has a project look up the images that `pull` has fetched since its last deployment. Returns the record of `pull`.
async fn add_pulled_services(
    client: &mut Client,
    stack: &mut Stack,
    flags: &DeployOptions,
) -> Result<PulledServices, Error> {
    if stack.project_folder.is_none() || flags.image_resolution() == ImageResolution::Never {
        return Ok(PulledServices::default());
    }

    let pulled = PulledServices::load_if_any(client, &stack.name).await?;
    stack.pulled_always.extend(pulled.names.iter().cloned());
    Ok(pulled)
}

async fn warnings_about_specs(client: &mut Client, stack: &Stack) -> Vec<Finding> {
    let specs = Vec::from_iter(stack.services.iter().map(|service| &service.spec));
    let warnings = spec_warnings::of_stack(client, &specs).await;

    warnings.into_iter().map(|warning| FindingCode::Spec.general(warning)).collect()
}

/// Returns the present tasks of a project, if the command will wait for the removal of those that it replaces.
async fn tasks_to_await(
    client: &mut Client,
    stack: &Stack,
    running: &[Service],
    flags: &DeployOptions,
) -> Result<EarlierTasks, Error> {
    let waits = flags.manner.wait_unless_detached().is_some() || flags.awaits_first_starts;
    if stack.project_folder.is_none() || !waits {
        return Ok(EarlierTasks::default());
    }

    Ok(EarlierTasks::new(&objects::tasks(client, running).await?))
}

/// Takes the deployed services out of the record of `pull`, and checks the routes of a project that has its own certificates.
async fn conclude(client: &mut Client, stack: &Stack, pulled: PulledServices) -> Result<(), Error> {
    let names = stack.services.iter().map(|service| service.spec.name().to_owned()).collect();
    pulled.forget(&names)?;

    let mut routes = stack.services.iter().flat_map(|service| &service.spec.http);
    if stack.project_folder.is_some() && routes.any(|route| route.secret().is_some()) {
        project::check_served(client, &names).await?;
    }
    Ok(())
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
