//! Runs tasks as containers of a Docker engine on this machine (`docs/internals/design/docker-executor.md`).

mod attachment;
mod cleanup;
mod container;
mod controller;
mod description;
mod engine;
mod engine_objects;
mod folder_originals;
mod images;
mod kind;
mod mounted_paths;
mod mounts;
mod networks;
mod observed_container;
pub mod pause;
mod plan;
mod records;
mod sent_folder;
pub mod socket_keeper;
mod stop_guard;
mod streams;
mod takeovers;
#[cfg(test)]
mod tests;
mod volume_writers;
mod volumes;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    future::Future,
    path::{Path, PathBuf},
    rc::Rc,
    time::Duration,
};

use actors_agent::agent::traits::{Controller, Executor, ExecutorError, Payloads};
use bollard::{Docker, errors::Error};
use futures_util::future::LocalBoxFuture;
use network::NodeNetwork;
use node_os::background::OnDemandTask;
use protocol::{
    id::TaskId,
    wire::{self, task_spec::Runtime},
};
use serde_json::Value;
use tokio::{
    sync::{Semaphore, watch},
    time::sleep,
};

use self::{
    attachment::{AttachedContainers, AttachmentController},
    container::TaskContainer,
    controller::DockerController,
    description::engine_report::{EngineReport, ask_description},
    engine::events::ContainerEvents,
    engine::{Engine, EngineError, answers},
    images::Images,
    images::pulled_images::PulledImages,
    networks::EngineNetworks,
    observed_container::health_history::HealthHistory,
    pause::record::PauseRecord,
    records::ContainerRecords,
    streams::log_rotation::LogRotation,
    takeovers::Takeovers,
};

pub use self::{
    attachment::{AttachedNetwork, AttachmentState, REQUEST_OPTION},
    engine::folders::EngineFolders,
    engine::settings::SETTINGS_FOLDER,
    engine::{EngineAddress, InvalidEngineAddress},
    kind::{ENGINE, ExecutorKind},
    mounts::api_socket::{SocketMount, TaskSocket},
    plan::{
        GATEWAY_PRIORITY, NETWORK_LABEL, OWNER, OWNER_LABEL, ROUTER_LABEL, TASK_LABEL, is_gateway,
        tmpfs_flags,
    },
};
pub use container::create_folder;
pub use description::node_devices::describe_devices;
pub use mounts::awaited_paths::store as await_paths;
pub use mounts::journals::JournaledFile;
pub use mounts::mount_check::{MountCheckError, check_mounts};
pub use records::mark_shutdown;
pub use volumes::EngineVolumes;

/// How long the engine may take for a call that does not wait for a container.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The delay before an operation is repeated on an engine that did not answer.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How many descriptors a walk through folders holds. A container decides how deep its folders are.
const OPEN_FOLDERS_MAX: usize = 10;

/// Settings of the executor.
#[derive(Clone, Debug)]
pub struct Config {
    /// The address of the engine.
    pub engine: EngineAddress,
    /// The ID of this node. It marks the containers of this node on the engine.
    pub node_id: String,
    /// The hostname of this node, if it is not that of the machine.
    pub hostname: Option<String>,
    /// The folder that remembers which tasks may have a container. It must survive a restart of the
    /// machine.
    pub record_folder: PathBuf,
    /// The folder for the secrets and configs of tasks. It must be on a tmpfs.
    pub payload_folder: PathBuf,
    /// The folder for the sockets that tasks get in place of the engine's. Without one, they get the engine's.
    pub socket_folder: Option<PathBuf>,
    /// The subnet of the gateway bridge, if the operator has set it.
    pub gateway_subnet: Option<ipnet::Ipv4Net>,
    /// The connection to the Docker API of this node.
    pub api: ApiChannels,
    /// Where the images of the cluster come from.
    pub images: node_images::ImageSources,
    /// Whether pulled images stay even if the disk of the engine is short of space.
    pub keeps_images: bool,
}

