//! Composes a node from its parts; only this module knows all of them. The agent runs as long as
//! the process, the manager as long as the certificate has the manager role.

mod address_announcer;
mod agent;
pub(crate) mod damaged_log;
mod executor;
pub(crate) mod former_log;
mod issuer_selector;
mod key_keeper;
mod links;
pub(crate) mod log_replacement;
mod manager;
mod peer_tasks;
pub(crate) mod removal;
mod startup;
#[cfg(test)]
mod tests;
mod worker_calls;

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use actors_agent::agent::AgentHandle;
use actors_manager::monitor::SharedRestarts;
use actors_runtime::{
    environment::{Entropy, Environment},
    supervision::{ActorRegistry, Address, TreeFailed},
};
use actors_security::bootstrap::InitialSettings;
use actors_sessions::dispatcher::DispatcherHandle;
use actors_state::raft::GetStatus;
use anyhow::{Context, Result};
use node_api::metrics;
use node_docker_api::NodeState;
use node_os::{
    clock::SystemClock,
    thread::{ActorThread, stop_all},
};
use node_transport::{
    identity::{Credentials, Identity, Renew, Renewer, RenewerDependencies},
    listen_addresses::ListenAddresses,
    remote::{PersistentRemotes, Removal},
};
use protocol::random::os_random;
use protocol::{swarm::ManagerDescription, wire::NodeRole};
use rand::RngExt;
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};

pub use self::{agent::memory_folder, removal::Rejected};
use self::{
    agent::{AgentHandles, start_agent},
    issuer_selector::IssuerSelector,
    manager::{ManagerExit, ManagerRuntime},
};
pub(crate) use self::{
    agent::{check_local_addresses, data_path_after_join},
    links::{ProcessLinks, RunningNode, SharedControl, read_unlock_keys},
};
use crate::{
    configuration::{Configuration, RaftTiming},
    state_directory::{CERTIFICATES, StateDirectory},
};

/// How long the parts may take to stop. A disk write can take seconds. If it is interrupted, it was
/// not acknowledged, as in a power failure.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Capacity of the channel for fatal errors. The process ends with the first one.
const FATAL_ERRORS_MAX: usize = 8;

/// Delay after a manager failed to start.
const START_RETRY_DELAY: Duration = Duration::from_secs(5);

/// How long a manager that was removed from the raft group waits for a worker certificate, before
/// and after it requests one.
const DEMOTION_TIMEOUT: Duration = Duration::from_secs(16);

/// A running node.
pub struct Daemon {
    node: NodeContext,
    manager: Option<ManagerRuntime>,
    renewer: Address<Renewer>,
    pub(crate) agent: AgentHandle,
    /// The threads of the proxy and of the agent.
    threads: Vec<ActorThread>,
    fatal_errors: mpsc::Receiver<anyhow::Error>,
    role: watch::Receiver<NodeRole>,
}

/// Dependencies of all parts.
#[derive(Clone)]
struct DaemonContext {
    environment: Environment,
    registry: ActorRegistry,
    fatal_errors: mpsc::Sender<anyhow::Error>,
}

/// What stays when this node becomes a manager or a worker.
struct NodeContext {
    context: DaemonContext,
    configuration: Configuration,
    timing: RaftTiming,
    credentials: Arc<Credentials>,
    issuers: Arc<IssuerSelector>,
    /// The managers to which this node connects while it is a worker.
    remotes: PersistentRemotes,
    /// Whether the cluster has removed this node.
    removal: Removal,
    dispatcher_handle: DispatcherHandle,
    sources: metrics::MetricSources,
    restarts: SharedRestarts,
    /// Whether the next start of a manager forces a new cluster. That start resets it.
    force_new_cluster: AtomicBool,
    /// Whether the log is that of a member which the raft group has removed.
    has_former_log: AtomicBool,
    manager_description: watch::Sender<ManagerDescription>,
    needs_new_private_key: watch::Sender<bool>,
    /// The settings of the cluster, if this node creates one.
    initial_settings: InitialSettings,
    state: Arc<StateDirectory>,
    links: ProcessLinks,
}

