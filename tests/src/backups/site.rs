//! One cluster of the simulation, with its checkers.

use std::{cell::RefCell, collections::BTreeSet, mem, rc::Rc, sync::Arc};

use actors::{
    backups::{BackupContext, traits::SharedBackupStorage},
    environment::{Clock, Entropy, Environment},
    store::View,
};
use protocol::objects::unix_nanos;

use super::{
    checks::BackupCheckers,
    destination::ClusterName,
    restic::{NodeJournal, NodeRestic},
};
use crate::data::DataWorld;

const NANOS_PER_MILLISECOND: i64 = 1_000_000;

pub(super) struct Site {
    pub(super) name: ClusterName,
    pub(super) world: DataWorld,
    pub(super) journal: Rc<RefCell<NodeJournal>>,
    pub(super) checkers: BackupCheckers,
    /// The newest state that was ever seen. The managers that remain after a crash may not have it yet.
    pub(super) view: View,
    /// The nodes that the operator has given up.
    pub(super) lost_nodes: BTreeSet<&'static str>,
    storage: SharedBackupStorage,
}

impl Site {
    pub(super) fn new(name: ClusterName, world: DataWorld, storage: SharedBackupStorage) -> Self {
        let site = Self {
            name,
            world,
            journal: Rc::default(),
            checkers: BackupCheckers::default(),
            view: View::default(),
            lost_nodes: BTreeSet::new(),
            storage,
        };

        site.world.workers().into_iter().for_each(|node| site.install_restic(node));
        site
    }

    pub(super) async fn add_worker(&mut self, node: &'static str) {
        self.world.add_worker(node).await;
        self.install_restic(node);
    }

    fn install_restic(&self, node: &'static str) {
        let restic = NodeRestic { node, journal: self.journal.clone() };
        self.world.disk(node).snapshot_program.get_or_init(|| Box::new(restic));
    }

    /// Returns how many snapshots and restores its nodes are working on.
    pub(super) fn transfers(&self) -> usize {
        Rc::strong_count(&self.journal) - 1 - self.world.workers().len()
    }

    /// Returns the time of its wall clocks, which agree.
    pub(super) fn now(&self) -> i64 {
        unix_nanos(&self.world.cluster.member(1).borrow().clock().now()) / NANOS_PER_MILLISECOND
    }

    /// Takes the newest state of the managers, and returns the one before.
    pub(super) fn advance_view(&mut self) -> View {
        let found = self.world.view();
        let newest = if found.index() > self.view.index() { found } else { self.view.clone() };

        mem::replace(&mut self.view, newest)
    }

    /// Returns what the leader's service for backups works with during one call, if a manager leads.
    pub(super) fn context(&self, entropy: u64) -> Option<BackupContext> {
        let leader = self.world.cluster.leading()?.borrow();
        let broker = leader.dispatcher()?.exec_broker().clone();
        let environment =
            Environment { clock: Arc::new(leader.clock().clone()), entropy: Entropy::new(entropy) };

        Some(BackupContext::new(leader.store()?, broker, self.storage.clone(), environment))
    }
}
