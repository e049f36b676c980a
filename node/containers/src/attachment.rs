//! A task that gives a container of a user an address in a network of the cluster. The Docker API of this
//! node creates it before the container, and removes it when no container has the address any more.

use std::{
    cell::Cell, collections::BTreeMap, future::pending, net::Ipv4Addr, rc::Rc, time::Duration,
};

use actors_agent::agent::traits::{Controller, ExecutorError};
use bollard::{Docker, models::NetworkDisconnectRequest, query_parameters::ListContainersOptions};
use futures_util::future::LocalBoxFuture;
use network::{ContainerSetup, GATEWAY};
use protocol::wire;
use serde_json::Value;
use tokio::{sync::Mutex, time::Instant};

use super::{
    CALL_TIMEOUT, NodeEngine,
    answers::{self, text},
    engine::{Engine, EngineError},
    observed_container::ObservedContainer,
    overlay::TaskOverlays,
    plan::{TASK_LABEL, container_networks, network_names},
    read,
};

/// How long an attachment waits for the creation of its container.
const CREATION_TIMEOUT: Duration = Duration::from_secs(300);

/// How far an attachment is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttachmentState {
    /// Its network is not ready, for this reason.
    Waiting(String),
    /// A container can be created in its network.
    Ready(AttachedNetwork),
    /// The API has done that for the container with this ID, or has given up.
    Taken(Option<String>),
    /// It has to be removed, for this reason.
    Unused(String),
}

/// How a container joins a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachedNetwork {
    /// The name of the network on the engine.
    pub name: String,
    /// The address of the container in an overlay network.
    pub address: Option<Ipv4Addr>,
    /// The router of that network, which knows its names.
    pub name_server: Option<Ipv4Addr>,
    /// Whether the container needs the gateway bridge as its way out.
    pub needs_gateway: bool,
}

/// The last list of each network with attachments, and when it was requested. These share it.
#[derive(Default)]
pub(super) struct AttachedContainers(Mutex<BTreeMap<String, ContainerList>>);

type ContainerList = (Instant, Rc<[Value]>);

impl AttachedContainers {
    /// Returns the containers in a network that are no tasks.
    async fn get(&self, engine: &Engine, name: &str) -> Result<Rc<[Value]>, EngineError> {
        let since = Instant::now();
        let mut lists = self.0.lock().await;
        if let Some((_, list)) = lists.get(name).filter(|(requested, _)| *requested >= since) {
            return Ok(list.clone());
        }
        let (requested, filters) = (Instant::now(), [("network".into(), vec![name.to_owned()])]);
        let options = ListContainersOptions {
            all: true,
            filters: Some(filters.into()),
            ..Default::default()
        };
        let mut list = read(engine, |docker| answers::list_containers(docker, options)).await?;
        list.retain(|container| container["Labels"][TASK_LABEL].is_null());
        lists.retain(|_, (requested, _)| requested.elapsed() < CALL_TIMEOUT);
        lists.insert(name.to_owned(), (requested, list.into()));
        Ok(lists[name].1.clone())
    }
}

pub(super) struct AttachmentController(Rc<Attachment>);

struct Attachment {
    node: Rc<NodeEngine>,
    task: wire::Task,
    network: AttachedNetwork,
    /// Whether this daemon has prepared it, so that a container is about to be created.
    is_new: Cell<bool>,
}

impl AttachmentController {
    pub(super) fn new(node: Rc<NodeEngine>, task: wire::Task) -> Self {
        let (mut names, setup) = (network_names(&task, false), ContainerSetup::of(&task));
        let (needs_gateway, overlay) = (names.remove(GATEWAY), setup.overlays.first());
        let network = AttachedNetwork {
            name: names.pop_first().unwrap_or_default(),
            address: overlay.map(|overlay| overlay.address),
            name_server: overlay.map(|overlay| overlay.gateway),
            needs_gateway,
        };
        Self(Rc::new(Attachment { node, task, network, is_new: Cell::new(false) }))
    }
}

impl Attachment {
    fn publish(&self, state: AttachmentState) {
        let states = &self.node.config.api.attachments;
        states.send_modify(|states| drop(states.insert(self.task.id.clone(), state)));
    }

