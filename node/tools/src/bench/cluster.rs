//! A client that creates, watches and removes the services of a run.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use actors_runtime::environment::Clock;
use anyhow::{Context, Result, anyhow, bail};
use node_os::clock::SystemClock;
use node_transport::{
    identity::Identity,
    remote::{ExpectedPeer, dial},
};
use protocol::wire::{
    CreateServiceRequest, JoinTokens, ListClustersRequest, ListNodesRequest, ListServicesRequest,
    ListTasksRequest, Node, RemoveNodeRequest, RemoveServiceRequest, Service, ServiceSpec, Task,
    TaskState, UpdateServiceRequest, Version, WatchActionKind, WatchRequest,
    control_client::ControlClient, list_services_request, list_tasks_request, node_status,
    object::Object, watch_client::WatchClient, watch_request::WatchEntry,
};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status, transport::Channel};

use super::{
    events::{BenchRun, Events},
    measurements::Event,
};
use crate::dev;

/// The maximum size of a list, the same as that of responses on the control socket.
const LISTING_BYTES_MAX: usize = 64 << 20;

/// The number of attempts for a call, and the delay between them.
const TRIES: u32 = 50;
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// How long the removal of tasks may take, and how often it is checked.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A client of a manager's control and watch APIs.
#[derive(Clone)]
pub(super) struct ClusterClient {
    control: ControlClient<Channel>,
    watch: WatchClient<Channel>,
}

impl ClusterClient {
    /// Connects to the first of these control sockets that accepts connections.
    pub(super) async fn at(sockets: &[PathBuf]) -> Result<Self> {
        let channel = dev::connect(sockets.to_vec()).await;
        let first = sockets.first().map(|socket| socket.display().to_string()).unwrap_or_default();
        let channel = channel.map_err(|_| anyhow!("no manager listens on {first}"))?;
        Ok(Self::over(channel))
    }

    /// Connects to a manager's port for other nodes with the certificate of a manager.
    pub(super) async fn with(certificates: &Path, address: &str) -> Result<Self> {
        let identity = Identity::existing(certificates, &SystemClock.now())?;
        let identity =
            identity.with_context(|| format!("{} holds no certificate", certificates.display()))?;
        let tls = identity.credentials()?.client_config()?;
        Ok(Self::over(dial(address, ExpectedPeer::Manager, tls).await?.channel))
    }

    fn over(channel: Channel) -> Self {
        let control = ControlClient::new(channel.clone());
        let watch = WatchClient::new(channel);
        Self {
            control: control.max_decoding_message_size(LISTING_BYTES_MAX),
            watch: watch.max_decoding_message_size(LISTING_BYTES_MAX),
        }
    }

    /// Returns the join tokens.
    pub(super) async fn tokens(&mut self) -> Result<JoinTokens> {
        let control = &mut self.control;
        let listed =
            with_retries(async || control.list_clusters(ListClustersRequest::default()).await);
        let clusters = listed.await.map_err(refused("clusters cannot be listed"))?.clusters;
        let root = clusters.into_iter().find_map(|cluster| cluster.root_ca);
        root.and_then(|root| root.join_tokens).context("the cluster shows no join tokens")
    }

    /// Returns the addresses of all managers.
    pub(super) async fn managers(&mut self) -> Result<Vec<String>> {
        let nodes = self.nodes().await?;
        let managers = nodes.into_iter().filter_map(|node| node.manager_status);
        let managers: Vec<_> =
            managers.map(|status| status.addr).filter(|it| !it.is_empty()).collect();
        if managers.is_empty() {
            bail!("the cluster shows no manager's address: give it with --manager");
        }
        Ok(managers)
    }

    /// Returns all nodes.
    pub(super) async fn nodes(&mut self) -> Result<Vec<Node>> {
        let control = &mut self.control;
        let listed =
            with_retries(async || control.list_nodes(ListNodesRequest::default()).await).await;
        Ok(listed.map_err(refused("nodes cannot be listed"))?.nodes)
    }

