//! The actor with a store that commits slowly.

use std::{cell::Cell, collections::BTreeMap, time::Duration};

use actors_runtime::{
    environment::testing::environment,
    supervision::{
        ActorRegistry, Address, RestartBudget, Tree,
        testing::{PanicPoint, listen, schedule_panic, take_panic_counts},
    },
};
use actors_state::store::{Store, StoreEvent, testing};
use tokio::{task::LocalSet, time::sleep};

use super::*;
use crate::scheduler::Scheduler;

pub(super) fn run(view: View, commits_after: Duration, test: impl AsyncFnOnce(&Store)) {
    run_with_address(view, commits_after, async |store, _| test(store).await);
}

fn run_with_address(
    view: View,
    commits_after: Duration,
    test: impl AsyncFnOnce(&Store, Address<Scheduler>),
) {
    run_with_restarts(0, view, commits_after, test);
}

fn run_with_restarts(
    restarts: u32,
    view: View,
    commits_after: Duration,
    test: impl AsyncFnOnce(&Store, Address<Scheduler>),
) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let budget = RestartBudget { restarts, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, ActorRegistry::default(), |lost| panic!("{lost}"));
        let store = testing::start_slow(&tree, view, commits_after);
        let for_scheduler = store.clone();
        let scheduler = tree.child_with_address("scheduler", move |incarnation, own| {
            Scheduler::new(for_scheduler.clone(), environment(), incarnation, own)
        });
        sleep(Duration::from_millis(10)).await;
        test(&store, scheduler).await;
        tree.stop().await;
    });
}

async fn write(store: &Store, write: impl FnOnce(&mut Transaction) + Send + 'static) {
    let written = store.transact(|tx| {
        write(tx);
        Ok::<_, ()>(())
    });
    written.await.expect("written");
}

fn per_node(store: &Store) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for task in store.view().tasks() {
        *counts.entry(task.node_id.to_string()).or_default() += 1;
    }
    counts
}

#[test]
fn a_thousand_tasks_are_spread_evenly_while_commits_are_slow() {
    let nodes = ["a", "b", "c", "d"].map(|id| plain(id).into());
    let tasks = (0..1000).map(|number| task(&format!("t{number:04}")).into());
    run(with(nodes.into_iter().chain(tasks)), Duration::from_millis(500), async |store| {
        sleep(Duration::from_secs(10)).await;
        let expected = ["a", "b", "c", "d"].map(|id| (id.to_owned(), 250)).into();
        assert_eq!(per_node(store), expected);
        assert!(store.view().tasks().all(|task| task.meta.version > 1));
    });
}

/// SwarmKit waits for 50 ms after the last commit, up to a second. This scheduler does not.
#[test]
fn pending_task_is_assigned_without_delay() {
    run(with([plain("a").into()]), Duration::ZERO, async |store| {
        write(store, |tx| tx.create(task("t")).unwrap()).await;
        sleep(Duration::from_millis(5)).await;
        let view = store.view();
        let state = view.task(&"t".into()).expect("there").status.state;
        assert_eq!(state, TaskState::ASSIGNED, "there is no debounce delay");
    });
}

#[test]
fn reactivated_node_gets_pending_tasks() {
    let objects = [node("a", drained).into(), task("t").into()];
    run(with(objects), Duration::ZERO, async |store| {
        sleep(Duration::from_secs(1)).await;
        let waiting = store.view().task(&"t".into()).expect("there").clone();
        assert_eq!(&*waiting.status.err, "no suitable node (1 node not available for new tasks)");
        let written = store.view().index();
        sleep(Duration::from_secs(600)).await;
        assert_eq!(store.view().index(), written, "nothing changes, nothing is written");
        write(store, |tx| {
            let mut node = tx.node(&"a".into()).expect("there").as_ref().clone();
            node.spec = Arc::default();
            tx.update(node).unwrap();
        })
        .await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(per_node(store), [("a".to_owned(), 1)].into());
    });
}

#[test]
fn resources_of_failed_task_are_assigned_again() {
    let big = |id: &str| reserving(id, 2_000_000_000, 0);
    let objects = [plain("a").into(), running(big("old"), "a").into(), big("new").into()];
    run(with(objects), Duration::ZERO, async |store| {
        sleep(Duration::from_secs(1)).await;
        assert!(store.view().task(&"new".into()).expect("there").node_id.is_empty());
        write(store, |tx| {
            let mut old = tx.task(&"old".into()).expect("there").as_ref().clone();
            old.status.state = TaskState::FAILED;
            tx.update(old).unwrap();
        })
        .await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(store.view().task(&"new".into()).expect("there").node_id.as_str(), "a");
    });
}

#[test]
fn assignment_does_not_overwrite_a_concurrent_change() {
    let objects = [plain("a").into(), plain("b").into()];
    run(with(objects), Duration::from_millis(500), async |store| {
        write(store, |tx| tx.create(task("t")).unwrap()).await;
        // While the assignment is in flight, an orchestrator stops the task.
        write(store, |tx| {
            let mut task = tx.task(&"t".into()).expect("there").as_ref().clone();
            task.desired_state = TaskState::SHUTDOWN;
            tx.update(task).unwrap();
        })
        .await;
        sleep(Duration::from_secs(5)).await;
        let view = store.view();
        let task = view.task(&"t".into()).expect("there");
        assert_eq!(task.desired_state, TaskState::SHUTDOWN);
        assert!(task.status.state <= TaskState::ASSIGNED);
    });
}

