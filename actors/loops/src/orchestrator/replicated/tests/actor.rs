//! The actor on a slow store, and beside the other control loops that it shares the store with.

use std::time::Duration;

use actix::{Handler, Message};
use actors_placement::{allocator::Allocator, scheduler::Scheduler};
use actors_runtime::environment::testing::environment;
use actors_state::reconciler::ControlLoop;
use actors_state::store::{CHANGES_PER_TRANSACTION, View, testing};
use protocol::{
    objects::Service,
    wire::{ContainerSpec, restart_policy::RestartCondition, task_spec::Runtime},
};
use tokio::time::sleep;

use super::{
    super::{ReplicatedOrchestrator, UnsettledServices},
    called, full,
};
use crate::orchestrator::testing::{run, runnable, served, service, spec, view};

/// Asks whether replacing a task would cause a scan of all slots.
#[derive(Message)]
#[rtype(result = "bool")]
struct IsUnsettled;

impl Handler<IsUnsettled> for ControlLoop<ReplicatedOrchestrator> {
    type Result = bool;

    fn handle(&mut self, _: IsUnsettled, _: &mut Self::Context) -> bool {
        self.reconciler.unsettled != UnsettledServices::default()
    }
}

#[test]
fn a_service_that_takes_several_passes_converges() {
    run(async |tree| {
        let store = testing::start(tree, full(3_000, 3_000));
        testing::wait_for_leader(&store).await;
        let orchestrator =
            ControlLoop::start(tree, &store, &environment(), |_| ReplicatedOrchestrator::default());
        for replicas in [2_500, 4_000, 10, 0] {
            // The service changes again during the scan.
            for replicas in [replicas + 7, replicas] {
                let written = store.transact(move |tx| {
                    let meta = tx.service(&"s".into()).unwrap().meta;
                    let wish = service(replicas, &spec(RestartCondition::Any, 0));
                    tx.update(Service { meta, ..wish })
                });
                written.await.unwrap();
            }
            sleep(Duration::from_secs(60)).await;
            assert_eq!(runnable(&store.view()) as u64, replicas);
            assert!(!orchestrator.send(IsUnsettled).await.unwrap(), "{replicas}");
        }
    });
}

/// The spec of a large service changes with every commit, so a plan for it is never applied. A service with
/// a higher ID must still get its task.
#[test]
fn a_service_that_changes_continuously_does_not_starve_others() {
    run(async |tree| {
        let store = testing::start_slow(tree, full(1_000, 1_000), Duration::from_millis(100));
        testing::wait_for_leader(&store).await;
        ControlLoop::start(tree, &store, &environment(), |_| ReplicatedOrchestrator::default());
        for round in 0..30 {
            let written = store.transact(move |tx| {
                let meta = tx.service(&"s".into()).unwrap().meta;
                let wish = service(2_000 * (round % 2), &spec(RestartCondition::Any, 0));
                tx.update(Service { meta, ..wish })?;
                if round == 10 { tx.create(called("z", 1)) } else { Ok(()) }
            });
            written.await.unwrap();
        }
        assert_eq!(store.view().tasks_of_service(&"z".into()).count(), 1);
    });
}

/// How many tasks of a large service are created while the tasks of a small one get their nodes.
fn created_beside_a_small_one(replicas: u64, bytes: usize) -> usize {
    run(async |tree| {
        let store = testing::start_slow(tree, view([]), Duration::from_millis(100));
        testing::wait_for_leader(&store).await;
        let of = store.clone();
        tree.child_with_address("allocator", move |incarnation, own| {
            Allocator::new(of.clone(), environment(), incarnation, own)
        });
        let of = store.clone();
        tree.child_with_address("scheduler", move |incarnation, own| {
            Scheduler::new(of.clone(), environment(), incarnation, own)
        });
        ControlLoop::start(tree, &store, &environment(), |_| ReplicatedOrchestrator::default());
        let mut large = called("a", replicas);
        let mut spec = large.spec.as_ref().clone();
        let container = ContainerSpec { dir: "x".repeat(bytes), ..Default::default() };
        spec.task.as_mut().expect("a task").runtime = Some(Runtime::Container(container));
        large.spec = spec.into();
        store.transact(|tx| tx.create(large)).await.unwrap();
        sleep(Duration::from_secs(3)).await;
        let created = || store.view().tasks_of_service(&"a".into()).count();
        let before = created();
        assert!(before > 0 && before < replicas as usize, "it is being created");
        store.transact(|tx| tx.create(called("z", 3))).await.unwrap();
        let have_nodes = |view: &View| {
            let tasks = view.tasks_of_service(&"z".into());
            tasks.filter(|task| !task.node_id.is_empty()).count() == 3
        };
        while !have_nodes(&store.view()) {
            sleep(Duration::from_millis(10)).await;
        }
        created() - before
    })
}

#[test]
fn a_large_service_does_not_delay_a_small_one() {
    // Each of the three loops writes once for the small service, after the transactions in flight.
    let transactions = 8;
    let many = created_beside_a_small_one(20_000, 0);
    assert!(many <= transactions * CHANGES_PER_TRANSACTION, "{many} of many replicas");
    let large = created_beside_a_small_one(200, 700_000);
    assert!(large <= transactions, "{large} with a large spec");
}

#[test]
fn slow_commits_create_each_task_once() {
    run(async |tree| {
        let view = served(&service(0, &spec(RestartCondition::Any, 0)), "");
        let store = testing::start_slow(tree, view, Duration::from_millis(500));
        ControlLoop::start(tree, &store, &environment(), |_| ReplicatedOrchestrator::default());
        sleep(Duration::from_secs(1)).await;
        // At each update, some tasks of the previous one are created but not yet committed.
        for replicas in [6, 300, 301, 250] {
            let written = store.transact(move |tx| {
                let version = tx.service(&"s".into()).unwrap().meta;
                let mut wish = service(replicas, &spec(RestartCondition::Any, 0));
                wish.meta = version;
                tx.update(wish)
            });
            written.await.unwrap();
            sleep(Duration::from_millis(700)).await;
        }
        sleep(Duration::from_secs(10)).await;
        assert_eq!(runnable(&store.view()), 250);
        assert_eq!(store.view().tasks().count(), 301, "none was created in vain");
    });
}

#[test]
fn a_new_leader_creates_only_the_missing_tasks() {
    run(async |tree| {
        let view = served(&service(3, &spec(RestartCondition::Any, 0)), "2:running@n1");
        let store = testing::start(tree, view);
        ControlLoop::start(tree, &store, &environment(), |_| ReplicatedOrchestrator::default());
        sleep(Duration::from_secs(1)).await;
        assert_eq!(runnable(&store.view()), 3);
    });
}
