//! Gives the executor of a command the cluster, through the calls that every manager has.

use std::cell::RefCell;

use futures_util::future::LocalBoxFuture;
use projects::{Cluster, Fault, Interruption, MannerLease, TaskListing, edited_spec};
use protocol::{
    swarm::{
        CommandStep, ForgetStackRequest, ProjectCommand, RemoveLocalVolumeRequest, StopManner,
        VolumeCopy, command_step::RemovedKind, exec_start::Operation,
    },
    wire::{
        RemoveServiceRequest, Service, Task, UpdateServiceRequest, list_tasks_request::Filters,
    },
};
use rollout::convergence::ServiceSnapshot;
use swarm_client::{Client, Error, convergence, payload::PayloadKind, retry::retry_on_conflict};
use tonic::Code;

use super::progress::CommandProgress;
use crate::stack::{containers, objects::spec_of, remove::remove_network};

/// The cluster, as this process reaches it.
pub(super) struct ClientCluster<'p> {
    /// A wait replaces the client if it loses its connection.
    client: RefCell<Client>,
    progress: &'p CommandProgress,
}

impl<'p> ClientCluster<'p> {
    pub(super) fn new(client: &Client, progress: &'p CommandProgress) -> Self {
        Self { client: RefCell::new(client.clone()), progress }
    }

    fn client(&self) -> Client {
        self.client.borrow().clone()
    }

    /// Makes a call that only reads, and repeats it while no leader answers.
    async fn read<T>(
        &self,
        call: impl AsyncFnMut(&mut Client) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut client = self.client();
        let answer = client.until_answered(call).await;

        self.client.replace(client);
        answer
    }
}

impl Cluster for ClientCluster<'_> {
    async fn begin_stage(&self, command: &ProjectCommand) -> Result<(), Interruption> {
        self.progress.show(command).map_err(|error| interruption(&error))
    }

    async fn change_service(&self, step: &CommandStep) -> Result<u64, Fault> {
        let mut client = self.client();
        let changed = retry_on_conflict(async || update_service(&mut client, step).await).await;

        Ok(changed.map_err(|error| fault_of(&error))?.spec_version.unwrap_or_default().index)
    }

    async fn remove(&self, kind: RemovedKind, step: &CommandStep) -> Result<(), Fault> {
        let mut client = self.client();

        let removed = match kind {
            RemovedKind::Revisions => return Ok(forget_revisions(&mut client, &step.name).await?),
            RemovedKind::Service => {
                let request = RemoveServiceRequest { service_id: step.id.clone() };
                client.control.remove_service(request).await.map(drop).map_err(Error::from)
            }
            RemovedKind::Secret => client.remove_payload(PayloadKind::Secret, &step.id).await,
            RemovedKind::Config => client.remove_payload(PayloadKind::Config, &step.id).await,
            RemovedKind::Network => remove_network(&mut client, &step.id).await,
        };
        removed.map_err(|error| fault_of(&error))
    }

    async fn delete_volume(&self, copy: &VolumeCopy) -> Result<(), Fault> {
        let request = RemoveLocalVolumeRequest {
            node_id: copy.node_id.clone(),
            name: copy.name.clone(),
            executor: copy.executor.clone(),
            ..Default::default()
        };

        match self.client().remove_local_volume(request).await {
            Ok(_) => Ok(()),
            Err(error) if error.has_code(Code::FailedPrecondition) => {
                Err(Fault::Busy(error.to_string()))
            }
            Err(error) => Err(fault_of(&error)),
        }
    }

    async fn observe(&self, service_id: &str) -> Result<ServiceSnapshot, Fault> {
        let seen = self.read(async |client| client.observe_service(service_id).await).await;
        seen.map_err(|error| fault_of(&error))
    }

    async fn tasks(&self, service_ids: &[String]) -> Result<TaskListing, Interruption> {
        let list = async |client: &mut Client| {
            let filters = Filters { service_ids: service_ids.to_vec(), ..Default::default() };
            let tasks = client.tasks(filters).await?;

            let node_ids = tasks.iter().map(|task| task.node_id.clone()).collect();
            let lost_nodes = convergence::lost(client, node_ids).await?;
            Ok(TaskListing { tasks, lost_nodes })
        };

        self.read(list).await.map_err(|error| interruption(&error))
    }

    async fn request_manner(&self, task: &Task, manner: StopManner) -> Result<(), Fault> {
        let answer = containers::operate(&self.client(), task, Operation::StopManner(manner)).await;
        answer.map(drop).map_err(|error| fault_of(&error))
    }

    fn awaits_nodes(&self) -> bool {
        false
    }
}

/// Gives the service of a step its new spec, and returns the service.
async fn update_service(client: &mut Client, step: &CommandStep) -> Result<Service, Error> {
    let present = client.service(&step.id).await?;
    let spec = edited_spec(step, spec_of(&present)).map_err(Error::Failed)?;
    if spec == *spec_of(&present) {
        return Ok(present);
    }

    let request = UpdateServiceRequest {
        service_id: present.id,
        service_version: present.meta.and_then(|meta| meta.version),
        spec: Some(spec),
        ..Default::default()
    };
    Ok(client.control.update_service(request).await?.into_inner().service.unwrap_or_default())
}

/// Deletes the revisions of a project. If that fails, the command must end, or a rollout would create the removed
/// services again.
async fn forget_revisions(client: &mut Client, project: &str) -> Result<(), Interruption> {
    match client.stacks.forget(ForgetStackRequest { name: project.to_owned() }).await {
        // A leader that lacks the call has no revisions.
        Err(status) if status.code() != Code::Unimplemented => Err(interruption(&status.into())),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn fault_of(error: &Error) -> Fault {
    if error.has_code(Code::NotFound) {
        Fault::Gone(error.to_string())
    } else {
        Fault::Refused(error.to_string())
    }
}

fn interruption(error: &Error) -> Interruption {
    Interruption(error.to_string())
}

/// Runs `work`, such as a deployment, while the containers of some services stop in a manner.
pub(crate) async fn with_manner(
    client: &mut Client,
    services: &[Service],
    manner: StopManner,
    work: LocalBoxFuture<'_, Result<(), Error>>,
) -> Result<(), Error> {
    let started = containers::started_tasks(client, services).await?;
    containers::check_nodes(client, &started).await?;

    let progress = CommandProgress::default();
    let cluster = ClientCluster::new(client, &progress);
    let service_ids = services.iter().map(|service| service.id.clone()).collect();

    let lease = MannerLease::begin(&cluster, service_ids, manner).await;
    let lease = lease.map_err(|lost| Error::Failed(lost.to_string()))?;
    progress.show_findings(lease.findings());
    lease.during(&cluster, work).await
}
