//! A page of a manager's log is set to zero, and the manager continues from the rest, as with `swarmd repair`.

use std::{cell::RefCell, collections::BTreeSet, rc::Rc, time::Duration};

use actors::{
    agent::simulated::SimulatedExecutor,
    log::{
        LogIdentity, OfflineLog, Options, Writer,
        simulated::{SimulatedDisk, TestCipher},
    },
    raft::{as_restored, read_log, write_log},
    store::View,
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};
use tests::{
    node::Node,
    run::simulate,
    world::{Crash, World},
};
use tokio::time::sleep;

use super::SECOND;

const KEY: TestCipher = TestCipher { key: 7 };
const PAGE_BYTES: usize = 4096;

/// The IDs of the services of one state. Each write adds a service.
type ServiceIds = BTreeSet<String>;

fn service_ids(view: &View) -> ServiceIds {
    view.services().map(|service| service.id.to_string()).collect()
}

/// A cluster after a last power cut.
struct StoppedCluster {
    /// The disk of its last leader.
    disk: SimulatedDisk,
    /// Every state that it has committed, the oldest first.
    states: Vec<ServiceIds>,
}

/// Writes through several elections, and for some seeds through snapshots.
async fn write_history(seed: u64, random: &mut StdRng) -> StoppedCluster {
    let manager_count = if seed.is_multiple_of(2) { 1 } else { 3 };
    let mut world = World::founded_by(manager_count, seed).await;

    let states = Rc::new(RefCell::new(vec![ServiceIds::new()]));
    let recorded = states.clone();
    world.add_checker(move |view| recorded.borrow_mut().push(service_ids(view)));

    for _ in 0..3 {
        world.write(random.random_range(1..50)).await;
        let leader = world.leader().await;
        world.crash([leader], Crash::Power);
        world.start([leader]).await;
    }
    world.write(1).await;
    world.watch(SECOND).await;

    let leader = world.leader().await;
    world.crash(world.members(), Crash::Power);
    let disk = world.cluster.member(leader).borrow().disk();
    StoppedCluster { disk, states: states.take() }
}

/// Sets one of the pages that hold anything to zero.
fn zero_a_page(disk: &SimulatedDisk, random: &mut StdRng) {
    let name = disk.names().into_iter().choose(random).expect("a log has files");
    let mut bytes = disk.bytes(&name);

    let used = bytes.chunks_mut(PAGE_BYTES).filter(|page| page.iter().any(|byte| *byte != 0));
    if let Some(page) = used.choose(random) {
        page.fill(0);
    }
    disk.put(&name, bytes);
}

/// Returns a disk with the log that a repair writes for a state.
async fn repaired_disk(seed: u64, view: &View) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    let budget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };
    let tree = Tree::root("repair", budget, ActorRegistry::default(), |lost| panic!("{lost}"));
    let writer = tree.child("writer", Writer::factory(disk.mount(), KEY, Options::default()));

    let member =
        LogIdentity { raft_id: 1, node_id: "node-1".into(), cluster_id: "cluster1".into() };
    let marked = as_restored(view).expect("a state can be marked");
    write_log(&writer, member, "node-1:4242".into(), &marked).await.expect("the disk is sound");

    tree.abort();
    disk.crash(Crash::Power);
    disk
}

/// Returns whether the damage has cost a write.
async fn damage_and_repair(seed: u64) -> bool {
    let mut random = StdRng::seed_from_u64(seed);
    let StoppedCluster { disk, states } = write_history(seed, &mut random).await;
    zero_a_page(&disk, &mut random);

    let log = OfflineLog::read(disk.mount(), KEY).expect("damage is no error");
    let view = read_log(&log).expect("the intact part can be read");
    let saved = service_ids(&view);
    assert!(states.contains(&saved), "seed {seed}: the cluster has never had this state");

    let has_lost_writes = states.last() != Some(&saved);
    assert!(log.damage.is_some() || !has_lost_writes, "seed {seed}: the loss is not reported");

    let disk = repaired_disk(seed, &view).await;
    let node = Node::start(&disk, SimulatedExecutor::default()).await;
    sleep(5 * SECOND).await;
    assert_eq!(service_ids(&node.store.view()), saved, "seed {seed}");

    node.ask_for(2).await;
    sleep(30 * SECOND).await;
    assert_eq!(node.running(), 2, "seed {seed}: the repaired manager runs new tasks");

    node.abort();
    has_lost_writes
}

#[test]
fn repaired_manager_continues_from_a_state_that_the_cluster_has_had() {
    let outcomes = (0..40).map(|seed| simulate(async || damage_and_repair(seed).await));

    assert_eq!(BTreeSet::from_iter(outcomes), [false, true].into(), "both kinds of damage occur");
}
