//! `service create`.

use protocol::{
    finding::FindingCode,
    harm,
    settings::SERVICE,
    swarm::{ImagePaths, PlanRequest},
    wire::{CreateServiceRequest, ServiceSpec},
};
use rollout::plan::replica_writers;
use swarm_client::{Client, Error, spec_warnings};

use super::{
    change::ApplyOptions,
    flags::{References, ServiceChanges},
    pinning,
    warnings::warnings,
};
use crate::{
    accept, explain,
    new_images::{self, PullManner},
    text,
};

/// Creates a service and waits for its tasks as the flags say. A dry run only shows the plan.
pub(super) async fn create(
    client: &mut Client,
    mut spec: ServiceSpec,
    changes: &ServiceChanges,
    references: &References,
    accepted: &[String],
    manner: ApplyOptions,
) -> Result<(), Error> {
    references.apply(client, &mut spec).await?;
    pinning::apply(client, changes, &mut spec, None).await;

    let before = ServiceSpec::default();
    let mut warnings = warnings(changes, &before, &spec);
    if let Some(notice) = client.enforce_singleton(None, &mut spec).await {
        warnings.push(format!("service {}: {notice}", spec.name()));
    }
    if let Some(notice) = client.enforce_stop_first(None, &mut spec).await {
        warnings.push(format!("service {}: {notice}", spec.name()));
    }
    warnings.extend(spec_warnings::warnings(&spec));
    warnings.extend(spec_warnings::taken_targets(client, &[&spec]).await);
    warnings.extend(client.second_writers(&before, &spec).await.iter().map(ToString::to_string));
    warnings.extend(client.lost_setting(SERVICE, &before, &[&spec]).await);

    if manner.dry_run {
        let request = PlanRequest { spec: Some(spec), ..PlanRequest::default() };
        let harms = explain::plan(client, &before, request, None, manner.format).await?;
        text::findings::print_all(&FindingCode::Spec.for_each_of(&warnings));
        return accept::check(&harms, accepted);
    }

    check_replicas(client, &spec, accepted, manner).await?;

    let request = harm::accepting(CreateServiceRequest { spec: Some(spec) }, accepted);
    let service = client.control.create_service(request).await?.into_inner().service;
    text::findings::print_all(&FindingCode::Spec.for_each_of(&warnings));
    let service = service.unwrap_or_default();
    manner.print_id(&service.id)?;

    manner.await_tasks(client, &service.id, super::name(&service), service.spec_version).await
}

/// Fails if the replicas of a new service would share the files of a database. Only a node with the image can tell, so
/// the leader cannot.
async fn check_replicas(
    client: &Client,
    spec: &ServiceSpec,
    accepted: &[String],
    manner: ApplyOptions,
) -> Result<(), Error> {
    // A node is asked only if the answer can matter.
    let mounts = spec.container().into_iter().flat_map(|container| &container.mounts);
    let all_targets = ImagePaths { paths: mounts.map(|mount| mount.target.clone()).collect() };
    let worst_case = replica_writers::of_change(None, spec, Some(&all_targets));
    if accept::check(worst_case.as_slice(), accepted).is_ok() {
        return Ok(());
    }

    let limit = manner.waiting().wait_here().unwrap_or_default();
    let pull = PullManner { limit, is_quiet: manner.quiet };
    let image = new_images::declared_volumes(client, spec, pull).await?;
    accept::check(replica_writers::of_change(None, spec, image.as_ref()).as_slice(), accepted)
}