/// What the executor shares with the Docker API of its node, by the ID of a task.
#[derive(Clone, Debug, Default)]
pub struct ApiChannels {
    /// The sockets that the API has to serve.
    pub sockets: watch::Sender<BTreeMap<String, TaskSocket>>,
    /// The network attachments of containers that are no tasks.
    pub attachments: watch::Sender<BTreeMap<String, AttachmentState>>,
    /// The networks of each task of this node, by task ID. A worker knows no other networks of the cluster.
    pub networks: watch::Sender<BTreeMap<String, Vec<wire::Network>>>,
    /// The ID of the container of each task that has not ended, by task ID.
    pub containers: watch::Sender<BTreeMap<String, String>>,
    /// The container network of the node, from which the Docker API learns the settings of the cluster.
    pub node_network: watch::Sender<Option<NodeNetwork>>,
}

impl ApiChannels {
    /// Returns the ID of the task that has a container. Labels cannot tell that: any container can have a copy of them,
    /// and they outlast a takeover.
    pub fn task_of_container(&self, container_id: &str) -> Option<String> {
        let containers = self.containers.borrow();
        let (task_id, _) = containers.iter().find(|(_, id)| *id == container_id)?;
        Some(task_id.clone())
    }

    /// Records which container a task has, or that it has none any more.
    fn set_container(&self, task_id: &str, container_id: Option<&str>) {
        self.containers.send_modify(|containers| {
            match container_id {
                Some(id) => containers.insert(task_id.to_owned(), id.to_owned()),
                None => containers.remove(task_id),
            };
        });
    }

    /// Returns the first network, among those of the tasks of this node, that `is_wanted` accepts.
    pub fn find_network(
        &self,
        is_wanted: impl Fn(&wire::Network) -> bool,
    ) -> Option<wire::Network> {
        self.networks.borrow().values().flatten().find(|network| is_wanted(network)).cloned()
    }
}

/// What the containers of this node share.
struct NodeEngine {
    config: Config,
    engine: Rc<Engine>,
    events: Rc<ContainerEvents>,
    images: Images,
    health: HealthHistory,
    log_rotation: LogRotation,
    /// Where the engine stores its data, once it has said so.
    folders: watch::Sender<Option<EngineFolders>>,
    networks: EngineNetworks,
    network: Option<NodeNetwork>,
    records: ContainerRecords,
    takeovers: Takeovers,
    /// Lets one search of `/proc` run at a time, since all containers die at once with their engine.
    process_searches: Semaphore,
    attached: AttachedContainers,
    /// The tasks that have a controller and are not being removed.
    tasks: RefCell<BTreeSet<String>>,
    /// Those of them whose logs are copied, after which they are removed.
    closing_tasks: RefCell<BTreeSet<String>>,
    /// Those of them that have ended, each with the ID of its container if this daemon has seen one.
    ended_tasks: RefCell<BTreeMap<String, Option<String>>>,
    pauses: PauseRecord,
    report: EngineReport,
    /// The last description of the machine by the engine.
    described: RefCell<Option<wire::NodeDescription>>,
    /// Whether the engine was reachable when it was last asked for a description.
    was_reachable: Cell<Option<bool>>,
}

/// Runs tasks as containers. Requires a tokio `LocalSet` with I/O and time enabled.
pub struct DockerExecutor {
    /// Repeats a cleanup that has found no engine.
    late_cleanup: Rc<OnDemandTask>,
    node: Rc<NodeEngine>,
}

impl DockerExecutor {
    /// Creates an executor without overlay networks. This connects to nothing.
    pub fn new(config: Config) -> Self {
        Self::with_network(config, None)
    }

    /// Creates an executor whose containers can join the routers of `network`.
    pub fn with_network(config: Config, network: Option<NodeNetwork>) -> Self {
        let engine = Rc::new(Engine::new(config.engine.clone()));
        config.api.node_network.send_replace(network.clone());
        let worker_folder = config.record_folder.parent().expect("the records are in a subfolder");
        let pulled = PulledImages::open(worker_folder.to_owned());

        let node = NodeEngine {
            events: Rc::new(ContainerEvents::new(engine.clone())),
            images: Images::new(engine.clone(), config.images.clone(), pulled),
            health: HealthHistory::default(),
            log_rotation: LogRotation::new(engine.clone(), &config.node_id),
            folders: watch::Sender::default(),
            engine,
            networks: EngineNetworks::new(network.clone(), config.gateway_subnet),
            network,
            process_searches: Semaphore::new(1),
            records: ContainerRecords(config.record_folder.clone()),
            takeovers: Takeovers::load(config.record_folder.with_extension("takeovers")),
            pauses: PauseRecord::load(config.record_folder.with_extension("pause")),
            config,
            attached: AttachedContainers::default(),
            tasks: RefCell::default(),
            closing_tasks: RefCell::default(),
            ended_tasks: RefCell::default(),
            report: EngineReport::default(),
            described: RefCell::default(),
            was_reachable: Cell::default(),
        };
        Self { late_cleanup: Rc::default(), node: Rc::new(node) }
    }

