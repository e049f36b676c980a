//! Finds the objects that have the label of a stack.

use std::collections::BTreeMap;

use compose::{NAMESPACE_LABEL, plan::is_of_stack};
use protocol::{
    release::{Release, ReleaseAge},
    swarm::{GetStackRequest, GetStackResponse},
    wire::{
        ListNetworksRequest, ListServicesRequest, Network, Service, ServiceSpec, Task,
        list_networks_request, list_services_request, list_tasks_request,
    },
};
pub(super) use rollout::object::listed;
use swarm_client::{Client, Error, object::service::name};
use tonic::Code;

use crate::annotations;

/// The filter for the objects of a stack. For managers, an empty name matches every stack.
pub(super) fn label(stack: &str) -> BTreeMap<String, String> {
    BTreeMap::from([(NAMESPACE_LABEL.to_owned(), stack.to_owned())])
}

/// Returns the services of a stack, sorted by name.
pub(super) async fn services(client: &mut Client, stack: &str) -> Result<Vec<Service>, Error> {
    let mut found = services_with_labels(client, label(stack)).await?;
    found.retain(|one| {
        is_of_stack(one.spec.as_ref().and_then(|spec| spec.annotations.as_ref()), stack)
    });
    Ok(found)
}

/// Returns the services that belong to any stack, sorted by name.
pub(super) async fn services_of_all_stacks(client: &mut Client) -> Result<Vec<Service>, Error> {
    services_with_labels(client, label("")).await
}

async fn services_with_labels(
    client: &mut Client,
    labels: BTreeMap<String, String>,
) -> Result<Vec<Service>, Error> {
    let filters = Some(list_services_request::Filters { labels, ..Default::default() });
    let mut found =
        client.control.list_services(ListServicesRequest { filters }).await?.into_inner().services;
    found.sort_by(|one, other| name(one).cmp(name(other)));
    Ok(found)
}

/// Returns the one-off jobs that were made from some services.
pub(super) async fn runs_of(
    client: &mut Client,
    services: &[Service],
) -> Result<Vec<Service>, Error> {
    let mut all =
        client.control.list_services(ListServicesRequest::default()).await?.into_inner().services;
    all.retain(|job| {
        job.runs().is_some_and(|runs| services.iter().any(|source| source.id == runs.source_id))
    });
    Ok(all)
}

/// Returns all tasks of these services.
pub(super) async fn tasks(client: &mut Client, services: &[Service]) -> Result<Vec<Task>, Error> {
    // Without an ID, the filter would match every task.
    if services.is_empty() {
        return Ok(Vec::new());
    }

    let service_ids = services.iter().map(|service| service.id.clone()).collect();
    client.tasks(list_tasks_request::Filters { service_ids, ..Default::default() }).await
}

/// Returns the IDs of the services of a stack that must have any.
pub(super) async fn service_ids(client: &mut Client, stack: &str) -> Result<Vec<String>, Error> {
    let ids: Vec<_> =
        services(client, stack).await?.into_iter().map(|service| service.id).collect();
    if ids.is_empty() {
        return Err(empty_stack(stack));
    }
    Ok(ids)
}

pub(super) fn empty_stack(stack: &str) -> Error {
    Error::Failed(format!("nothing found in stack {stack}: `swarmctl stack ls` lists stacks"))
}

/// Returns the networks that have all of these labels, by their names.
pub(super) async fn networks(
    client: &mut Client,
    labels: BTreeMap<String, String>,
) -> Result<BTreeMap<String, Network>, Error> {
    let filters = Some(list_networks_request::Filters { labels, ..Default::default() });
    let found =
        client.control.list_networks(ListNetworksRequest { filters, appdata: None }).await?;
    let named = |network: Network| {
        let annotations = network.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
        (annotations::name(annotations).to_owned(), network)
    };
    Ok(found.into_inner().networks.into_iter().map(named).collect())
}

/// Returns what the leader has stored about a stack, and a ticket, which identifies the deployment that begins now.
/// Docker stores no stacks; the answer is then empty and has no ticket.
pub(super) async fn stored_stack(
    client: &mut Client,
    name: &str,
) -> Result<GetStackResponse, Error> {
    let request = GetStackRequest { name: name.to_owned(), ..Default::default() };
    match client.stacks.get(request).await {
        Err(status) if status.code() == Code::Unimplemented => Ok(GetStackResponse::default()),
        answer => Ok(answer?.into_inner()),
    }
}

/// Fails if the leader is of an earlier release, which would ignore parts of a deployment and its harms.
pub(super) fn check_leader_release(stored: &GetStackResponse) -> Result<(), Error> {
    let is_docker = stored.ticket.is_none();
    let age = Release::of(&stored.leader_release).age_for(Release::own());
    if is_docker || age == ReleaseAge::Current {
        return Ok(());
    }

    Err(Error::Failed(
        "nothing was deployed, because the leader's swarmd is older than this swarmctl: upgrade \
         the managers with `swarmctl node upgrade`"
            .to_owned(),
    ))
}

pub(super) fn spec_of(service: &Service) -> &ServiceSpec {
    service.spec.as_ref().expect("a service of a stack has a spec with its label")
}
