//! A task that gives a container of a user an address in a network of the cluster. The Docker API
//! of this node creates it before the container starts, and removes it when the container has
//! stopped or left the network.

mod endpoint;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::pending,
    net::Ipv4Addr,
    rc::Rc,
    time::Duration,
};

use actors_agent::agent::traits::{Controller, ExecutorError};
use bollard::query_parameters::ListContainersOptions;
use futures_util::future::LocalBoxFuture;
use network::{ContainerSetup, GATEWAY};
use protocol::wire;
use serde_json::Value;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

use self::endpoint::RunningEndpoint;
use super::{
    CALL_TIMEOUT, NodeEngine,
    engine::answers::{self, text},
    engine::events::EventSubscription,
    engine::{Engine, EngineError},
    networks::overlay::TaskOverlays,
    plan::{GATEWAY_SORTED_FIRST, GatewayUse, container_networks, network_names},
    read,
};

/// How long an attachment waits for the creation of its container.
const CREATION_TIMEOUT: Duration = Duration::from_secs(300);

/// How long a container must stay stopped to lose its address. One that only restarts keeps it.
const RELEASE_DELAY: Duration = Duration::from_secs(1);

/// The driver option in which the engine keeps the client's request for a network, so that the next
/// start can get a new attachment. A container without the option is from before 0.3.0 or has a MAC
/// address, and keeps its address while it is stopped.
pub const REQUEST_OPTION: &str = "swarm.attachment";

/// How far an attachment is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttachmentState {
    /// Its network is not ready, for this reason.
    Waiting(String),
    /// A container can be created in its network.
    Ready(AttachedNetwork),
    /// The API has put the container with this ID into the network, or has given up.
    Taken(String),
    /// It has to be removed, for this reason.
    Unused(String),
}

/// How a container joins a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachedNetwork {
    /// The ID of the network in the cluster.
    pub id: String,
    /// The name of the network on the engine.
    pub name: String,
    /// The address of the container in an overlay network.
    pub address: Option<Ipv4Addr>,
    /// The router of that network, which knows its names.
    pub name_server: Option<Ipv4Addr>,
    /// The name of the gateway bridge on the engine, if the container needs it as its way out.
    pub gateway: Option<String>,
}

/// The last list of each network with attachments, and when it was requested. These share it.
#[derive(Default)]
pub(super) struct AttachedContainers(Mutex<BTreeMap<String, ContainerList>>);

type ContainerList = (Instant, Rc<[Value]>);

impl AttachedContainers {
    /// Returns the containers in a network.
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
        let list = read(engine, |docker| answers::list_containers(docker, options)).await?;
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
    /// What that preparation has found for [`AttachedNetwork::gateway`].
    gateway: RefCell<Option<String>>,
    /// Whether the address has been taken from the container. That must happen only once, because a
    /// later attachment may give the container the same address.
    is_released: Cell<bool>,
    /// The endpoint for which the container was last set up.
    completed: RefCell<Option<RunningEndpoint>>,
}

/// The container whose events wake an attachment.
struct FollowedContainer {
    id: String,
    events: EventSubscription,
}

impl AttachmentController {
    /// Creates the controller, and keeps the networks of the task from being removed before its
    /// container has joined them.
    pub(super) fn new(node: Rc<NodeEngine>, task: wire::Task) -> Self {
        // The ingress network carries the published ports of services, and an attachment has none.
        let has_ingress = false;
        let mut names = network_names(&task, has_ingress);
        let setup = ContainerSetup::of(&task);
        let mut held = names.clone();
        if setup.has_routers() && GatewayUse::of(&task).is_needed_without_router() {
            held.extend([GATEWAY, GATEWAY_SORTED_FIRST].map(str::to_owned));
        }
        node.networks.hold(&task.id, held);

        // An attachment has exactly one network.
        let overlay = setup.overlays.first();
        let network = AttachedNetwork {
            id: overlay.map(|overlay| overlay.network_id.clone()).unwrap_or_default(),
            name: names.pop_first().unwrap_or_default(),
            address: overlay.map(|overlay| overlay.address),
            name_server: overlay.map(|overlay| overlay.gateway),
            gateway: None,
        };

        Self(Rc::new(Attachment {
            node,
            task,
            network,
            is_new: Cell::new(false),
            gateway: RefCell::default(),
            is_released: Cell::new(false),
            completed: RefCell::default(),
        }))
    }
}