    /// Creates a service.
    pub(super) async fn create(&mut self, spec: ServiceSpec) -> Result<()> {
        let request = CreateServiceRequest { spec: Some(spec) };
        // Not retried: a second attempt could not tell the service of the first one from that of
        // another client.
        let created = self.control.create_service(request).await;
        created.map(drop).map_err(refused("the service is refused"))
    }

    /// Updates a service of a run, so that all its tasks are replaced.
    pub(super) async fn replace_tasks(&mut self, name: String) -> Result<()> {
        let service = self.services(name).await?.pop().context("the service is gone")?;
        let mut spec = service.spec.unwrap_or_default();
        spec.task.get_or_insert_default().force_update += 1;
        let request = UpdateServiceRequest {
            service_id: service.id,
            service_version: service.meta.and_then(|meta| meta.version),
            spec: Some(spec),
            ..UpdateServiceRequest::default()
        };
        let updated = self.control.update_service(request).await;
        updated.map(drop).map_err(refused("the update is refused"))
    }

    /// Reports the tasks of a run that are running. Returns only after the watch has failed repeatedly.
    pub(super) async fn follow(mut self, run: BenchRun, events: Events) -> Status {
        let (mut tries, mut position) = (0, None);
        loop {
            let before = position;
            let status = match Box::pin(self.watch_tasks(run, &events, &mut position)).await {
                Ok(()) => Status::unavailable("the watch has ended"),
                Err(status) => status,
            };
            tries = if position == before { tries + 1 } else { 0 };
            // The log may no longer have the version.
            position.take_if(|_| tries > 0 && status.code() != Code::Unavailable);
            if tries == TRIES {
                return status;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Reports the tasks that are running, and then those that change or are deleted. With a `position`, resumes
    /// after it.
    async fn watch_tasks(
        &mut self,
        run: BenchRun,
        events: &Events,
        position: &mut Option<Version>,
    ) -> Result<(), Status> {
        let actions = [WatchActionKind::WatchActionUpdate, WatchActionKind::WatchActionRemove];
        let entry = WatchEntry {
            kind: "task".to_owned(),
            action: actions.map(i32::from).iter().sum(),
            ..WatchEntry::default()
        };
        let request = WatchRequest {
            entries: vec![entry],
            resume_from: *position,
            ..WatchRequest::default()
        };
        let mut changes = self.watch.watch(request).await?.into_inner();
        // The watch misses nothing after its first message, so the list is requested after it.
        let first = changes.message().await?;
        if position.is_none() {
            self.report_listed(run, events).await?;
            *position = first.and_then(|first| first.version);
        }
        while let Some(message) = changes.message().await? {
            *position = message.version;
            for event in message.events {
                let is_deleted = event.action() == WatchActionKind::WatchActionRemove;
                let object = event.object.and_then(|object| object.object);
                let Some(Object::Task(task)) = object else { continue };
                if is_deleted {
                    events.tell(Event::Deleted { task: task.id }).await;
                } else {
                    tell(run, events, task).await;
                }
            }
        }
        Ok(())
    }

    /// Reports the tasks that are running, node by node if they are too many for one list.
    async fn report_listed(&mut self, run: BenchRun, events: &Events) -> Result<(), Status> {
        let mut selections = vec![Vec::new()];
        while let Some(node_ids) = selections.pop() {
            let is_all = node_ids.is_empty();
            match self.tasks(run, node_ids).await {
                Err(status)
                    if is_all
                        && matches!(status.code(), Code::ResourceExhausted | Code::OutOfRange) =>
                {
                    let nodes = self
                        .control
                        .list_nodes(ListNodesRequest::default())
                        .await?
                        .into_inner()
                        .nodes;
                    selections.extend(nodes.into_iter().map(|node| vec![node.id]));
                }
                tasks => {
                    for task in tasks? {
                        tell(run, events, task).await;
                    }
                }
            }
        }
        Ok(())
    }

    /// The tasks of a run on these nodes, or all of them.
    async fn tasks(&mut self, run: BenchRun, node_ids: Vec<String>) -> Result<Vec<Task>, Status> {
        let name_prefixes = vec![format!("bench-{}-", run.label())];
        let filters = list_tasks_request::Filters { name_prefixes, node_ids, ..Default::default() };
        let request = ListTasksRequest { filters: Some(filters) };
        Ok(self.control.list_tasks(request).await?.into_inner().tasks)
    }

    /// The services whose names begin like this.
    async fn services(&mut self, name: String) -> Result<Vec<Service>> {
        let name_prefixes = vec![name];
        let filters = list_services_request::Filters { name_prefixes, ..Default::default() };
        let request = ListServicesRequest { filters: Some(filters) };
        let control = &mut self.control;
        let listed = with_retries(async || control.list_services(request.clone()).await).await;
        Ok(listed.map_err(refused("services cannot be listed"))?.services)
    }

    /// Removes the services whose names begin like this.
    pub(super) async fn remove_services(&mut self, name: String) -> Result<()> {
        for service in self.services(name).await? {
            let request = RemoveServiceRequest { service_id: service.id };
            let control = &mut self.control;
            let removed =
                with_retries(async || control.remove_service(request.clone()).await).await;
            gone(removed).map_err(refused("a service cannot be removed"))?;
        }
        Ok(())
    }

    /// Removes the services of a run, and waits until their tasks are gone.
    pub(super) async fn clear(&mut self, run: BenchRun) -> Result<()> {
        self.remove_services(format!("bench-{}-", run.label())).await?;
        let gone = async {
            while self.tasks(run, Vec::new()).await.map_or(true, |tasks| !tasks.is_empty()) {
                sleep(POLL_INTERVAL).await;
            }
        };
        let late =
            |_| anyhow!("some tasks are not gone within {} seconds", REMOVAL_TIMEOUT.as_secs());
        timeout(REMOVAL_TIMEOUT, gone).await.map_err(late)
    }

    /// Removes a node, even one that is ready.
    pub(super) async fn remove(mut self, node: String) -> Result<()> {
        let request = RemoveNodeRequest { node_id: node, force: true };
        let control = &mut self.control;
        let removed = with_retries(async || control.remove_node(request.clone()).await).await;
        gone(removed).map_err(refused("a node cannot be removed"))
    }
}

/// Whether a node is ready.
pub(super) fn is_ready(node: &Node) -> bool {
    node.status.as_ref().is_some_and(|status| status.state() == node_status::State::Ready)
}

async fn tell(run: BenchRun, events: &Events, task: Task) {
    let state = task.status.as_ref().map_or(TaskState::New, |status| status.state());
    let service = task.service_annotations.and_then(|service| run.service(&service.name));
    if let Some(service) = service.filter(|_| state == TaskState::Running) {
        events.tell(Event::Running { task: task.id, service, at: run.elapsed() }).await;
    }
}

/// Treats a missing object as removed: by another client, or by an earlier attempt whose response was lost.
fn gone<T>(removed: Result<T, Status>) -> Result<(), Status> {
    match removed {
        Err(status) if status.code() != Code::NotFound => Err(status),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Retries a call while the cluster may have no leader.
async fn with_retries<T>(
    mut ask: impl AsyncFnMut() -> Result<tonic::Response<T>, Status>,
) -> Result<T, Status> {
    let mut tries = TRIES;
    loop {
        tries -= 1;
        match ask().await {
            Err(status) if status.code() == Code::Unavailable && tries > 0 => {
                sleep(RETRY_DELAY).await;
            }
            answer => return answer.map(tonic::Response::into_inner),
        }
    }
}

fn refused(what: &'static str) -> impl Fn(Status) -> anyhow::Error {
    move |status| anyhow!("{what}: {:?}: {}", status.code(), status.message())
}
