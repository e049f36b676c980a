//! `swarmctl down` and `rm`: remove services of a project, clients before their databases.

use std::collections::BTreeSet;

use clap::{Args, ValueEnum};
use compose::{Dependencies, Stack};
use protocol::{
    finding::FindingCode,
    swarm::{
        CommandRequest, Project, RemoveVerb, VolumeCopy, command_request::Verb, remove_verb::Scope,
    },
    wire::Service,
};
use rollout::compare::named_image;
use swarm_client::{Client, Error, object::service::name};

use super::{
    ServiceKeys,
    images::has_default_name,
    lifecycle::chosen_services,
    request,
    scope::{RemovalScope, SelectedPart},
    stop_timeout::StopTimeout,
    target::DeployedProject,
};
use crate::{
    connection::Connection,
    image::builder::Builder,
    question::Question,
    stack::{
        command_runner::{self, CommandProgress},
        files::ProjectFiles,
        objects::{self, spec_of},
    },
    text,
};

/// `swarmctl down`.
#[derive(Args, Default)]
pub(crate) struct DownProject {
    #[command(flatten)]
    files: ProjectFiles,
    #[command(flatten)]
    services: ServiceKeys,
    /// Also delete the volumes that only these services use, on all nodes, after listing them and asking
    #[arg(short, long)]
    volumes: bool,
    /// Delete the volumes without asking
    #[arg(short, long, requires = "volumes")]
    yes: bool,
    /// Also stop the containers of `run`. With -f, also remove the services of other compose files. With -v, also delete the volumes of services that the files lack
    #[arg(long)]
    remove_orphans: bool,
    /// Also remove images from the Docker engine of this machine
    #[arg(long, value_enum)]
    rmi: Option<RemovedImages>,
    /// Go on although Compose would then lack the newest data of a folder that has moved
    #[arg(long, value_name = "CODE", value_parser = [FindingCode::MountElsewhere.name()])]
    #[arg(hide_possible_values = true)]
    accept: Vec<String>,
    #[command(flatten)]
    timeout: StopTimeout,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum RemovedImages {
    /// Those of the services without the key `image`
    Local,
    /// Those of all services
    All,
}

/// `swarmctl rm`.
#[derive(Args)]
pub(crate) struct RemoveStopped {
    #[command(flatten)]
    services: ServiceKeys,
    /// Do not ask
    #[arg(short, long)]
    force: bool,
    /// Also remove the services that are running
    #[arg(short, long)]
    stop: bool,
    /// Also delete their anonymous volumes, and those that their images declare
    #[arg(short, long)]
    volumes: bool,
}

/// Implements `rm`: removes the services that are stopped or have ended, and with `--stop` the running ones too. Asks
/// first, unless `--force` is given. If there is no such service, it only says so.
///
/// Their networks and named volumes stay. `--volumes` also deletes their anonymous volumes.
pub(super) async fn remove_stopped(
    flags: RemoveStopped,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let mut project = DeployedProject::open(&files, connection).await?;
    let candidates = chosen_services(&mut project, &files, &flags.services.keys).await?;

    // With `--stop`, a running service goes too, unless a one-off container from `swarmctl run` still belongs to it.
    let scope = if flags.stop { Scope::ServicesWithoutRuns } else { Scope::EndedServices };
    let verb = RemoveVerb { scope: scope.into(), ..Default::default() };
    let mut request =
        request::for_services(&project, &files, &candidates, Verb::Remove(verb.clone()));

    let progress = CommandProgress::default();
    let planned = command_runner::plan(&mut project.client, &request).await?;
    progress.show_findings(&planned.findings);

    // Only the leader decides which candidates count as stopped: its plan has a step for each of those.
    let mut services = project.services.clone();
    services.retain(|service| planned.steps().any(|step| step.id == service.id));
    if services.is_empty() {
        text::report_line("No service is stopped");
        return Ok(());
    }

    if !flags.force {
        // The job of a hook, such as `pre_start`, is removed with its service, so the question does not list it.
        let without_hooks =
            services.iter().filter(|service| spec_of(service).hook_owner().is_none());
        let keys = Vec::from_iter(without_hooks.map(|service| project.key_of(service)));
        confirm_removal(&format!("Remove {}?", keys.join(", ")), "add --force").await?;
    }

    // Narrow the request to these services, so that one that stops after the question is not removed unasked.
    request.services = services.iter().map(|service| name(service).to_owned()).collect();
    if flags.volumes {
        request.files = files_for_anonymous_volumes(&files, &services)?;
        add_volumes(&mut project.client, &mut request, verb, &progress, flags.force).await?;
    }
    command_runner::run(&mut project.client, &request, &progress).await.map(drop)
}

/// Returns the files as if the `removed` services had only their anonymous volumes, so that no other volume is deleted.
fn files_for_anonymous_volumes(
    files: &ProjectFiles,
    removed: &[Service],
) -> Result<Option<Project>, Error> {
    if files.outline()?.is_none() {
        return Ok(None);
    }

    let mut stack = stack_around(removed, files)?;
    for service in &mut stack.services {
        if removed.iter().all(|deployed| name(deployed) != service.spec.name()) {
            continue;
        }

        let owner = service.spec.name().to_owned();
        let Some(container) = service.spec.container_mut() else { continue };
        container.mounts.retain(|mount| mount.is_named_by_files(&stack.name, &owner));
    }
    Ok(Some(request::project_from_files(&stack)))
}

/// Implements `down`: has the leader remove a project, or the services that names, profiles or `-f` select. `--volumes`
/// also deletes their volumes, after a question. `--rmi` then removes their images from this machine.
pub(super) async fn run(
    flags: DownProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let files = files.followed_by(flags.files);
    let mut project = DeployedProject::open(&files, connection).await?;
    let mut findings = Vec::new();
    let stored = objects::stored_stack(&mut project.client, &project.name).await?;
    // The record tells which compose file has defined each deployed service.
    let record = stored.data.unwrap_or_default();

    let with_orphans = flags.remove_orphans || files.has_switch("COMPOSE_REMOVE_ORPHANS");
    let selection = RemovalScope { files: &files, keys: &flags.services.keys, with_orphans };
    let (scope, removed) = match selection.selected_part(&project, &record, &mut findings)? {
        SelectedPart::WholeProject => (Scope::WholeProject, project.services.clone()),
        SelectedPart::Services(services) => (Scope::NamedServices, services),
    };

    // Read the names now, so that a mistake in the files stops the command before it removes anything.
    let images =
        flags.rmi.map(|kind| image_names(kind, &files, &flags.services.keys)).transpose()?;

    let verb = RemoveVerb {
        scope: scope.into(),
        ends_runs: with_orphans,
        // The files may lack a service only because another branch is checked out.
        keeps_data_of_orphans: !with_orphans && flags.services.keys.is_empty(),
        accepted: flags.accept,
        is_from_node: project.client.is_local(),
        ..Default::default()
    };
    let mut request = request::for_services(&project, &files, &removed, Verb::Remove(verb.clone()));
    request.manner = Some(flags.timeout.manner());

    let progress = CommandProgress::default();
    progress.show_findings(&findings);

    if flags.volumes {
        // The leader learns from the compose files which volumes belong to the removed services.
        let is_partial_removal = scope == Scope::NamedServices;
        request.files =
            files_for_volumes(&files, is_partial_removal.then_some(removed.as_slice()))?;
        add_volumes(&mut project.client, &mut request, verb, &progress, flags.yes).await?;
    }

    let completed = command_runner::run(&mut project.client, &request, &progress).await?;
    // A step that removes an object of the cluster, such as a service or a network, has its ID. The other steps delete
    // volumes or the history of deployments.
    let has_found_objects = completed.steps().any(|step| !step.id.is_empty());
    if scope == Scope::WholeProject && !has_found_objects {
        text::report_line(format!("Nothing found in stack: {}", project.name));
    }

    if let Some(images) = &images {
        remove_local_images(images)?;
    }
    Ok(())
}

/// Returns the files that say which volumes belong to the project, or to a `part` of its services. Fails if they exist,
/// but cannot be read.
fn files_for_volumes(
    files: &ProjectFiles,
    part: Option<&[Service]>,
) -> Result<Option<Project>, Error> {
    if files.outline()?.is_none() {
        return Ok(None);
    }

    let stack = match part {
        Some(part) => stack_around(part, files)?,
        None => files.stack_without_warnings()?,
    };
    Ok(Some(request::project_from_files(&stack)))
}

/// Reads the files with all profiles, because a part can share volumes with the services of any. If another profile
/// cannot be read on this machine, the given ones will do, provided that they have the part.
fn stack_around(part: &[Service], files: &ProjectFiles) -> Result<Stack, Error> {
    files.with_all_profiles().stack_without_warnings().or_else(|error| {
        let stack = files.stack_without_warnings()?;
        let lacks_part = part.iter().any(|service| stack.inactive_services.contains(name(service)));
        if lacks_part { Err(error) } else { Ok(stack) }
    })
}

/// Lets the removal of a request also delete volumes, once the user has agreed to them.
async fn add_volumes(
    client: &mut Client,
    request: &mut CommandRequest,
    mut verb: RemoveVerb,
    progress: &CommandProgress,
    has_agreed: bool,
) -> Result<(), Error> {
    verb.deletes_volumes = true;
    request.verb = Some(Verb::Remove(verb.clone()));

    verb.confirmed_volumes = confirmed_volumes(client, request, progress, has_agreed).await?;
    request.verb = Some(Verb::Remove(verb));
    Ok(())
}

/// Lists the volumes that a request would delete, and returns them once the user has agreed.
async fn confirmed_volumes(
    client: &mut Client,
    request: &CommandRequest,
    progress: &CommandProgress,
    has_agreed: bool,
) -> Result<Vec<VolumeCopy>, Error> {
    let planned = command_runner::plan(client, request).await?;
    progress.show_findings(&planned.findings);

    let copies = Vec::from_iter(planned.deleted_volumes().cloned());
    for copy in &copies {
        text::report_line(format!("To be deleted: volume {} on {}", copy.name, copy.node_name));
    }

    if !has_agreed && !copies.is_empty() {
        let remedy = "add --yes to delete these volumes with their data";
        confirm_removal("Delete these volumes with their data?", remedy).await?;
    }
    Ok(copies)
}

/// Fails unless the user answers a question with yes. `remedy` is for a user without a terminal.
async fn confirm_removal(question: &str, remedy: &str) -> Result<(), Error> {
    Question { text: question, refusal: "nothing was removed", remedy }.ask().await
}

fn image_names(
    kind: RemovedImages,
    files: &ProjectFiles,
    keys: &[String],
) -> Result<BTreeSet<String>, Error> {
    let mut stack = files.stack_for(keys, |_| Ok(()))?;
    stack.select(keys, Dependencies::Excluded);

    let names = stack.services.iter().filter_map(|service| named_image(&service.spec));
    Ok(names
        .filter(|name| kind == RemovedImages::All || has_default_name(&stack, name))
        .cloned()
        .collect())
}

/// Nodes and managers delete their own unused images. As under Compose, an image that is in use is no error.
fn remove_local_images(names: &BTreeSet<String>) -> Result<(), Error> {
    let Ok(builder) = Builder::find() else { return Ok(()) };

    for name in names.iter().filter(|name| builder.image_id(name).is_ok()) {
        match builder.remove(name) {
            Ok(()) => text::print_line(format!("Removing image {name}"))?,
            Err(error) => text::report_line(format!("Keeping image {name}: {error}")),
        }
    }
    Ok(())
}
