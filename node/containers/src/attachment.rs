//! A task that gives a container of a user an address in a network of the cluster. The Docker API of this
//! node creates it before the container starts, and removes it when the container has stopped or left the network.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fs,
    future::pending,
    net::Ipv4Addr,
    os::unix::fs::FileExt,
    rc::Rc,
    time::Duration,
};

use actors_agent::agent::traits::{Controller, ExecutorError};
use bollard::{
    Docker,
    models::{EndpointSettings, NetworkConnectRequest, NetworkDisconnectRequest},
    query_parameters::ListContainersOptions,
};
use futures_util::future::LocalBoxFuture;
use network::{ContainerSetup, GATEWAY};
use protocol::wire;
use serde_json::Value;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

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

/// How long a container must stay stopped to lose its address. One that only restarts keeps it.
const RELEASE_DELAY: Duration = Duration::from_secs(1);

/// The driver option in which the engine keeps what the client has asked for, for the next start. A container
/// without it is from before 0.3.0 or has a MAC address, and keeps its address while it is stopped.
pub const REQUEST_OPTION: &str = "swarm.attachment";

/// The container can write to its `hosts`.
const HOSTS_BYTES_MAX: u64 = 1 << 20;

/// How far an attachment is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttachmentState {
    /// Its network is not ready, for this reason.
    Waiting(String),
    /// A container can be created in its network.
    Ready(AttachedNetwork),
    /// The API has done that for the container with this ID, or has given up.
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
    /// Whether the container needs the gateway bridge as its way out.
    pub needs_gateway: bool,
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
    /// Whether it has let go of its container, which may get the same address again.
    is_released: Cell<bool>,
    /// The process and the interface with which the container was last set up.
    completed: RefCell<Option<(i32, Value)>>,
}