    fn overlays(&self) -> TaskOverlays<'_> {
        TaskOverlays { network: self.node.network.as_ref(), task: &self.task }
    }

    async fn create_networks(&self) -> Result<(), ExecutorError> {
        let NodeEngine { config, engine, networks, records, .. } = &*self.node;
        let wanted = container_networks(&self.task, &self.overlays().routers(None).await?);
        let wanted = wanted.map_err(|error| ExecutorError::Failed(error.to_string()))?;
        records.insert(&self.task.id)?;
        networks.ensure(engine, &config.node_id, &wanted.created).await.map(drop)
    }

    async fn prepare(&self) -> Result<(), ExecutorError> {
        self.is_new.set(true);
        self.create_networks().await.inspect_err(|error| {
            let is_final = matches!(error, ExecutorError::Failed(_));
            let state = if is_final { AttachmentState::Unused } else { AttachmentState::Waiting };
            self.publish(state(error.to_string()));
        })
    }

    /// Returns the container that has the address, and the ID of its interface while it runs.
    async fn container(&self) -> Result<Option<(String, String)>, EngineError> {
        let AttachedNetwork { name, address, .. } = &self.network;
        let containers = self.node.attached.get(&self.node.engine, name).await?;
        let state = self.node.config.api.attachments.borrow().get(&self.task.id).cloned();
        // Without an address, and after a restart, any container of the network counts.
        let is_other =
            |id: &str| matches!(&state, Some(AttachmentState::Taken(Some(own))) if own != id);
        Ok(containers.iter().filter(|it| !is_other(text(&it["Id"]))).find_map(|container| {
            let endpoint = &container["NetworkSettings"]["Networks"][name];
            let found = text(&endpoint["IPAMConfig"]["IPv4Address"]);
            let has_it = address.is_none_or(|address| address.to_string() == found);
            has_it.then(|| {
                (text(&container["Id"]).to_owned(), text(&endpoint["EndpointID"]).to_owned())
            })
        }))
    }

    /// Sets up the container after each start, until it is gone. The task ends only by its removal: that
    /// alone deletes it.
    async fn wait(&self) -> Result<(), ExecutorError> {
        if self.is_new.take() {
            self.publish(AttachmentState::Ready(self.network.clone()));
        }
        let mut states = self.node.config.api.attachments.subscribe();
        let is_taken = |states: &BTreeMap<String, AttachmentState>| {
            !matches!(states.get(&self.task.id), Some(AttachmentState::Ready(_)))
        };
        tokio::time::timeout(CREATION_TIMEOUT, states.wait_for(is_taken)).await.ok();
        let (mut followed, mut completed) = (None, String::new());
        while let Some((id, interface)) = self.container().await.map_err(temporary)? {
            if interface != completed
                && let Some(container) =
                    ObservedContainer::look(&self.node.engine, &id).await.map_err(temporary)?
            {
                self.overlays().complete(&container).await?;
                completed = interface;
            }
            followed.take_if(|(earlier, _)| *earlier != id);
            let subscribe = || (id.clone(), self.node.events.subscribe(&id));
            followed.get_or_insert_with(subscribe).1.changed().await;
        }
        self.publish(AttachmentState::Unused("no container has its address".to_owned()));
        pending().await
    }

    /// Takes the address from its container, because another one may get it.
    async fn disconnect(&self) -> Result<(), EngineError> {
        if !self.node.records.contains(&self.task.id) || self.network.address.is_none() {
            return Ok(());
        }
        let Some((container, _)) = self.container().await? else { return Ok(()) };
        let request = NetworkDisconnectRequest { container, force: Some(true) };
        let name = &self.network.name;
        let disconnect =
            |docker: Docker| async move { docker.disconnect_network(name, request).await };
        self.node.engine.call(CALL_TIMEOUT, disconnect).await
    }

    async fn shutdown(&self) -> Result<(), ExecutorError> {
        self.node.persist(async || self.disconnect().await).await.map_err(temporary)?;
        self.publish(AttachmentState::Unused("the cluster has ended it".to_owned()));
        Ok(())
    }

    async fn remove(&self) -> Result<(), ExecutorError> {
        let NodeEngine { config, engine, networks, records, tasks, .. } = &*self.node;
        tasks.borrow_mut().remove(&self.task.id);
        config.api.attachments.send_modify(|states| drop(states.remove(&self.task.id)));
        if records.contains(&self.task.id) {
            let remove = async || {
                self.disconnect().await?;
                networks.remove_unused(engine, &config.node_id, &[GATEWAY]).await
            };
            self.node.persist(remove).await?;
        }
        records.remove(&self.task.id)
    }
}

/// No error of the engine ends an attachment: its container would keep the address.
fn temporary(error: impl ToString) -> ExecutorError {
    ExecutorError::Temporary(error.to_string())
}

impl Controller for AttachmentController {
    fn update(&self, _: &wire::Task) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        Box::pin(async { Ok(()) })
    }

    fn prepare(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let attachment = self.0.clone();
        Box::pin(async move { attachment.prepare().await })
    }

    fn start(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        Box::pin(async { Ok(()) })
    }

    fn wait(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let attachment = self.0.clone();
        Box::pin(async move { attachment.wait().await })
    }

    fn shutdown(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let attachment = self.0.clone();
        Box::pin(async move { attachment.shutdown().await })
    }

    fn remove(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let attachment = self.0.clone();
        Box::pin(async move { attachment.remove().await })
    }

    fn container_status(&self) -> Option<wire::ContainerStatus> {
        None
    }

    fn port_status(&self) -> Option<wire::PortStatus> {
        None
    }
}
