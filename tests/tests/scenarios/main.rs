//! Named scenarios: past bugs, and situations that operators ask about.

mod agents;
mod automation;
mod backups;
mod certificates;
mod damaged_logs;
mod data;
mod elections;
mod identities;
mod loops;
mod members;
mod recompilation;
mod regressions;
mod roles;
mod stacks;
mod survival;
mod updates;

use std::{
    cell::RefCell,
    collections::BTreeSet,
    fmt::{Debug, Display},
    rc::Rc,
    time::Duration,
};

use actix::{Actor, Context, Handler};
use actors::{
    agent::simulated::SimulatedExecutor,
    log::simulated::{DiskBehavior, SimulatedDisk},
    store::{Store, StoreEvent},
    supervised,
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use futures_util::future::join_all;
use tests::{
    cluster::Cluster,
    fault_plan::{PanicPoint, at},
    node::Node,
    oracle::ClientResult,
    run::{ClusterSetup, RunPlan, simulate},
    workload,
    world::{Crash, CutDirection, World},
};
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

/// Checks that a request has failed with an error that contains a text.
#[track_caller]
fn assert_refused(outcome: Result<impl Debug, impl Display>, expected: &str) {
    let error = outcome.expect_err("the request is refused").to_string();
    assert!(error.contains(expected), "{error}");
}

/// Records every service that the store of a member reports.
struct Subscriber {
    heard: Rc<RefCell<BTreeSet<String>>>,
}

impl Actor for Subscriber {
    type Context = Context<Self>;
}

supervised!(Subscriber, mailbox = 4);

impl Handler<StoreEvent> for Subscriber {
    type Result = ();

    fn handle(&mut self, change: StoreEvent, _: &mut Context<Self>) {
        let mut heard = self.heard.borrow_mut();
        if let StoreEvent::Committed { changes, .. } = &change {
            heard.extend(changes.services.keys().map(ToString::to_string));
        }
        heard.extend(change.view().services().map(|service| service.id.to_string()));
    }
}

fn services(store: &Store) -> BTreeSet<String> {
    store.view().services().map(|service| service.id.to_string()).collect()
}

/// Found by seed 7: raft-rs panics when a member campaigns before it has installed its snapshot.
#[test]
fn a_member_cut_off_while_a_snapshot_reaches_its_slow_disk() {
    simulate(async || {
        let mut world = World::new(11).await;
        world.write(5).await;
        let follower = world.followers().await[0];
        world.crash([follower], Crash::Power);
        world.write(120).await;
        world.slow_disk(follower, 3 * SECOND);
        world.start([follower]).await;
        let arrived = |cluster: &Cluster| cluster.counts.of("seen: snapshot sent") > 0;
        world.watch_until("the log of the others does not reach back that far", arrived).await;
        world.cut_off(follower, CutDirection::Both);
        world.watch(15 * SECOND).await;
        world.end().await;
    });
}

#[test]
fn all_machines_lose_power_repeatedly() {
    simulate(async || {
        let mut world = World::new(12).await;
        for _ in 0..15 {
            world.write(4).await;
            world.crash(world.members(), Crash::Power);
            world.start(world.members()).await;
        }
        world.end().await;
    });
}

#[test]
fn the_leader_is_cut_off_with_writes_in_flight() {
    simulate(async || {
        let mut world = World::new(13).await;
        for direction in [
            CutDirection::Both,
            CutDirection::In,
            CutDirection::Out,
            CutDirection::Both,
            CutDirection::In,
        ] {
            world.write(3).await;
            let leader = world.leader().await;
            world.cut_off(leader, direction);
            world.write(3).await;
            world.mend();
            world.watch(3 * SECOND).await;
        }
        world.end().await;
    });
}

#[test]
fn subscribers_receive_no_writes_of_an_isolated_leader() {
    simulate(async || {
        let mut world = World::new(15).await;
        world.write(3).await;
        let budget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };
        let tree =
            Tree::root("subscribers", budget, ActorRegistry::default(), |lost| panic!("{lost}"));
        let received = Rc::<RefCell<BTreeSet<String>>>::default();
        for member in world.members() {
            let received = received.clone();
            let subscriber = tree.child("one", move |_| Subscriber { heard: received.clone() });
            world.store(member).subscribe("scenario", subscriber.recipient());
        }
        // A subscriber that still processes its first view would not receive uncommitted changes at once.
        world.watch(SECOND).await;
        let leader = world.leader().await;
        let cut_off = world.store(leader);
        world.cut_off(leader, CutDirection::Both);
        let (cluster, oracle) = (world.cluster.clone(), world.oracle.clone());
        let uncommitted: Vec<_> = (0..20).map(|number| format!("doomed-{number}")).collect();
        let create = |name: &String| workload::create(&cluster, &oracle, &cut_off, name.clone());
        join_all(uncommitted.iter().map(create)).await;
        for name in &uncommitted {
            assert_eq!(oracle.of(name), Some(ClientResult::Unknown), "{name} was proposed");
        }
        world.write(3).await;
        world.mend();
        world.watch(5 * SECOND).await;
        world.write(3).await;
        world.watch(5 * SECOND).await;
        let received = received.take();
        assert_eq!(received, services(&cut_off), "what was heard is what is committed");
        assert!(uncommitted.iter().all(|name| !received.contains(name)), "no other member had any");
        tree.abort();
        world.end().await;
    });
}

