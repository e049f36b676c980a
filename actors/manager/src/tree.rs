//! The supervision trees of a node. This file starts every actor that runs as long as its node,
//! except those of the agent. Each struct is a tree or a part of one, with its fields in start order.

use std::time::Duration;

pub use crate::leadership::loops::{LOOPS, LeaderDependencies};
use crate::leadership::{Leadership, OnFatal};
pub use actors_runtime::supervision::AGENT;
use actors_runtime::{
    environment::Environment,
    supervision::{Address, RestartBudget, Tree},
};
use actors_security::bootstrap::BootstrapSource;
use actors_state::{
    log::{Cipher, Disk, Options, Writer},
    raft::{Config, RaftDependencies, RaftNode},
    store::{CommittedState, MemoryStore, Store},
};

/// The log of a manager. It runs on its own thread, because syncs block it.
pub const LOG: RestartBudget = RestartBudget { restarts: 3, window: Duration::from_secs(60) };
/// Raft and the store, which restart together.
pub const CORE: RestartBudget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };

/// The tree of the actor that makes log entries durable.
pub struct LogTree {
    /// The only writer of the raft directory.
    pub writer: Address<Writer>,
}

impl LogTree {
    /// Starts the log in `tree`.
    pub fn start(tree: &Tree, disk: impl Disk, cipher: impl Cipher, options: Options) -> Self {
        Self { writer: tree.child("writer", Writer::factory(disk, cipher, options)) }
    }
}

/// The tree of the actors that agree on log entries and apply them.
pub struct CoreTree {
    /// Applies entries and runs transactions.
    pub memory: Address<MemoryStore>,
    /// The member of the raft group.
    pub raft: Address<RaftNode>,
    /// The handle on `memory`.
    pub store: Store,
}

impl CoreTree {
    /// Starts store and raft in a tree inside `tree`, in which they restart together. `link`
    /// receives the store and returns the other dependencies of raft.
    pub async fn start(
        tree: &Tree,
        environment: &Environment,
        config: Config,
        link: impl AsyncFnOnce(&Store, Address<MemoryStore>, CommittedState) -> RaftDependencies,
    ) -> Self {
        let unit = tree.one_for_all("core", CORE);
        let published = CommittedState::default();
        let memory = MemoryStore::factory(published.clone(), environment.clone());
        let memory = unit.child("store", memory);
        let store = Store::new(memory.clone(), published.clone());
        let links = link(&store, memory.clone(), published).await;
        let raft = unit.child_with_address("raft", RaftNode::factory(config, links));
        Self { memory, raft, store }
    }
}

/// The tree of the actor that follows changes of leadership.
pub struct LoopsTree {
    /// Starts and stops the control loops of a leader.
    pub leadership: Address<Leadership>,
}

impl LoopsTree {
    /// Starts the leadership actor. The control loops of a leader run in a tree inside `tree`.
    pub fn start(
        tree: &Tree,
        store: Store,
        parts: LeaderDependencies,
        bootstrap: Box<dyn BootstrapSource>,
        on_fatal: OnFatal,
    ) -> Self {
        let factory = Leadership::factory(store, parts, bootstrap, on_fatal, tree.clone());
        Self { leadership: tree.child("leadership", factory) }
    }
}