impl Daemon {
    /// Starts every part. When it returns, the sockets of a manager are bound, but the raft group
    /// may have no leader yet.
    pub async fn start(configuration: &Configuration) -> Result<Self> {
        let links = ProcessLinks::open(configuration)?;
        Box::pin(Self::start_with(configuration, links, InitialSettings::default())).await
    }

    /// Starts every part with the `links` of a process that can outlast the membership of its node, as
    /// with `--idle`. The `initial_settings` apply if the node creates a cluster.
    pub(crate) async fn start_with(
        configuration: &Configuration,
        links: ProcessLinks,
        initial_settings: InitialSettings,
    ) -> Result<Self> {
        let timing = configuration.raft_timing()?;
        startup::prepare_state_directory(links.state.path(), configuration)?;

        let environment = environment();
        let clock = environment.clock.as_ref();
        let identity = startup::obtain_identity(&links, configuration, clock).await?;
        links.adopt(&identity)?;

        let (error_sender, fatal_errors) = mpsc::channel(FATAL_ERRORS_MAX);
        let registry = links.registry.clone();
        let context = DaemonContext { environment, registry, fatal_errors: error_sender };
        let node =
            NodeContext::new(context, configuration, timing, &identity, initial_settings, links)?;

        let (role_sender, role) = watch::channel(identity.subject().role);
        let renewal = node.renewer_dependencies(role_sender)?;
        Box::pin(Self::start_parts(node, identity, renewal, fatal_errors, role)).await
    }

    async fn start_parts(
        node: NodeContext,
        identity: Identity,
        renewal: RenewerDependencies,
        mut fatal_errors: mpsc::Receiver<anyhow::Error>,
        role: watch::Receiver<NodeRole>,
    ) -> Result<Self> {
        let (node_id, is_leaving) =
            (identity.node_id().clone(), removal::is_leaving(node.state.path()));
        // Joining the raft group can take long. The agent starts first, so that its tasks do not wait.
        let early = match is_leaving || ManagerRuntime::needs_join(&node, &identity)? {
            true => Some(start_agent(&node, node_id.clone(), renewal.clone()).await?),
            false => None,
        };
        let manager = match early.as_ref().filter(|_| is_leaving) {
            Some((_, handles)) => tokio::select! {
                biased;
                Some(error) = fatal_errors.recv() => Err(error),
                never = removal::leave(&handles.agent) => match never {},
            },
            None => node.begin_first(identity, &mut fatal_errors).await,
        };
        let (manager, (threads, AgentHandles { renewer, agent })) = match (manager, early) {
            (Ok(manager), Some(agent)) => (manager, agent),
            (Ok(manager), None) => (manager, start_agent(&node, node_id, renewal).await?),
            (Err(error), early) => {
                node.stop_agent(early.map(|(threads, _)| threads).unwrap_or_default()).await?;
                return Err(error);
            }
        };

        node.links.running.store(Some(Arc::new(RunningNode {
            sources: node.sources.clone(),
            agent: agent.clone(),
            role: role.clone(),
            remotes: node.remotes.clone(),
            tls: node.credentials.client_config()?,
        })));
        Ok(Self { node, manager, renewer, agent, threads, fatal_errors, role })
    }

    pub(crate) fn configuration(&self) -> &Configuration {
        &self.node.configuration
    }

    /// Returns the ID and the role of this node.
    pub(crate) fn subject(&self) -> (String, watch::Receiver<NodeRole>) {
        (self.node.sources.node_id.to_string(), self.role.clone())
    }

    /// Waits until raft has read its log, and returns whether raft runs. A worker has no raft to
    /// wait for, and returns true.
    pub(crate) async fn has_started_raft(&self) -> bool {
        let Some(manager) = &self.manager else { return true };
        matches!(manager.raft.send(GetStatus).await, Ok(Some(_)))
    }

