//! Plans and executes a command in this process, for Docker and for managers before 0.6.0. The command then ends with
//! the process.

use projects::{
    DeployedProject, NamedObject, check_confirmed, deleted_volumes, execute, needs_volumes,
    protection::check_none_protected, steps,
};
use protocol::{
    swarm::{
        CommandRequest, CommandStep, FindProtectedVolumesRequest, ForgetStackRequest,
        GetStackRequest, IntendedCall, ProjectCommand, RemoveLocalVolumeRequest, StackService,
        command_request::Verb,
        command_step::{Action, RemovedKind},
        projects_client::ProjectsClient,
    },
    wire::{ListServicesRequest, list_secrets_request::Filters},
};
use swarm_client::{
    Client, Error,
    payload::{PayloadKind, versions},
};
use tonic::Code;

use super::{cluster::ClientCluster, progress::CommandProgress};
use crate::{
    permissions::{self, GuardedKind},
    stack::objects,
};

/// Plans a command, and checks that the operator may do every step.
pub(super) async fn plan(
    client: &mut Client,
    request: &CommandRequest,
) -> Result<ProjectCommand, Error> {
    let project = read_project(client, request).await?;
    let command = projects::plan(request, &project).map_err(Error::Failed)?;

    let is_change =
        |step: &CommandStep| matches!(step.action, Some(Action::Stop(_) | Action::Start(_)));
    if steps(&command).any(is_change) {
        client.check_reads_values().await?;
    }

    let mut calls = Vec::from_iter(steps(&command).filter_map(intended_call));
    if needs_volumes(request) && project.record.disposable_by.is_empty() {
        calls.push(volume_removal(""));
    }
    permissions::check(client, &calls).await?;

    check_unprotected(client, &command).await?;
    Ok(command)
}

/// Fails if the leader knows of any project that protects a volume which a command deletes.
async fn check_unprotected(client: &Client, command: &ProjectCommand) -> Result<(), Error> {
    let names = Vec::from_iter(deleted_volumes(command).map(|copy| copy.name.clone()));
    if names.is_empty() {
        return Ok(());
    }

    let mut leader = ProjectsClient::new(client.channel.clone());
    match leader.find_protected_volumes(FindProtectedVolumesRequest { names }).await {
        Err(status) if status.code() == Code::Unimplemented => Ok(()),
        answer => check_none_protected(&answer?.into_inner().projects).map_err(Error::Failed),
    }
}

/// Plans a command, and executes it to its end.
pub(super) async fn run(
    client: &mut Client,
    request: &CommandRequest,
    progress: &CommandProgress,
) -> Result<ProjectCommand, Error> {
    let mut command = plan(client, request).await?;
    check_confirmed(request, &command).map_err(Error::Failed)?;

    let cluster = ClientCluster::new(client, progress);
    execute(&mut command, &cluster).await.map_err(|lost| Error::Failed(lost.to_string()))?;
    Ok(command)
}

async fn read_project(
    client: &mut Client,
    request: &CommandRequest,
) -> Result<DeployedProject, Error> {
    let name = &request.project;
    let services = objects::services(client, name).await?;

    let mut project = DeployedProject {
        name: name.clone(),
        record: *objects::stored_stack(client, name).await?.data.unwrap_or_default(),
        tasks: objects::tasks(client, &services).await?,
        services,
        nodes: client.all_nodes().await?,
        ..Default::default()
    };
    project.record_dependencies(read_newest_revision(client, name).await);

    if let Some(Verb::Remove(_)) = request.verb {
        let listed = client.control.list_services(ListServicesRequest::default()).await?;
        let mut others = listed.into_inner().services;
        others.retain(|other| project.services.iter().all(|own| own.id != other.id));

        project.other_services = others;
        project.objects = read_objects(client, name).await?;
    }
    if needs_volumes(request) {
        project.volumes = client.local_volumes(None).await?;
        project.may_delete_any_volume = may_delete_any_volume(client).await?;
    }
    Ok(project)
}

/// Returns the services of the newest revision, if the leader has one.
async fn read_newest_revision(client: &mut Client, project: &str) -> Vec<StackService> {
    let request = GetStackRequest { name: project.to_owned(), with_specs: true, revision: 0 };
    let Ok(revision) = client.stacks.get(request).await else { return Vec::new() };

    revision.into_inner().services
}

/// Returns the secrets, configs and networks of a project, in this order.
async fn read_objects(client: &mut Client, project: &str) -> Result<Vec<NamedObject>, Error> {
    let payload_kinds =
        [(PayloadKind::Secret, RemovedKind::Secret), (PayloadKind::Config, RemovedKind::Config)];
    let mut found = Vec::new();

    for (payload_kind, kind) in payload_kinds {
        let filters = Filters { labels: objects::label(project), ..Default::default() };

        for payload in client.payloads(payload_kind, filters).await? {
            let name = versions::name(&payload).to_owned();
            found.push(NamedObject { kind, id: payload.id, name });
        }
    }

    for (name, network) in objects::networks(client, objects::label(project)).await? {
        found.push(NamedObject { kind: RemovedKind::Network, id: network.id, name });
    }
    Ok(found)
}

async fn may_delete_any_volume(client: &Client) -> Result<bool, Error> {
    match permissions::check(client, &[volume_removal("")]).await {
        Ok(()) => Ok(true),
        Err(error) if error.has_code(Code::PermissionDenied) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns a call that needs the same right as a step.
fn intended_call(step: &CommandStep) -> Option<IntendedCall> {
    let kind = match step.action.as_ref()? {
        Action::Stop(_) | Action::Start(_) => RemovedKind::Service,
        Action::Remove(kind) => RemovedKind::try_from(*kind).ok()?,
        Action::DeleteVolume(copy) => return Some(volume_removal(&copy.name)),
    };

    let guarded = match kind {
        RemovedKind::Service => GuardedKind::Service,
        RemovedKind::Secret => GuardedKind::Payload(PayloadKind::Secret),
        RemovedKind::Config => GuardedKind::Payload(PayloadKind::Config),
        RemovedKind::Network => GuardedKind::Network,
        RemovedKind::Revisions => {
            let request = ForgetStackRequest { name: step.name.clone() };
            return Some(permissions::call("/swarm.v1.Stacks/Forget", &request));
        }
    };
    Some(guarded.removal(step.id.clone()))
}

fn volume_removal(volume: &str) -> IntendedCall {
    let request = RemoveLocalVolumeRequest { name: volume.to_owned(), ..Default::default() };
    permissions::call("/swarm.v1.LocalVolumes/RemoveLocalVolume", &request)
}
