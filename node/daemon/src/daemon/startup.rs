//! The steps that come before the start of a node's parts: its state directory, its identity, and what the parts share.

use std::{path::Path, sync::Arc};

use actors_manager::monitor::SharedRestarts;
use actors_runtime::environment::Clock;
use actors_security::bootstrap::InitialSettings;
use actors_sessions::dispatcher::DispatcherHandle;
use actors_state::raft::RaftGroup;
use anyhow::{Context, Result};
use arc_swap::ArcSwapOption;
use node_api::metrics::MetricSources;
use node_transport::{
    identity::{Identity, RenewerDependencies},
    join::{self, JoinConfig},
    listen_addresses::ListenAddresses,
    remote::{PersistentRemotes, Removal},
};
use protocol::wire::NodeRole;
use tokio::sync::watch;

use super::{
    DaemonContext, NodeContext,
    agent::data_path_after_join,
    former_log,
    issuer_selector::IssuerSelector,
    links::ProcessLinks,
    removal::{self, ObservedIssuer},
};
use crate::{
    configuration::{Configuration, RaftTiming},
    state_directory::CERTIFICATES,
};

/// Deals with what the previous start has left: its addresses, a partly deleted log, and the mark of a removed node.
pub(super) fn prepare_state_directory(state: &Path, configuration: &Configuration) -> Result<()> {
    ListenAddresses::clear(state)?;
    former_log::finish_deletion(state)?;
    removal::prepare(state, configuration)?;
    Ok(())
}

/// Returns the stored identity of this node, or else a new one. Either way, the node then belongs to a cluster.
pub(super) async fn obtain_identity(
    links: &ProcessLinks,
    configuration: &Configuration,
    clock: &dyn Clock,
) -> Result<Identity> {
    let folder = links.state.folder(CERTIFICATES)?;
    let identity = match links.key_access.identity(&folder, &clock.now())? {
        Some(identity) => identity,
        None => new_identity(&folder, configuration, clock).await?,
    };

    removal::unmark(links.state.path())?;
    Ok(identity)
}

/// Returns an identity from the cluster that this node joins, or that of the first manager of a new cluster.
async fn new_identity(
    folder: &Path,
    configuration: &Configuration,
    clock: &dyn Clock,
) -> Result<Identity> {
    let Some(address) = configuration.join_addr.clone() else {
        return Ok(Identity::open(folder, &clock.now())?);
    };
    let token = configuration.join_token.clone().context(
        "--join-addr requires --join-token; `swarmctl cluster inspect default` \
         shows it on a manager",
    )?;
    let data_path = Some(data_path_after_join(configuration, &address).await);
    let config = JoinConfig { address, token, availability: 0, data_path };
    Ok(join::join(folder, &config, clock).await?)
}

impl NodeContext {
    /// Creates what the agent and the manager of a node share. This starts and connects to nothing.
    pub(super) fn new(
        context: DaemonContext,
        configuration: &Configuration,
        timing: RaftTiming,
        identity: &Identity,
        initial_settings: InitialSettings,
        links: ProcessLinks,
    ) -> Result<Self> {
        let credentials = identity.credentials()?;
        let remotes = PersistentRemotes::open(links.state.path(), configuration.join_addr.clone())
            .context("cannot read state.json in the state directory")?;
        let issuers = Arc::new(IssuerSelector::new(
            remotes.clone(),
            credentials.client_config()?,
            context.environment.clock.clone(),
        ));

        let sources = MetricSources {
            proxy: Default::default(),
            node_id: identity.node_id().clone(),
            cluster_id: identity.cluster_id().clone(),
            network: Arc::default(),
            registry: context.registry.clone(),
            credentials: Some(credentials.clone()),
            manager: Arc::new(ArcSwapOption::empty()),
        };

        Ok(Self {
            context,
            configuration: configuration.clone(),
            timing,
            credentials,
            issuers,
            remotes,
            removal: Removal::new(identity.node_id()).with_can_join(configuration.can_join()),
            dispatcher_handle: DispatcherHandle::new(RaftGroup::default()),
            sources,
            restarts: SharedRestarts::default(),
            force_new_cluster: configuration.force_new_cluster.into(),
            has_former_log: false.into(),
            manager_description: watch::Sender::default(),
            needs_new_private_key: watch::Sender::default(),
            initial_settings,
            state: links.state.clone(),
            links,
        })
    }

    /// Returns what the renewer of this node's certificate needs. It sends the role of each new certificate to `role`.
    pub(super) fn renewer_dependencies(
        &self,
        role: watch::Sender<NodeRole>,
    ) -> Result<RenewerDependencies> {
        let issuer = ObservedIssuer { issuer: self.issuers.clone(), removal: self.removal.clone() };

        Ok(RenewerDependencies {
            folder: self.state.folder(CERTIFICATES)?,
            key_access: self.links.key_access.clone(),
            credentials: self.credentials.clone(),
            issuer: Arc::new(issuer),
            role,
            environment: self.context.environment.clone(),
        })
    }
}