#[test]
fn concurrent_writes_are_grouped_while_commits_are_slow() {
    simulate(async || {
        let mut world = World::new(16).await;
        world.write(1).await;
        let half = SECOND / 2;
        world.members().into_iter().for_each(|member| world.slow_disk(member, half));
        let (cluster, oracle) = (world.cluster.clone(), world.oracle.clone());
        let (leader, _) = cluster.leader().expect("it has just taken a write");
        let names: Vec<_> = (0..100).map(|number| format!("slow-{number}")).collect();
        let create = |name: &String| workload::create(&cluster, &oracle, &leader, name.clone());
        let began = Instant::now();
        join_all(names.iter().map(create)).await;
        let took = began.elapsed();
        for name in &names {
            assert_eq!(oracle.of(name), Some(ClientResult::Acknowledged), "{name}");
        }
        // A commit waits for the disks of the leader and one follower. The writes are committed in a few
        // groups, and a new log segment needs additional syncs.
        assert!((half..10 * half).contains(&took), "one hundred writes took {took:?}");
        world.end().await;
    });
}

/// The example of `docs/internals/simulation.md`.
#[test]
fn a_leader_that_only_hears_gives_way() {
    simulate(async || {
        let mut world = World::new(12).await;
        world.write(4).await;
        let leader = world.leader().await;
        world.cut_off(leader, CutDirection::Out);
        world.write(4).await;
        world.crash([leader], Crash::Power);
        world.mend();
        world.start([leader]).await;
        world.watch(Duration::from_secs(5)).await;
        world.end().await;
    });
}

/// Every example in the documentation must be one of these tests.
#[test]
fn examples_in_the_documentation_are_tests() {
    let page = include_str!("../../../docs/internals/simulation.md");
    let tests = include_str!("main.rs");
    let lines = |text: &str| {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        lines.collect::<Vec<_>>().concat()
    };
    let tests = lines(tests);
    let examples: Vec<_> = page.split("```rust").skip(1).collect();
    assert_eq!(examples.len(), 2);
    for example in examples {
        let example = example.split("```").next().expect("it ends");
        // The imports of the example differ from those of this file.
        let code = example.split_once("#[test]").map_or(example, |(_, code)| code);
        assert!(tests.contains(&lines(code)), "no test has this example:{code}");
    }
}

/// The other example: a list of faults.
#[test]
fn faults_that_overlap() {
    let faults = vec![
        at(1_200).lasting(800).crash([1, 2], Crash::Power),
        at(1_500).lasting(3_000).partition([3], CutDirection::In),
        at(2_000).death(1, "core/raft", PanicPoint::AfterHandling),
    ];
    RunPlan { seed: 7, time: Duration::from_secs(10), faults, family: ClusterSetup::Members }
        .hold();
}

/// Control loops run on the speculative state, so a slow commit does not make them create tasks twice.
#[test]
fn replicas_are_exact_while_commits_take_half_a_second() {
    simulate(async || {
        let (disk, second) = (SimulatedDisk::new(14), Duration::from_secs(1));
        let node = Node::start(&disk, SimulatedExecutor::default()).await;
        sleep(second * 5).await;
        let half = second / 2;
        disk.set_behavior(DiskBehavior {
            sync_time: half..half + second / 100,
            ..DiskBehavior::default()
        });
        node.ask_for(50).await;
        sleep(second * 60).await;
        let created = node.store.view().tasks().count();
        assert_eq!((created, node.running(), node.machine.running().len()), (50, 50, 50));
        node.ask_for(7).await;
        node.ask_for(9).await;
        sleep(second * 60).await;
        assert_eq!((node.running(), node.machine.running().len()), (9, 9));
        node.abort();
    });
}
