//! A simulation in which the engine of one worker after the other fails. Replicas must reach healthy workers, a
//! singleton must never run twice (DATA-3), and a database must keep its rows and its single writer.

use actors::agent::simulated::EngineFault;
use rand::seq::{IndexedRandom, SliceRandom};

use super::{DataWorld, NODES};
use crate::run::simulate;

const FAULTS: [EngineFault; 5] = [
    EngineFault::Stopped,
    EngineFault::Hung,
    EngineFault::HangsAtStart,
    EngineFault::DiskFull,
    EngineFault::NoRegistry,
];

const APPLICATION: &str = "volumes: {data: }\nservices:
  web: {image: web, deploy: {replicas: 3}}
  clock: {image: clock, x-swarm: {singleton: true}}
  db: {image: db, volumes: ['data:/d'], x-swarm: {sticky: require}}";

const WEB_SLOTS: [&str; 3] = ["a_web.1", "a_web.2", "a_web.3"];

/// Long enough for a task to stall and move, or for a call to a hung engine to end.
const SETTLE_SECONDS: u64 = 90;

/// Goes through all faults in the order of a seed. Panics if an invariant does not hold.
pub(crate) fn run(seed: u64) {
    simulate(async || {
        let mut world = DataWorld::new(seed).await;
        world.expect_one_writer("a_data");
        world.track_rows("a_data");
        world.apply(APPLICATION).await.expect("no fault has begun");
        world.watch(10).await;

        let mut faults = FAULTS;
        faults.shuffle(&mut world.random);
        for fault in faults {
            world.suffer_engine_fault(fault).await;
        }
    });
}

impl DataWorld {
    /// Gives the engine of a worker a fault.
    pub fn break_engine(&self, id: &str, fault: EngineFault) {
        self.nodes[id].machine.break_engine(fault);
    }

    /// Ends the fault of a worker's engine.
    pub fn repair_engine(&self, id: &str) {
        self.nodes[id].machine.repair_engine();
    }

    /// Breaks a random engine while its tasks need successors, and repairs it later.
    async fn suffer_engine_fault(&mut self, fault: EngineFault) {
        let node = *NODES.choose(&mut self.random).expect("there are workers");
        self.break_engine(node, fault);
        self.crash_tasks(node);
        self.watch(SETTLE_SECONDS).await;
        for slot in WEB_SLOTS {
            assert!(!self.hosts(slot).is_empty(), "convergence: {slot} with {fault:?} on {node}");
        }

        self.repair_engine(node);
        self.watch(SETTLE_SECONDS).await;
        for slot in WEB_SLOTS.into_iter().chain(["a_clock.1", "a_db.1"]) {
            let hosts = self.hosts(slot);
            assert!(NODES.contains(&hosts.as_str()), "convergence: {slot} runs on {hosts:?}");
        }
    }
}