    /// Runs the node until `shutdown` resolves or a part fails. Tasks keep running afterwards.
    pub async fn run(self, shutdown: impl Future<Output = ()> + Send) -> Result<()> {
        let Self { node, mut manager, renewer, threads, mut fatal_errors, mut role, .. } = self;
        let mut shutdown = std::pin::pin!(shutdown);
        let run = async {
            tracing::info!("node is ready");
            loop {
                let is_manager = manager.is_some();
                let ended =
                    wait_for_exit(shutdown.as_mut(), &mut fatal_errors, &mut role, is_manager);
                let end = match manager.take() {
                    Some(manager) => Box::pin(node.serve(manager, ended)).await?,
                    None => {
                        node.publish_worker()?;
                        ended.await
                    }
                };
                let is_removed = match end {
                    ManagerExit::Shutdown => return Ok(()),
                    ManagerExit::Failed(error) => return Err(error),
                    ManagerExit::RoleChanged => false,
                    ManagerExit::Removed => true,
                };
                let new_role = role.clone();
                let begun = async {
                    if is_removed {
                        wait_for_demotion(&renewer, new_role).await;
                    }
                    node.retry_start_manager().await
                };
                let is_manager = *role.borrow() == NodeRole::Manager;
                let ended =
                    wait_for_exit(shutdown.as_mut(), &mut fatal_errors, &mut role, is_manager);
                manager = tokio::select! {
                    biased;
                    begun = begun => begun,
                    end = ended => match end {
                        ManagerExit::Shutdown => return Ok(()),
                        ManagerExit::Failed(error) => return Err(error),
                        ManagerExit::RoleChanged | ManagerExit::Removed => None,
                    },
                };
            }
        };
        let outcome = run.await;
        node.links.running.store(None);
        node.links.node_state.send_replace(NodeState::Changing);
        node.stop_agent(threads).await.and(outcome)
    }
}

/// Waits until the process has to stop or the role of this node changes.
async fn wait_for_exit(
    shutdown: Pin<&mut (impl Future<Output = ()> + Send)>,
    fatal_errors: &mut mpsc::Receiver<anyhow::Error>,
    role: &mut watch::Receiver<NodeRole>,
    is_manager: bool,
) -> ManagerExit {
    let other = if is_manager { NodeRole::Worker } else { NodeRole::Manager };
    tokio::select! {
        biased;
        () = shutdown => ManagerExit::Shutdown,
        Some(error) = fatal_errors.recv() => ManagerExit::Failed(error),
        Ok(_) = role.wait_for(|role| *role == other) => ManagerExit::RoleChanged,
    }
}

/// Waits until a manager that was removed from the raft group has a worker certificate. Requests
/// one if none arrives.
async fn wait_for_demotion(renewer: &Address<Renewer>, mut role: watch::Receiver<NodeRole>) {
    let mut demoted = async || {
        let demoted = role.wait_for(|role| *role == NodeRole::Worker);
        timeout(DEMOTION_TIMEOUT, demoted).await.is_ok()
    };
    if !demoted().await {
        renewer.send(Renew).await.ok();
        demoted().await;
    }
}

impl NodeContext {
    async fn stop_agent(&self, threads: Vec<ActorThread>) -> Result<()> {
        if !stop_all(threads, STOP_TIMEOUT).await {
            // Such a process might go on, and delete the files that the threads still write.
            anyhow::ensure!(!self.configuration.idle, "agent did not stop in time");
            tracing::error!("agent did not stop in time, exiting");
        }
        Ok(())
    }

    /// Reads the current identity of this node.
    fn identity(&self) -> Result<Identity> {
        let now = self.context.environment.clock.now();
        let identity = self.links.key_access.identity(&self.state.folder(CERTIFICATES)?, &now)?;
        identity.context(
            "node identity files missing: restore certificates/ and raft/ from the same copy",
        )
    }