impl AttachmentController {
    pub(super) fn new(node: Rc<NodeEngine>, task: wire::Task) -> Self {
        let (mut names, setup) = (network_names(&task, false), ContainerSetup::of(&task));
        node.networks.held.borrow_mut().insert(task.id.clone(), names.clone());
        let (needs_gateway, overlay) = (names.remove(GATEWAY), setup.overlays.first());
        let network = AttachedNetwork {
            id: overlay.map(|overlay| overlay.network_id.clone()).unwrap_or_default(),
            name: names.pop_first().unwrap_or_default(),
            address: overlay.map(|overlay| overlay.address),
            name_server: overlay.map(|overlay| overlay.gateway),
            needs_gateway,
        };
        Self(Rc::new(Attachment {
            node,
            task,
            network,
            is_new: Cell::new(false),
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

    fn endpoint<'c>(&self, container: &'c Value) -> &'c Value {
        &container["NetworkSettings"]["Networks"][&self.network.name]
    }

    /// Whether a container has stopped, and would get another attachment at its next start.
    fn has_stopped(&self, container: &Value) -> bool {
        container["State"]["Running"] == false
            && self.endpoint(container)["DriverOpts"][REQUEST_OPTION].is_string()
    }

    /// Inspects the container that has the address.
    async fn container(&self) -> Result<Option<Value>, EngineError> {
        let AttachedNetwork { name, address, .. } = &self.network;
        let containers = self.node.attached.get(&self.node.engine, name).await?;
        let state = self.node.config.api.attachments.borrow().get(&self.task.id).cloned();
        let has_it = |container: &Value| {
            let found = text(&self.endpoint(container)["IPAMConfig"]["IPv4Address"]);
            address.is_none_or(|address| address.to_string() == found)
                && match &state {
                    Some(AttachmentState::Taken(own)) => container["Id"] == **own,
                    // Without an address, and after a restart, any container of a user in the network counts.
                    Some(_) | None => {
                        address.is_some() || container["Labels"][TASK_LABEL].is_null()
                    }
                }
        };
        let Some(listed) = containers.iter().find(|container| has_it(container)) else {
            return Ok(None);
        };
        let target = format!("/containers/{}/json", text(&listed["Id"]));
        match read(&self.node.engine, |docker| answers::get(docker, &target)).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => Ok(Some(found?).filter(has_it)),
        }
    }

    /// Sets up a container that may have started.
    async fn complete(&self, container: &Value) -> Result<(), ExecutorError> {
        let observed = ObservedContainer::new(container);
        self.overlays().set_name_sources(Some(&observed)).await;
        let current = Some((observed.status.pid, self.endpoint(container)["EndpointID"].clone()));
        if *self.completed.borrow() != current {
            hide_gateway_address(container);
            self.overlays().complete(&observed).await?;
            self.completed.replace(current);
        }
        Ok(())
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
        let (mut followed, mut had_stopped) = (None, false);
        loop {
            let found = self.container().await.map_err(temporary)?;
            if let Some(container) = found.as_ref().filter(|_| self.network.address.is_some()) {
                self.publish(AttachmentState::Taken(text(&container["Id"]).to_owned()));
            }
            let is_gone = found.is_none() && followed.is_some();
            let Some(container) = found.filter(|container| !self.has_stopped(container)) else {
                if is_gone || std::mem::replace(&mut had_stopped, true) {
                    break;
                }
                // One that was only made to create a container keeps the router for its start.
                sleep(RELEASE_DELAY).await;
                continue;
            };
            had_stopped = false;
            self.complete(&container).await?;
            let id = text(&container["Id"]).to_owned();
            followed.take_if(|(earlier, _)| *earlier != id);
            let subscribe = || (id.clone(), self.node.events.subscribe(&id));
            followed.get_or_insert_with(subscribe).1.changed().await;
        }
        self.disconnect().await.map_err(temporary)?;
        self.publish(AttachmentState::Unused("no container has its address".to_owned()));
        pending().await
    }

    /// Takes the address from its container, because another one may get it.
    async fn disconnect(&self) -> Result<(), EngineError> {
        if !self.node.records.contains(&self.task.id)
            || self.network.address.is_none()
            || self.is_released.get()
        {
            return Ok(());
        }
        if let Some(found) = self.container().await? {
            let (name, container) = (&self.network.name, text(&found["Id"]).to_owned());
            let request = self.endpoint(&found)["DriverOpts"][REQUEST_OPTION]
                .as_str()
                .filter(|_| self.has_stopped(&found));
            let kept = request.map(|request| {
                let driver_opts = Some([(REQUEST_OPTION.to_owned(), request.to_owned())].into());
                let endpoint_config = Some(EndpointSettings { driver_opts, ..Default::default() });
                NetworkConnectRequest { container: container.clone(), endpoint_config }
            });
            let disconnect = |docker: Docker| {
                Box::pin(async move {
                    docker
                        .disconnect_network(
                            name,
                            NetworkDisconnectRequest { container, force: Some(true) },
                        )
                        .await?;
                    let Some(kept) = kept else { return Ok(()) };
                    docker.connect_network(name, kept).await
                })
            };
            self.node.engine.call(CALL_TIMEOUT, disconnect).await?;
        }
        if let Some((pid, _)) = self.completed.take() {
            self.overlays().detach(pid).await;
        }
        self.is_released.set(true);
        Ok(())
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

/// Takes the address on the gateway bridge from the host name of a container. Others cannot reach it.
fn hide_gateway_address(container: &Value) {
    let address = text(&container["NetworkSettings"]["Networks"][GATEWAY]["IPAddress"]);
    let (path, line) = (text(&container["HostsPath"]), format!("{address}\t"));
    let is_of_engine = path.ends_with(&format!("/{}/hosts", text(&container["Id"])));
    if is_of_engine
        && !address.is_empty()
        && fs::metadata(path).is_ok_and(|file| file.len() < HOSTS_BYTES_MAX)
        && let Ok(hosts) = fs::read_to_string(path)
        && let Some(at) = hosts.find(&format!("\n{line}"))
    {
        // It becomes a comment, so that no reader sees an incomplete file.
        fs::File::options()
            .write(true)
            .open(path)
            .and_then(|file| file.write_at(b"#", at as u64 + 1))
            .ok();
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
