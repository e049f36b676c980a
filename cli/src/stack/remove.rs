//! `stack rm`: removes the objects of a stack so completely that the next deployment can follow at once.

use std::{collections::BTreeSet, time::Duration};

use protocol::{
    swarm::ForgetStackRequest,
    wire::{
        ListServicesRequest, RemoveNetworkRequest, RemoveServiceRequest, Service, Task, TaskState,
        list_secrets_request, list_tasks_request,
    },
};
use swarm_client::{
    Client, Error, convergence,
    object::{service::name, task::state},
    payload::{PayloadKind, versions},
};
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::objects;
use crate::text;

/// How long tasks may take to stop beyond their grace period. It covers the drain of their connections.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the tasks of removed services may keep a network from being removed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Removes stacks kind by kind, because they can share objects, and continues after errors.
/// If it `waits`, the tasks stop before their networks go.
pub(super) async fn remove(
    client: &mut Client,
    stacks: &[String],
    waits: bool,
) -> Result<(), Error> {
    let (mut errors, mut removed) = (Vec::new(), Vec::new());
    let mut empty = BTreeSet::from_iter(stacks);
    let mut begin = |stack: &String, noun: &str, name: &str| {
        empty.remove(stack);
        text::print_line(format!("Removing {noun} {name}"))
            .map(|()| format!("cannot remove {noun} {name}"))
    };
    let failed = |what: String, error: Error| Error::Failed(format!("{what}: {error}"));
    for stack in stacks {
        // First, so that no rollout creates services again. If it is refused, their removal ends the rollout.
        if let Err(status) = client.stacks.forget(ForgetStackRequest { name: stack.clone() }).await
            && ![Code::Unimplemented, Code::PermissionDenied].contains(&status.code())
        {
            return Err(status.into());
        }
        for service in objects::services(client, stack).await? {
            let what = begin(stack, "service", name(&service))?;
            match client
                .control
                .remove_service(RemoveServiceRequest { service_id: service.id.clone() })
                .await
            {
                Ok(_) => removed.push(service),
                Err(status) => errors.push(failed(what, status.into())),
            }
        }
    }
    for (stack, kind) in
        stacks.iter().flat_map(|it| [(it, PayloadKind::Secret), (it, PayloadKind::Config)])
    {
        let filters =
            list_secrets_request::Filters { labels: objects::label(stack), ..Default::default() };
        for object in client.payloads(kind, filters).await? {
            let what = begin(stack, kind.noun(), versions::name(&object))?;
            errors.extend(
                client
                    .remove_payload(kind, &object.id)
                    .await
                    .err()
                    .map(|error| failed(what, error)),
            );
        }
    }
    if waits && !removed.is_empty() {
        errors.extend(await_stopped(client, &removed).await.err());
    }
    for stack in stacks {
        for (name, network) in objects::networks(client, objects::label(stack)).await? {
            let what = begin(stack, "network", &name)?;
            errors.extend(
                remove_network(client, &network.id).await.err().map(|error| failed(what, error)),
            );
        }
    }
    for stack in empty {
        text::report_line(format!("Nothing found in stack: {stack}"));
    }
    Error::combined(errors)
}

/// Waits until no node that is up has a task of the services. Such tasks hold ports, addresses and volumes.
async fn await_stopped(client: &mut Client, services: &[Service]) -> Result<(), Error> {
    let grace = |service: &Service| {
        let period = service.spec.as_ref()?.container()?.stop_grace_period?;
        Duration::try_from(period).ok()
    };
    let limit =
        STOP_TIMEOUT.saturating_add(services.iter().filter_map(grace).max().unwrap_or_default());
    let service_ids = services.iter().map(|service| service.id.clone()).collect();
    let filters = list_tasks_request::Filters { service_ids, ..Default::default() };
    let start = Instant::now();
    loop {
        let poll_start = Instant::now();
        let mut tasks = client.tasks(filters.clone()).await?;
        tasks.retain(|task: &Task| {
            (TaskState::Assigned..=TaskState::Running).contains(&state(task))
        });
        let nodes: BTreeSet<_> = tasks.iter().map(|task| task.node_id.clone()).collect();
        let lost = convergence::lost(client, nodes).await?;
        let Some(task) = tasks.iter().find(|task| !lost.contains(&task.node_id)) else {
            return Ok(());
        };
        if start.elapsed() > limit {
            let (id, node, seconds) = (&task.id, &task.node_id, limit.as_secs());
            return Err(Error::Failed(format!(
                "task {id} has not stopped within {seconds} s: check its node {node}"
            )));
        }
        sleep(POLL_INTERVAL.max(poll_start.elapsed())).await;
    }
}

/// Removes a network. A manager refuses that until it has marked the tasks of removed services.
async fn remove_network(client: &mut Client, id: &str) -> Result<(), Error> {
    let start = Instant::now();
    loop {
        let request = RemoveNetworkRequest { network_id: id.to_owned(), ..Default::default() };
        let Err(status) = client.control.remove_network(request).await else { return Ok(()) };
        if status.code() != Code::FailedPrecondition || start.elapsed() > RELEASE_TIMEOUT {
            return Err(status.into());
        }
        let services = client.control.list_services(ListServicesRequest::default()).await?;
        let uses = |service: &&Service| {
            let networks =
                service.spec.iter().flat_map(|spec| &spec.task).flat_map(|task| &task.networks);
            networks.into_iter().any(|network| network.target == id)
        };
        if let Some(user) = services.get_ref().services.iter().find(uses).map(name) {
            return Err(Error::Failed(format!(
                "service {user} uses it; remove that, and try again"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
}