    /// Makes the reader of the engine's events, its probe, the late cleanup, the end of an inherited pause, the keeper of the
    /// gateway bridge and the image collector children of `tree`.
    pub fn supervise(&self, tree: &actors_runtime::supervision::Tree) {
        self.node.events.reader.attach(tree, "docker-events");
        self.late_cleanup.attach(tree, "docker-cleanup");
        self.node.report.probe.task.attach(tree, "docker-probe");

        let node = self.node.clone();
        node_os::background::supervise(tree, "docker-thaw", move || {
            pause::end_inherited_pause(node.clone())
        });

        let node = self.node.clone();
        node_os::background::supervise(tree, "gateway-keeper", move || {
            networks::bridge::keep_gateway(node.clone())
        });

        let node = self.node.clone();
        node_os::background::supervise(tree, "image-collector", move || {
            images::pulled_images::keep_collecting(node.clone())
        });
    }

    /// Returns where the engine stores its data. That stays known while the engine does not answer.
    pub fn folders(&self) -> watch::Receiver<Option<EngineFolders>> {
        self.node.folders.subscribe()
    }

    /// Returns what tells whether the engine can use the routers of this daemon.
    pub fn obstacle(&self) -> EngineObstacle {
        EngineObstacle(self.node.clone())
    }

    /// Returns the named volumes that tasks have created in the engine.
    pub fn volumes(&self, kind: ExecutorKind) -> EngineVolumes {
        EngineVolumes { node: self.node.clone(), kind }
    }
}

impl Executor for DockerExecutor {
    fn describe(&self) -> LocalBoxFuture<'static, Result<wire::NodeDescription, ExecutorError>> {
        let node = self.node.clone();
        Box::pin(async move { Ok(node.describe().await) })
    }

    fn description_changed(&self) -> LocalBoxFuture<'static, ()> {
        let node = self.node.clone();
        Box::pin(async move { node.await_description_change().await })
    }

    /// Accepts every task, because an earlier daemon may have started a container for one that this
    /// daemon refuses. `prepare` refuses it.
    fn controller(
        &self,
        task: &wire::Task,
        payloads: &Payloads,
    ) -> Result<Rc<dyn Controller>, ExecutorError> {
        // It becomes the name of a folder.
        if Path::new(&task.id).file_name() != Some(OsStr::new(&task.id)) {
            return Err(ExecutorError::Failed(format!("invalid task ID {:?}", task.id)));
        }
        self.node.remember(task);

        if matches!(
            task.spec.as_ref().and_then(|it| it.runtime.as_ref()),
            Some(Runtime::Attachment(_))
        ) {
            return Ok(Rc::new(AttachmentController::new(self.node.clone(), task.clone())));
        }

        self.node.images.add_user(task);
        let container = TaskContainer::new(self.node.clone(), task.clone(), payloads.clone());
        Ok(Rc::new(DockerController(Rc::new(container))))
    }

    fn retain(
        &self,
        known: BTreeSet<TaskId>,
    ) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        Box::pin(cleanup::retain(self.node.clone(), known, self.late_cleanup.clone()))
    }
}

/// Tells why the containers of an engine cannot join the routers of this daemon.
#[derive(Clone)]
pub struct EngineObstacle(Rc<NodeEngine>);

impl EngineObstacle {
    /// Returns why the engine's containers cannot have overlay networks, or `None` if they can. The engine's
    /// last description is used, so the result stays the same while the engine does not answer.
    pub async fn get(&self) -> Option<String> {
        let is_node = self.0.described.borrow().as_ref().is_some_and(description::is_node);
        obstacle(is_node, &self.0.config.engine).await
    }
}

