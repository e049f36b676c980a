//! Three managers with the production image keeper, and clients that push and remove images. The checks of IMAGE-1
//! and IMAGE-2 look at the disks, not at what the managers believe.
//!
//! The keeper is the actor of each manager that fetches missing blobs and deletes unused ones. A
//! host is the simulated disk and connectivity of a manager.

mod checks;
mod clients;
mod disks;
mod faults;
#[cfg(test)]
mod tests;

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, sync::Arc};

use actors::{
    agent::simulated::SimulatedExecutor,
    images::{ImageKeeper, ImageReplication},
    supervision::{ActorRegistry, Tree},
    tree::CORE,
};
use protocol::swarm::StoredImage;
use tokio::task::AbortHandle;

use self::disks::{DiskCondition, HostAccess, SharedHost};
pub(crate) use self::faults::run;
use crate::{
    cluster::{Cluster, FOUNDERS},
    fault_plan::{Crash, CutDirection},
    faults::ways,
    trace::{Filter, Trace},
};

/// What ends when a manager crashes.
struct ImageDaemon {
    keeper: Tree,
    /// The calls of clients that it answers.
    calls: Vec<AbortHandle>,
}

/// The managers, by raft ID, and what they have promised to clients.
struct ImageWorld {
    cluster: Cluster,
    hosts: BTreeMap<u64, SharedHost>,
    daemons: BTreeMap<u64, ImageDaemon>,
    /// The images whose push has succeeded, and that no client has tried to remove. The oldest comes first.
    acknowledged: Rc<RefCell<Vec<StoredImage>>>,
    pushes_begun: u32,
}

impl ImageWorld {
    /// Starts the managers, and gives them time to elect a leader.
    async fn new(seed: u64) -> Self {
        let cluster = Cluster::new(seed, FOUNDERS, Trace::new(Filter::default()));
        cluster.lead_with_loops(SimulatedExecutor::default());
        let hosts = (1..=FOUNDERS).map(|manager| (manager, SharedHost::default())).collect();

        let mut world = Self {
            cluster,
            hosts,
            daemons: BTreeMap::new(),
            acknowledged: Rc::default(),
            pushes_begun: 0,
        };
        world.heal().await;
        world.watch_seconds(10).await;
        world
    }

    fn leader(&self) -> Option<u64> {
        Some(self.cluster.leading()?.borrow().id)
    }

    /// Ends all faults, and starts the managers that have crashed.
    async fn heal(&mut self) {
        self.cluster.network.set_cut(Default::default());
        self.cluster.start_all().await;

        for manager in 1..=FOUNDERS {
            self.hosts[&manager].send_modify(|host| host.is_cut_off = false);
            self.set_disk(manager, DiskCondition::Good);
            if !self.daemons.contains_key(&manager) {
                self.start_keeper(manager);
            }
        }
    }

    /// Starts the keeper of a running manager, and lets the manager answer calls about images.
    fn start_keeper(&mut self, manager: u64) {
        let replication = self.replication_of(manager);
        self.hosts[&manager].send_modify(|host| host.daemon = Some(replication.clone()));

        let name = format!("images-{manager}");
        let keeper = Tree::root(&name, CORE, ActorRegistry::default(), |lost| panic!("{lost}"));
        keeper.child_with_address("image-keeper", move |_, own| {
            ImageKeeper::new(replication.clone(), own)
        });

        self.daemons.insert(manager, ImageDaemon { keeper, calls: Vec::new() });
    }

    /// Connects the store and raft of a running manager with the simulated disks.
    fn replication_of(&self, manager: u64) -> ImageReplication {
        let machine = self.cluster.member(manager).borrow();
        let access = Arc::new(HostAccess {
            own: self.hosts[&manager].clone(),
            hosts: self.hosts.clone(),
            clock: machine.clock().clone(),
        });

        ImageReplication {
            store: machine.store().expect("the manager runs"),
            group: machine.raft_group().expect("the manager runs"),
            raft: machine.peer().expect("the manager runs").recipient(),
            clock: Arc::new(machine.clock().clone()),
            blobs: access.clone(),
            peers: access,
            // A real manager searches for unused images on another thread. The simulation has only
            // one thread, so the search runs in place.
            run_search: |search| Box::pin(async { search() }),
        }
    }

    /// Cuts the power of a manager. Its blobs stay.
    fn crash(&mut self, manager: u64) {
        let Some(daemon) = self.daemons.remove(&manager) else { return };

        daemon.keeper.abort();
        daemon.calls.iter().for_each(AbortHandle::abort);
        self.hosts[&manager].send_modify(|host| host.daemon = None);
        self.cluster.member(manager).borrow_mut().crash(Crash::Power);
    }

    /// Cuts a manager off from the other managers, for both raft and blobs. Ends any earlier
    /// partition.
    fn cut_off(&self, manager: u64) {
        self.cut_off_from_raft(manager);
        self.hosts[&manager].send_modify(|host| host.is_cut_off = true);
    }

    /// Cuts only the raft connections of a manager, so that its store falls behind while blobs can
    /// still be copied. Ends any earlier partition.
    fn cut_off_from_raft(&self, manager: u64) {
        let cut = ways(&[manager].into(), &self.cluster.numbers(), CutDirection::Both);
        self.cluster.network.set_cut(cut);

        for host in self.hosts.values() {
            host.send_modify(|host| host.is_cut_off = false);
        }
    }

    fn set_disk(&self, manager: u64, condition: DiskCondition) {
        self.hosts[&manager].send_modify(|host| host.disk = condition);
    }

    fn lose_blobs(&self, manager: u64) {
        self.hosts[&manager].send_modify(|host| host.blobs.clear());
    }
}

impl Drop for ImageWorld {
    /// Breaks the reference cycle between hosts and daemons, which would leak the memory of every
    /// seed.
    fn drop(&mut self) {
        for host in self.hosts.values() {
            host.send_modify(|host| host.daemon = None);
        }
    }
}
