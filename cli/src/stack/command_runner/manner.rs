//! `up --timeout`: this process tells the nodes how to stop containers, because no stored command does.

use std::cell::RefCell;

use futures_util::future::LocalBoxFuture;
use protocol::{
    swarm::{StopManner, exec_start::Operation},
    wire::{Service, Task, list_tasks_request::Filters},
};
use rollout::manner::{Interruption, MannerLease, TaskAccess, TaskListing};
use swarm_client::{Client, Error, convergence};

use crate::{stack::containers, text};

/// The tasks of the cluster, as this process reaches them.
struct ClientTasks {
    /// A listing replaces the client if it loses its connection.
    client: RefCell<Client>,
}

impl TaskAccess for ClientTasks {
    async fn tasks(&self, service_ids: &[String]) -> Result<TaskListing, Interruption> {
        let list = async |client: &mut Client| {
            let filters = Filters { service_ids: service_ids.to_vec(), ..Default::default() };
            let tasks = client.tasks(filters).await?;

            let node_ids = tasks.iter().map(|task| task.node_id.clone()).collect();
            let lost_nodes = convergence::lost(client, node_ids).await?;
            Ok(TaskListing { tasks, lost_nodes })
        };

        let mut client = self.client.borrow().clone();
        let listing = client.until_answered(list).await;
        self.client.replace(client);

        listing.map_err(|error| Interruption(error.to_string()))
    }

    async fn request_manner(&self, task: &Task, manner: StopManner) -> Result<(), String> {
        let client = self.client.borrow().clone();
        let answer = containers::operate(&client, task, Operation::StopManner(manner)).await;

        answer.map(drop).map_err(|error| error.to_string())
    }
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

    let tasks = ClientTasks { client: RefCell::new(client.clone()) };
    let service_ids = services.iter().map(|service| service.id.clone()).collect();

    let lease = MannerLease::begin(&tasks, service_ids, manner).await;
    let lease = lease.map_err(|lost| Error::Failed(lost.to_string()))?;
    text::findings::print_all(lease.findings());
    lease.during(&tasks, work).await
}