impl Attachment {
    fn publish(&self, state: AttachmentState) {
        let states = &self.node.config.api.attachments;
        states.send_modify(|states| drop(states.insert(self.task.id.clone(), state)));
    }

    fn overlays(&self) -> TaskOverlays<'_> {
        TaskOverlays { node: &self.node, task: &self.task }
    }

    async fn create_networks(&self) -> Result<(), ExecutorError> {
        let NodeEngine { config, engine, networks, records, .. } = &*self.node;
        let wanted = container_networks(&self.task, &self.overlays().routers(None).await?);
        let wanted = wanted.map_err(|error| ExecutorError::Failed(error.to_string()))?;
        records.insert(&self.task.id)?;
        self.overlays().set_name_sources(None).await;

        let ensured = networks.ensure(engine, &config.node_id, "", &wanted.created).await?;
        self.gateway.replace(ensured.needed_gateway(wanted.gateway_use).map(str::to_owned));
        Ok(())
    }

    async fn prepare(&self) -> Result<(), ExecutorError> {
        self.is_new.set(true);
        self.create_networks().await.inspect_err(|error| {
            let is_final = matches!(error, ExecutorError::Failed(_));
            let state = if is_final { AttachmentState::Unused } else { AttachmentState::Waiting };
            self.publish(state(error.to_string()));
        })
    }

    /// Offers the network to the Docker API, serves the container that joins the network, and reports when
    /// the address is unused. The function then never returns: the task ends when the Docker API removes it.
    async fn wait(&self) -> Result<(), ExecutorError> {
        if self.is_new.take() {
            let network = AttachedNetwork { gateway: self.gateway.take(), ..self.network.clone() };
            self.publish(AttachmentState::Ready(network));
        }
        let mut states = self.node.config.api.attachments.subscribe();
        let is_taken = |states: &BTreeMap<String, AttachmentState>| {
            !matches!(states.get(&self.task.id), Some(AttachmentState::Ready(_)))
        };
        tokio::time::timeout(CREATION_TIMEOUT, states.wait_for(is_taken)).await.ok();

        self.follow_container().await?;

        self.disconnect().await.map_err(temporary)?;
        self.publish(AttachmentState::Unused("no container has its address".to_owned()));
        pending().await
    }

    /// Sets up the container after each of its starts. Returns when the container is gone, or when
    /// no container has needed the address for [`RELEASE_DELAY`].
    async fn follow_container(&self) -> Result<(), ExecutorError> {
        let mut followed = None;
        let mut has_delayed_release = false;
        loop {
            let found = self.container().await.map_err(temporary)?;
            // The ID is recorded only if the container was found by its address. In a network
            // without addresses, it could be the container of another attachment.
            if let Some(container) = &found
                && self.network.address.is_some()
            {
                self.publish(AttachmentState::Taken(text(&container["Id"]).to_owned()));
            }

            match found {
                Some(container) if !self.can_release(&container) => {
                    has_delayed_release = false;
                    self.complete(&container).await?;
                    self.next_event(&mut followed, text(&container["Id"])).await;
                }
                // The container of an earlier round has been removed or disconnected.
                None if followed.is_some() => return Ok(()),
                Some(_) | None if has_delayed_release => return Ok(()),
                // The container has stopped or does not exist yet. The release waits once, because
                // the container may be restarting, or may be about to start for the first time.
                Some(_) | None => {
                    has_delayed_release = true;
                    sleep(RELEASE_DELAY).await;
                }
            }
        }
    }

    /// Waits for an event of a container. The subscription stays in `followed`, so that no event
    /// between two calls is lost.
    async fn next_event(&self, followed: &mut Option<FollowedContainer>, id: &str) {
        if followed.as_ref().is_some_and(|earlier| earlier.id != id) {
            *followed = None;
        }

        let subscribe =
            || FollowedContainer { id: id.to_owned(), events: self.node.events.subscribe(id) };
        followed.get_or_insert_with(subscribe).events.changed().await;
    }

    async fn shutdown(&self) -> Result<(), ExecutorError> {
        self.node.persist(async || self.disconnect().await).await.map_err(temporary)?;
        self.publish(AttachmentState::Unused("the cluster has ended it".to_owned()));
        Ok(())
    }

    async fn remove(&self) -> Result<(), ExecutorError> {
        let NodeEngine { config, engine, networks, records, .. } = &*self.node;
        self.node.forget(&self.task.id);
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