/// Returns the version of an engine, and why its containers cannot have overlay networks.
pub async fn check_engine(address: &EngineAddress) -> Result<(String, Option<String>), String> {
    let description = ask_description(Rc::new(Engine::new(address.clone())))
        .await
        .map_err(|error| error.to_string())?;
    let obstacle = obstacle(description::is_node(&description), address).await;
    Ok((description.engine.unwrap_or_default().engine_version, obstacle))
}

async fn obstacle(is_node: bool, address: &EngineAddress) -> Option<String> {
    match is_node {
        // Its own overlay networks have the same VXLAN IDs.
        true => Some("its Docker engine is in swarm mode".to_owned()),
        false => networks::overlay::engine_obstacle(address).await,
    }
}

/// Runs a call that only reads.
async fn read<T, F>(engine: &Engine, call: impl FnOnce(Docker) -> F) -> Result<T, EngineError>
where
    F: Future<Output = Result<T, Error>>,
{
    engine.call(CALL_TIMEOUT, call).await.map_err(|error| unread(engine, error))
}

/// Reads the object at a path of the engine's API. Returns `None` if it does not exist.
async fn look_up(engine: &Engine, target: &str) -> Result<Option<Value>, EngineError> {
    match engine.call(CALL_TIMEOUT, |docker| answers::get(docker, target)).await {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(unread(engine, error)),
    }
}

/// Returns the error of a call that only reads. One of the engine counts as no answer, because it
/// says nothing about the object, unless that does not exist.
fn unread(engine: &Engine, error: EngineError) -> EngineError {
    match error {
        EngineError::Refused { message: reason, status } if status != 404 => {
            EngineError::Unreachable { address: engine.address().to_string(), reason }
        }
        EngineError::Refused { .. } | EngineError::Unreachable { .. } => error,
    }
}

impl NodeEngine {
    /// Records a task of this node, and tells the Docker API its networks. On a worker, that API learns of the
    /// cluster's networks only from tasks.
    fn remember(&self, task: &wire::Task) {
        self.tasks.borrow_mut().insert(task.id.clone());

        let networks = task.networks.iter().filter_map(|attachment| attachment.network.clone());
        self.config.api.networks.send_modify(|by_task| {
            by_task.insert(task.id.clone(), networks.collect());
        });
    }

    /// Forgets a task that is being removed, so that it no longer keeps its networks on the engine or in the Docker
    /// API.
    fn forget(&self, task_id: &str) {
        self.tasks.borrow_mut().remove(task_id);
        self.closing_tasks.borrow_mut().remove(task_id);
        self.ended_tasks.borrow_mut().remove(task_id);
        self.networks.release(task_id);
        self.config.api.networks.send_modify(|by_task| drop(by_task.remove(task_id)));
    }

    /// Returns the folder with the state of the agent.
    fn state_folder(&self) -> &Path {
        self.config.record_folder.parent().expect("the records are in a subfolder")
    }

    /// Returns the folder with the saved journals of the node's own files.
    fn journal_store(&self) -> PathBuf {
        self.config.record_folder.with_extension("journals")
    }

    /// Whether an engine may answer. A node that runs only processes has never asked one for a description.
    fn may_have_engine(&self) -> bool {
        self.was_reachable.get().is_some() && self.has_socket()
    }

    fn has_socket(&self) -> bool {
        match &self.config.engine {
            EngineAddress::Unix(path) => path.try_exists().unwrap_or(true),
            EngineAddress::Tcp(_) => true,
        }
    }

    /// Ends a container, even if the engine has to return first. An error although the engine is
    /// reachable is that of the container: the agent reports it and tries again.
    async fn persist(
        &self,
        operation: impl AsyncFn() -> Result<(), EngineError>,
    ) -> Result<(), ExecutorError> {
        match operation().await.map_err(ExecutorError::from) {
            Err(ExecutorError::Temporary(_)) => {
                self.await_engine().await;
                Ok(operation().await?)
            }
            result => result,
        }
    }

    /// Waits until the engine is reachable.
    async fn await_engine(&self) {
        // Some calls may fail although the engine is reachable.
        sleep(RETRY_DELAY).await;
        // No container has this ID, but the first event is that of the connection.
        self.events.subscribe("").changed().await;
    }
}
