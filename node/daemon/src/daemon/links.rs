//! What outlasts the membership of a node in its process, and what the node tells those parts.

use std::{
    fs::File,
    io::Read,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use actors_agent::agent::AgentHandle;
use actors_runtime::supervision::ActorRegistry;
use anyhow::{Context, Result, ensure};
use arc_swap::ArcSwapOption;
use node_api::{metrics::MetricSources, service::GrpcCalls};
use node_containers::ApiChannels;
use node_docker_api::{ClusterMember, NodeState};
use node_os::audit::AuditLog;
use node_transport::{
    identity::{Credentials, Identity, KeyFileAccess},
    join::arguments::trimmed,
    remote::{ExpectedPeer, PersistentRemotes, dial},
    socket::ControlClients,
};
use protocol::{unlock_key::UnlockKey, wire::NodeRole};
use tokio::sync::watch;

use super::{
    NodeContext,
    agent::{address_sources, check_local_addresses, ip_of},
    log_replacement::LogReplacement,
    worker_calls::worker_calls,
};
use crate::{
    configuration::Configuration,
    state_directory::{CERTIFICATES, StateDirectory},
};

const KEY_FILE_BYTES_MAX: u64 = 4 << 10;

/// Clones share everything.
#[derive(Clone)]
pub(crate) struct ProcessLinks {
    /// Locked until the process ends.
    pub(crate) state: Arc<StateDirectory>,
    pub(crate) key_access: KeyFileAccess,
    pub(crate) registry: ActorRegistry,
    pub(crate) node_state: watch::Sender<NodeState>,
    /// Whether a leader has registered the node since its start.
    pub(crate) is_registered: watch::Sender<bool>,
    pub(crate) executor: ApiChannels,
    /// It writes nothing until the process has started its writer.
    pub(crate) audit: AuditLog,
    /// The control socket, if the process serves it in every role. Otherwise a manager does.
    pub(crate) control: Option<SharedControl>,
    /// The address at which the process serves metrics.
    pub(crate) metrics: Option<SocketAddr>,
    /// What metrics and probes read while the node runs.
    pub(crate) running: Arc<ArcSwapOption<RunningNode>>,
}

pub(crate) struct RunningNode {
    pub(crate) sources: MetricSources,
    pub(crate) agent: AgentHandle,
    pub(crate) role: watch::Receiver<NodeRole>,
    pub(super) remotes: PersistentRemotes,
    pub(super) tls: Arc<rustls::ClientConfig>,
}

#[derive(Clone)]
pub(crate) struct SharedControl {
    pub(crate) path: PathBuf,
    pub(crate) clients: ControlClients,
    /// Clients read only the ID of the node from the certificate.
    pub(crate) credentials: Arc<Credentials>,
}

impl ProcessLinks {
    /// Checks the flags, and then locks the state directory.
    pub(crate) fn open(configuration: &Configuration) -> Result<Self> {
        configuration.raft_timing()?;
        check_local_addresses(configuration)?;
        let keys = configuration.unlock_key_file.as_deref().map(read_unlock_keys).transpose()?;
        let (state, key_access) =
            (StateDirectory::open(&configuration.state_dir)?, KeyFileAccess::default());
        LogReplacement::finish_interrupted(state.path())?;

        if keys.is_some_and(|keys| !key_access.unlock(&state.path().join(CERTIFICATES), keys)) {
            tracing::warn!("no key in --unlock-key-file fits");
        }
        Ok(Self {
            state: state.into(),
            key_access,
            registry: ActorRegistry::default(),
            node_state: watch::Sender::default(),
            is_registered: watch::Sender::default(),
            executor: ApiChannels::default(),
            audit: AuditLog::default(),
            control: None,
            metrics: None,
            running: Arc::default(),
        })
    }

    /// Whether the node cannot start without an unlock key.
    pub(crate) fn is_locked(&self) -> bool {
        self.key_access.is_locked(&self.state.path().join(CERTIFICATES))
    }

    /// Adds an address to the managers that this node knows, as after the managers have moved.
    /// Fails unless a manager of the node's cluster answers at the address.
    pub(crate) async fn add_manager_address(&self, address: &str) -> Result<()> {
        let node =
            self.running.load_full().context("this node is starting or stopping: try again")?;

        let reached = dial(address, ExpectedPeer::Manager, node.tls.clone()).await;
        reached.context("no manager of this node's cluster answers")?;

        node.remotes.add_address(address);
        Ok(())
    }

    /// Prepares for a node that starts.
    pub(super) fn adopt(&self, identity: &Identity) -> Result<()> {
        self.is_registered.send_replace(false);
        if let Some(control) = &self.control {
            control.credentials.replace(&identity.chain.certificates, &identity.key_file.key)?;
        }
        Ok(())
    }
}

/// Reads one key from each line that is not empty.
pub(crate) fn read_unlock_keys(path: &Path) -> Result<Vec<UnlockKey>> {
    let (mut text, shown) = (String::new(), path.display());
    let read = File::open(path)
        .and_then(|file| file.take(KEY_FILE_BYTES_MAX + 1).read_to_string(&mut text));
    read.with_context(|| format!("cannot read --unlock-key-file {shown}"))?;
    ensure!(
        text.len() as u64 <= KEY_FILE_BYTES_MAX,
        "--unlock-key-file {shown} is larger than 4 KiB"
    );
    let keys = text.lines().map(trimmed).filter(|line| !line.is_empty()).map(str::parse);
    keys.collect::<Result<_, _>>().with_context(|| {
        format!("--unlock-key-file {shown} must have one key in each line, such as SWMKEY-1-…")
    })
}

impl NodeContext {
    /// Makes the services of a manager available in this process.
    pub(super) fn publish_manager(&self, calls: GrpcCalls) {
        self.publish(true, calls);
    }

    /// The same for the services that a worker can call.
    pub(super) fn publish_worker(&self) -> Result<()> {
        self.publish(false, worker_calls(self.remotes.clone(), self.credentials.client_config()?));
        Ok(())
    }

    fn publish(&self, is_manager: bool, calls: GrpcCalls) {
        let (remotes, sources) = (self.remotes.clone(), address_sources(self));
        let advertised = self.configuration.advertised(self.configuration.listen_remote_api);
        let own = ip_of(&advertised).filter(|ip| !ip.is_unspecified());
        self.links.node_state.send_replace(NodeState::Member(Arc::new(ClusterMember {
            node_id: self.sources.node_id.to_string(),
            is_manager,
            calls,
            address: Box::new(move || {
                own.unwrap_or_else(|| sources().address().into()).to_string()
            }),
            managers: Box::new(move || remotes.peers()),
            tls_info: self.credentials.tls_info(),
        })));
    }
}