#[test]
fn task_is_assigned_once_although_its_node_is_removed() {
    let objects = [plain("a").into()];
    run(with(objects), Duration::from_millis(500), async |store| {
        write(store, |tx| tx.create(task("t")).unwrap()).await;
        let view = store.view();
        assert!(view.task(&"t".into()).expect("there").node_id.is_empty());
        // The task is assigned before or after this write. In both cases the node is gone in the
        // end.
        write(store, |tx| {
            let id = protocol::id::NodeId::from("a");
            tx.remove(protocol::objects::Kind::Node, id.as_id()).unwrap();
            tx.create(plain("b")).unwrap();
        })
        .await;
        sleep(Duration::from_secs(5)).await;
        let view = store.view();
        let task = view.task(&"t".into()).expect("there");
        assert!(["a", "b"].contains(&task.node_id.as_str()), "assigned once");
    });
}

#[test]
fn task_whose_assignment_fails_during_a_resync_is_assigned_later() {
    let view = with([plain("a").into()]);
    run_with_address(view, Duration::from_millis(500), async |store, scheduler| {
        let availability = |availability: Availability| {
            move |tx: &mut Transaction| {
                let mut node = tx.node(&"a".into()).expect("there").as_ref().clone();
                let availability = availability.into();
                node.spec = Arc::new(wire::NodeSpec { availability, ..Default::default() });
                tx.update(node).unwrap();
            }
        };
        let after = |millis| sleep(Duration::from_millis(millis));
        // The scheduler receives the task when the node is already drained in the speculative
        // state. The assignment fails, and a resync begins before the scheduler learns that.
        tokio::join!(
            write(store, |tx| tx.create(task("t")).unwrap()),
            async {
                after(400).await;
                write(store, availability(Availability::Drain)).await;
            },
            async {
                after(700).await;
                store.subscribe("scheduler", scheduler.recipient());
            },
        );
        sleep(Duration::from_secs(5)).await;
        write(store, availability(Availability::Active)).await;
        sleep(Duration::from_secs(5)).await;
        let view = store.view();
        assert_eq!(view.task(&"t".into()).expect("there").node_id.as_str(), "a");
    });
}

/// A scheduler that missed a change assigns tasks to a node that is drained in the speculative
/// state.
#[test]
fn refused_assignment_is_not_retried_immediately() {
    let before = with([plain("a").into(), task("t").into()]);
    let after = with([node("a", drained).into(), task("t").into()]);
    run_with_address(after, Duration::ZERO, async |store, scheduler| {
        let handled = Cell::new(0);
        listen(Some(Box::new(move |_, _| {
            handled.set(handled.get() + 1);
            assert!(handled.get() < 1_000, "it retries without a delay");
        })));
        scheduler.send(StoreEvent::Resync { view: before.clone() }).await.expect("it runs");
        sleep(Duration::from_secs(10)).await;
        listen(None);
        assert!(store.view().task(&"t".into()).expect("there").node_id.is_empty());
        scheduler.send(StoreEvent::Resync { view: store.view() }).await.expect("it runs");
        write(store, |tx| tx.create(plain("b")).unwrap()).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(store.view().task(&"t".into()).expect("there").node_id.as_str(), "b");
    });
}

#[test]
fn reason_of_many_pending_tasks_is_written_once() {
    let tasks = (0..1000).map(|number| reserving(&format!("t{number:04}"), i64::MAX, 0).into());
    let view = with(tasks.chain([plain("a").into()]));
    run(view, Duration::ZERO, async |store| {
        sleep(Duration::from_secs(5)).await;
        let reason = "no suitable node (insufficient resources on 1 node)";
        assert!(store.view().tasks().all(|task| &*task.status.err == reason));
        let written = store.view().index();
        sleep(Duration::from_secs(600)).await;
        assert_eq!(store.view().index(), written);
    });
}

#[test]
fn in_flight_assignment_of_an_earlier_incarnation_counts_on_its_node() {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let budget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, ActorRegistry::default(), |lost| panic!("{lost}"));
        let big = |id: &str| reserving(id, 2_000_000_000, 0);
        let view = with([plain("a").into(), big("1").into(), big("2").into()]);
        let store = testing::start_slow(&tree, view, Duration::from_millis(500));
        sleep(Duration::from_millis(10)).await;
        // The last write of an earlier incarnation.
        let assigned = store.transact(move |tx| {
            let meta = tx.task(&"2".into()).expect("there").meta;
            tx.update(Task { meta, ..running(big("2"), "a") })
        });
        let for_scheduler = store.clone();
        let start = async {
            sleep(Duration::from_millis(10)).await;
            tree.child_with_address("scheduler", move |incarnation, own| {
                Scheduler::new(for_scheduler.clone(), environment(), incarnation, own)
            });
        };
        let (assigned, ()) = tokio::join!(assigned, start);
        assigned.expect("written");
        sleep(Duration::from_secs(5)).await;
        let view = store.view();
        let full = "no suitable node (insufficient resources on 1 node)";
        assert_eq!(&*view.task(&"1".into()).expect("there").status.err, full, "SCHED-2");
        tree.stop().await;
    });
}

#[test]
fn assignment_with_unknown_outcome_is_decided_again() {
    let big = |id: &str| reserving(id, 2_000_000_000, 0);
    let view = with([plain("a").into(), big("1").into(), big("2").into()]);
    // The raft actor panics after it has handled the first write, and has no record of it after its
    // restart.
    schedule_panic("test/raft", PanicPoint::AfterHandling);
    run_with_restarts(1, view, Duration::from_millis(500), async |store, _| {
        sleep(Duration::from_secs(10)).await;
        assert_eq!(take_panic_counts().after_handling, 1);
        let expected = [("", 1), ("a", 1)].map(|(id, count)| (id.to_owned(), count));
        assert_eq!(per_node(store), expected.into(), "the node has room for one of the tasks");
    });
}
