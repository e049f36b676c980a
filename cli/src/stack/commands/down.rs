//! `swarmctl down` and `rm`: remove services of a project, clients before their databases.

use std::collections::BTreeSet;

use clap::{Args, ValueEnum};
use compose::Dependencies;
use protocol::{container_option::HookPhase, wire::Service};
use rollout::{
    compare::named_image,
    health::{ReplicaCondition, replica_conditions},
};
use swarm_client::{Client, Error, object::service::name};

use super::{
    ServiceKeys,
    images::has_default_name,
    lifecycle::{chosen_services, stop::stop_services},
    order::DependencyGraph,
    scope::RemovalScope,
    stop_manner::StopTimeout,
    target::{DeployedProject, hook_owner},
    volumes::{ProjectVolumes, confirm_removal},
};
use crate::{
    connection::Connection,
    image::builder::Builder,
    permissions::GuardedKind,
    stack::{
        files::ProjectFiles,
        objects,
        project::left_by_removal,
        remove::{TaskWait, remove, remove_some},
        transition::spec_of,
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
    /// Also end the active runs and, with -f, remove the services of other compose files
    #[arg(long)]
    remove_orphans: bool,
    /// Also remove images from the Docker engine of this machine
    #[arg(long, value_enum)]
    rmi: Option<RemovedImages>,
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
}

/// Removes the services that are stopped or have ended. Their networks and volumes stay.
pub(super) async fn remove_stopped(
    flags: RemoveStopped,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let mut project = DeployedProject::open(&files, connection).await?;
    let tasks = project.tasks().await?;
    let has_ended = |service: &Service| {
        let replicas = replica_conditions(service, &tasks);
        let all_have_ended = !replicas.is_empty()
            && replicas.iter().all(|replica| matches!(replica, ReplicaCondition::Ended(_)));
        spec_of(service).is_stopped() || (all_have_ended && !spec_of(service).has_schedule())
    };

    let mut services = chosen_services(&mut project, &files, &flags.services.keys).await?;
    services.retain(|service| hook_owner(service).is_none() && (flags.stop || has_ended(service)));

    // A run belongs to the project only through its service.
    for job in objects::runs_of(&mut project.client, &services).await? {
        if let Some(active) = job.runs().filter(|runs| runs.results.is_empty()) {
            text::report_line(format!("Keeping the service of the active run {}", name(&job)));
            services.retain(|service| service.id != active.source_id);
        }
    }
    if services.is_empty() {
        text::report_line("No service is stopped");
        return Ok(());
    }

    let keys = Vec::from_iter(services.iter().map(|service| project.key_of(service).to_owned()));
    if !flags.force {
        confirm_removal(&format!("Remove {}?", keys.join(", ")), "add --force").await?;
    }
    run(DownProject { services: ServiceKeys { keys }, ..Default::default() }, files, connection)
        .await
}

/// Removes the stack of a project, or some of its services. With `-p`, the compose files are needed only for `--volumes`
/// and `--profile`.
pub(super) async fn run(
    flags: DownProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let files = files.followed_by(flags.files);
    let mut project = DeployedProject::open(&files, connection).await?;
    let mut findings = Vec::new();
    let stored = objects::stored_stack(&mut project.client, &project.name).await?;
    let record = stored.data.unwrap_or_default();

    let with_orphans = flags.remove_orphans || files.has_switch("COMPOSE_REMOVE_ORPHANS");
    let scope = RemovalScope { files: &files, keys: &flags.services.keys, with_orphans };
    let part = scope.selected_part(&project, &record, &mut findings)?;
    let removed = part.clone().unwrap_or_else(|| project.services.clone());

    let images =
        flags.rmi.map(|kind| image_names(kind, &files, &flags.services.keys)).transpose()?;
    let runs = if with_orphans {
        objects::runs_of(&mut project.client, &removed).await?
    } else {
        Vec::new()
    };

    let mut volumes = ProjectVolumes::default();
    if flags.volumes {
        let search = ProjectVolumes::find(
            &mut project,
            &files,
            part.as_deref(),
            &runs,
            &record,
            &mut findings,
        );
        volumes = search.await?;
    } else {
        findings.extend(left_by_removal(&mut project.client, &removed).await);
    }

    text::findings::print_all(&findings);
    volumes.announce();
    if !flags.yes {
        volumes.confirm().await?;
    }

    remove_in_turns(&mut project.client, vec![runs]).await?;

    // The task of a removed service vanishes, and so does the error of its hook.
    let has_hooks = |service| {
        spec_of(service)
            .container()
            .is_some_and(|container| container.has_hooks(HookPhase::PreStop))
    };
    if flags.timeout.is_set() || removed.iter().any(has_hooks) {
        let mut running = removed.clone();
        running.retain(|service| !spec_of(service).is_stopped());
        stop_services(&mut project, &files, running, flags.timeout.manner()).await?;
    }

    let graph = DependencyGraph::read(&mut project, &files).await;
    let mut levels = graph.levels(removed);
    levels.reverse();
    if part.is_some() {
        remove_in_turns(&mut project.client, levels).await?;
    } else {
        let names = |level: &Vec<Service>| level.iter().map(|one| name(one).to_owned()).collect();
        let wait = TaskWait::InTurns(levels.iter().map(names).collect());
        remove(&mut project.client, &[project.name], &wait).await?;
    }

    volumes.delete(&project.client).await?;
    images.as_ref().map_or(Ok(()), remove_local_images)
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

/// Removes groups of services, each after the tasks of the one before have stopped.
async fn remove_in_turns(client: &mut Client, groups: Vec<Vec<Service>>) -> Result<(), Error> {
    let ids = Vec::from_iter(groups.iter().flatten().map(|service| service.id.clone()));
    GuardedKind::Service.check_all(client, &ids).await?;

    for group in groups {
        remove_some(client, group).await?;
    }
    Ok(())
}
