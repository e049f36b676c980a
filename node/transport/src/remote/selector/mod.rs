//! The manager selector of this node's agent. It selects the manager in this process while that is the
//! leader, and otherwise the first remote manager that answers. Managers that are not the leader forward the
//! calls.

mod connection;
mod dedicated_thread;
mod removal;
mod task_lists;
#[cfg(test)]
mod tests;

use std::{cell::RefCell, rc::Rc, sync::Arc};

use actors_agent::agent::traits::{
    self, HeartbeatJob, Manager, ManagerError, ManagerFuture, SessionUpdate,
};
use actors_runtime::environment::Environment;
use actors_sessions::dispatcher::LocalSelector;
use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, ready};
use protocol::{
    id::NodeId,
    wire::{NodeRole, issuance_status},
};
use rand::{RngExt, rngs::StdRng};
use rustls::ClientConfig;

use self::connection::RemoteDispatcherConnection;
pub use self::{dedicated_thread::DedicatedThread, removal::Removal};
pub use crate::managers::persistent_remotes::PersistentRemotes;
use crate::{managers::persistent_remotes::ObservedAttempt, staggered::first_success};

/// Receives what managers report about this node. The agent calls it on its own thread, so it must not block.
pub trait NodeUpdateHandler: 'static {
    /// The node object has changed: its current role, not the desired one, and the state of its certificate.
    fn on_node_changed(&self, role: NodeRole, certificate: issuance_status::State);

    /// A manager has sent the trusted root certificates, in PEM. They may be unchanged.
    fn on_root_changed(&self, pem: Bytes);

    /// The cluster has removed this node, and all its tasks are removed.
    fn on_removed(&self);

    /// Another machine uses the identity of this node. The leader's `error` names both machines.
    fn on_duplicate(&self, error: String);
}

/// Ignores all reports.
impl NodeUpdateHandler for () {
    fn on_node_changed(&self, _: NodeRole, _: issuance_status::State) {}

    fn on_root_changed(&self, _: Bytes) {}

    fn on_removed(&self) {}

    fn on_duplicate(&self, _: String) {}
}

/// The dependencies of a [`WeightedSelector`].
pub struct SelectorConfig {
    /// This node. The selector never selects it as a remote manager.
    pub own: NodeId,
    /// The dispatcher in this process, if this node is a manager.
    pub local: Option<LocalSelector>,
    /// The TLS configuration with this node's certificate.
    pub tls: Arc<ClientConfig>,
    /// The thread that sends heartbeats.
    pub heartbeat_thread: DedicatedThread,
    /// The known managers and their weights.
    pub remotes: PersistentRemotes,
    /// Whether the cluster has removed this node.
    pub removal: Removal,
    /// The source of randomness.
    pub environment: Environment,
    /// Receives what managers report about this node.
    pub listener: Rc<dyn NodeUpdateHandler>,
}

/// Selects among the known managers by weight.
pub struct WeightedSelector {
    own: NodeId,
    local: Option<LocalSelector>,
    tls: Arc<ClientConfig>,
    heartbeat_thread: DedicatedThread,
    remotes: PersistentRemotes,
    removal: Removal,
    random: RefCell<StdRng>,
    listener: Rc<dyn NodeUpdateHandler>,
}

impl WeightedSelector {
    /// Creates a selector from its dependencies.
    pub fn new(config: SelectorConfig) -> Self {
        let SelectorConfig {
            own,
            local,
            tls,
            heartbeat_thread,
            remotes,
            removal,
            environment,
            listener,
        } = config;
        let random = RefCell::new(environment.entropy.fork("remote/managers", 0));
        Self { own, local, tls, heartbeat_thread, remotes, removal, random, listener }
    }
}

impl traits::ManagerSelector for WeightedSelector {
    fn select(&self) -> ManagerFuture<Arc<dyn Manager>> {
        if let Some(local) = self.local.as_ref().and_then(LocalSelector::leading) {
            return Box::pin(ready(Ok(local)));
        }
        if self.removal.is_known() {
            let refusal = "the certificate of a removed node is not renewed".to_owned();
            return Box::pin(ready(Err(ManagerError::Removed(refusal))));
        }

        let draw = self.random.borrow_mut().random();
        let connect = |remote| {
            let remotes = self.remotes.clone();
            let tls = self.tls.clone();
            let thread = self.heartbeat_thread.clone();
            let removal = self.removal.clone();
            async move {
                // Unless it succeeds, the attempt counts against the manager, even if it is only
                // dropped because another manager has answered first.
                let attempt = ObservedAttempt::new(remotes, remote);
                RemoteDispatcherConnection::connect(attempt, tls, thread, removal).await
            }
        };
        let attempts = self.remotes.in_order(&self.own, draw).into_iter().map(connect).collect();

        Box::pin(async move {
            match first_success(attempts).await {
                Some(Ok(connection)) => Ok(Arc::new(connection) as Arc<dyn Manager>),
                Some(Err(error)) => Err(error),
                None => Err(ManagerError::Failed("no remote hosts provided".to_owned())),
            }
        })
    }

    fn apply_update(&self, update: SessionUpdate) {
        match update {
            SessionUpdate::Managers(managers) => self.remotes.update(&managers),
            SessionUpdate::Node(node) => {
                let certificate = node.certificate.as_ref();
                let state = certificate.and_then(|certificate| certificate.status.as_ref());
                let state = state.map_or(issuance_status::State::Unknown, |status| status.state());
                self.listener.on_node_changed(node.role(), state);
            }
            SessionUpdate::Root(pem) => self.listener.on_root_changed(pem),
            // Nothing on this node encrypts networks yet.
            SessionUpdate::Keys(_) => {}
            SessionUpdate::Removed => self.listener.on_removed(),
            SessionUpdate::Duplicate(error) => self.listener.on_duplicate(error),
        }
    }

    fn run_heartbeats(&self, heartbeats: HeartbeatJob) -> LocalBoxFuture<'static, ManagerError> {
        let ended = self.heartbeat_thread.run(heartbeats);
        Box::pin(async move {
            let gone = || ManagerError::Failed("the heartbeats' thread is gone".to_owned());
            ended.await.unwrap_or_else(gone)
        })
    }
}