    /// Starts the manager if the certificate has that role. Otherwise deletes the raft state.
    async fn start_manager(&self, identity: Identity) -> Result<Option<ManagerRuntime>> {
        let role = identity.subject().role;
        if role == NodeRole::Worker {
            former_log::delete(self.state.path())?;
            let metrics = self.links.metrics;
            let control_api = self.links.control.as_ref().map(|control| control.path.clone());
            ListenAddresses { metrics, control_api, remote_api: None }.write(self.state.path())?;
            return Ok(None);
        }

        // The raft group has removed this node, but the node is still a manager. It joins again
        // with a new log.
        if self.has_former_log.load(Ordering::Relaxed) {
            former_log::set_aside(self.state.path())?;
            self.has_former_log.store(false, Ordering::Relaxed);
        }
        Box::pin(ManagerRuntime::start(self, identity)).await.map(Some)
    }

    /// Calls `start_manager` while the agent may already run. Fails if the agent reports that the
    /// cluster has removed this node.
    async fn begin_first(
        &self,
        identity: Identity,
        fatal_errors: &mut mpsc::Receiver<anyhow::Error>,
    ) -> Result<Option<ManagerRuntime>> {
        tokio::select! {
            biased;
            Some(error) = fatal_errors.recv() => Err(error),
            begun = Box::pin(self.start_manager(identity)) => match begun {
                // The agent reports the removal after it has stopped the tasks.
                Err(error) if self.removal.is_known() => {
                    Err(fatal_errors.recv().await.unwrap_or(error))
                }
                begun => begun,
            },
        }
    }

    /// Calls `start_manager` until it succeeds. It can fail for a long time, for example without a
    /// leader or while a port is in use. Tasks keep running meanwhile.
    async fn retry_start_manager(&self) -> Option<ManagerRuntime> {
        loop {
            let begun = async { Box::pin(self.start_manager(self.identity()?)).await };
            match begun.await {
                Ok(manager) => return manager,
                Err(error) => {
                    let error = format!("{error:#}");
                    tracing::error!(error, "manager start failed, retrying");
                }
            }
            sleep(START_RETRY_DELAY).await;
        }
    }

    /// Runs the manager until `until` resolves, and stops its parts. Deletes the raft state if this
    /// node is no longer a manager.
    async fn serve(
        &self,
        manager: ManagerRuntime,
        until: impl Future<Output = ManagerExit>,
    ) -> Result<ManagerExit> {
        let store = manager.store.clone();
        let end = manager.serve(self, until).await?;

        let role = store.view().node(&self.sources.node_id).map(|node| node.spec.desired_role());
        let has_seen_demotion = role == Some(NodeRole::Worker);
        match end {
            ManagerExit::Shutdown | ManagerExit::Failed(_) => {}
            // A forced recovery may have removed this manager, and its log may then have writes
            // that the cluster lacks. The log stays until the next certificate shows whether the
            // node was only demoted.
            ManagerExit::Removed if !has_seen_demotion => {
                self.has_former_log.store(true, Ordering::Relaxed)
            }
            ManagerExit::RoleChanged | ManagerExit::Removed => {
                former_log::delete(self.state.path())?
            }
        }
        Ok(end)
    }
}

/// Returns the clock and the random numbers of this machine.
fn environment() -> Environment {
    let entropy = Entropy::new(os_random().random()).with_keys_from(rand::make_rng);
    Environment { clock: Arc::new(SystemClock), entropy }
}

/// Returns the handler for a failed supervision tree. It stops the process, which would otherwise
/// seem to run without that part.
fn on_lost(context: &DaemonContext) -> impl FnOnce(TreeFailed) + Send + use<> {
    let fatal_errors = context.fatal_errors.clone();
    move |lost| drop(fatal_errors.try_send(lost.into()))
}
