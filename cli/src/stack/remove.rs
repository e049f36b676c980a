//! `stack rm`: removes the objects of a stack so completely that the next deployment can follow at once.

use std::{collections::BTreeSet, time::Duration};

use protocol::{
    stop,
    swarm::ForgetStackRequest,
    wire::{
        ListServicesRequest, RemoveNetworkRequest, RemoveServiceRequest, Service, Task, TaskState,
        list_secrets_request,
    },
};
use swarm_client::{
    Client, Error, convergence,
    object::{service::name, task::state},
    pace::poll_pause,
    payload::{PayloadKind, versions},
};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use super::{objects, rights};
use crate::text;

/// How long a node may take to report the end of a task that it has killed.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the tasks of removed services may keep a network from being removed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Whether a removal waits for the tasks of its services before it removes their networks.
#[derive(PartialEq, Eq)]
pub(super) enum TaskWait {
    UntilStopped,
    Detached,
}

/// Removes stacks: first the services of all stacks, then their secrets and configs, then their networks, because a
/// service of one stack can use the objects of another. `wait` says whether the tasks must stop before the networks
/// are removed.
///
/// Fails without removing anything if the user lacks the permission for any part. After that check, an object that
/// cannot be removed does not stop the rest: such errors are returned together at the end. A stack without objects is
/// reported, and is no error.
pub(super) async fn remove(
    client: &mut Client,
    stacks: &[String],
    wait: &TaskWait,
) -> Result<(), Error> {
    rights::check_removal(client, stacks).await?;

    let mut removal = StackRemoval {
        // Each stack counts as empty until one of its objects is found.
        empty_stacks: stacks.iter().map(String::as_str).collect(),
        removed_services: Vec::new(),
        errors: Vec::new(),
    };

    for stack in stacks {
        // `forget` deletes the stack's revisions, which are its stored deployments. That comes first, because the
        // leader would otherwise go on with an unfinished deployment, and create the removed services again.
        let answer = client.stacks.forget(ForgetStackRequest { name: stack.clone() }).await;
        answer.map(drop).or_else(ignore_lack_of_revisions)?;
        removal.remove_services(client, stack).await?;
    }
    for stack in stacks {
        removal.remove_payloads(client, stack, PayloadKind::Secret).await?;
        removal.remove_payloads(client, stack, PayloadKind::Config).await?;
    }

    // A network cannot be removed while tasks still use it.
    if *wait == TaskWait::UntilStopped
        && let Err(error) = await_stopped(client, &removal.removed_services).await
    {
        removal.errors.push(error);
    }
    for stack in stacks {
        removal.remove_networks(client, stack).await?;
    }

    for stack in removal.empty_stacks {
        text::report_line(format!("Nothing found in stack: {stack}"));
    }
    Error::combined(removal.errors)
}

/// Docker lacks the call that deletes revisions, and has none.
fn ignore_lack_of_revisions(status: Status) -> Result<(), Error> {
    if status.code() == Code::Unimplemented { Ok(()) } else { Err(status.into()) }
}

/// The progress of one `stack rm`.
struct StackRemoval<'s> {
    /// The stacks in which no object was found so far.
    empty_stacks: BTreeSet<&'s str>,
    removed_services: Vec<Service>,
    /// The failures of single objects, which are reported at the end.
    errors: Vec<Error>,
}

impl StackRemoval<'_> {
    /// Removes the services of a stack, and records them so that the caller can wait until their tasks have
    /// stopped.
    async fn remove_services(&mut self, client: &mut Client, stack: &str) -> Result<(), Error> {
        for service in objects::services(client, stack).await? {
            self.announce(stack, "service", name(&service))?;

            let request = RemoveServiceRequest { service_id: service.id.clone() };
            match client.control.remove_service(request).await {
                Ok(_) => self.removed_services.push(service),
                Err(status) => self.record_failure("service", name(&service), &status.into()),
            }
        }
        Ok(())
    }

    /// Removes all versions of the secrets, or of the configs, of a stack.
    async fn remove_payloads(
        &mut self,
        client: &mut Client,
        stack: &str,
        kind: PayloadKind,
    ) -> Result<(), Error> {
        let filters =
            list_secrets_request::Filters { labels: objects::label(stack), ..Default::default() };
        for object in client.payloads(kind, filters).await? {
            let name = versions::name(&object);
            self.announce(stack, kind.noun(), name)?;

            if let Err(error) = client.remove_payload(kind, &object.id).await {
                self.record_failure(kind.noun(), name, &error);
            }
        }
        Ok(())
    }

    /// Removes the networks that a stack has created. External networks lack its label, and stay.
    async fn remove_networks(&mut self, client: &mut Client, stack: &str) -> Result<(), Error> {
        for (name, network) in objects::networks(client, objects::label(stack)).await? {
            self.announce(stack, "network", &name)?;

            if let Err(error) = remove_network(client, &network.id).await {
                self.record_failure("network", &name, &error);
            }
        }
        Ok(())
    }

    /// Prints that an object is being removed, and notes that its stack was not empty.
    fn announce(&mut self, stack: &str, noun: &str, name: &str) -> Result<(), Error> {
        self.empty_stacks.remove(stack);
        text::print_line(format!("Removing {noun} {name}"))
    }

    fn record_failure(&mut self, noun: &str, name: &str, error: &Error) {
        self.errors.push(Error::Failed(format!("cannot remove {noun} {name}: {error}")));
    }
}

/// Waits until no node that is up has a task of the services. Such tasks hold ports, addresses and volumes.
async fn await_stopped(client: &mut Client, services: &[Service]) -> Result<(), Error> {
    let tasks = services.iter().filter_map(|service| service.spec.as_ref()?.task.as_ref());
    let limit = REPORT_TIMEOUT.saturating_add(tasks.map(stop::deadline).max().unwrap_or_default());
    let start = Instant::now();
    loop {
        let poll_start = Instant::now();
        let mut tasks = objects::tasks(client, services).await?;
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
        sleep(poll_pause(start.elapsed(), poll_start.elapsed())).await;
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
                "service {user} uses it; remove that service, and try again"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stack_is_removed_under_a_leader_without_revisions() {
        assert!(ignore_lack_of_revisions(Status::unimplemented("")).is_ok());
    }

    #[test]
    fn stack_stays_if_its_revisions_stay() {
        assert!(ignore_lack_of_revisions(Status::permission_denied("ask an admin")).is_err());
    }
}
