//! The pace of drains, and their deadlines by the clock of the leader.

use std::time::Duration;

use actors_runtime::{
    environment::testing::BEGINNING,
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use actors_state::store::{Store, testing};
use prost_types::Timestamp;
use protocol::{
    id::NodeId,
    objects::Node,
    wire::{
        self, NodeSpec,
        node_spec::Availability::{self, Active, Drain, Pause},
    },
};
use tokio::task::LocalSet;

use super::{View, write};
use crate::control::logic::node::{self, ManagerStatuses};

/// An availability, and a deadline in seconds since 1970.
type DrainSpec = (Availability, Option<i64>);

fn spec((availability, deadline): DrainSpec) -> NodeSpec {
    let drain_deadline = deadline.map(|seconds| Timestamp { seconds, nanos: 0 });
    NodeSpec { availability: availability.into(), drain_deadline, ..NodeSpec::default() }
}

/// Replaces the spec of a new node. Returns its deadline in seconds since the start of the test.
async fn deadline(store: &Store, id: NodeId, before: DrainSpec, after: DrainSpec) -> Option<i64> {
    let new = wire::Node {
        id: id.as_str().to_owned(),
        spec: Some(spec(before)),
        ..wire::Node::default()
    };
    store.transact(|tx| tx.create(Node::from(new))).await.unwrap();
    let stored = |view: View| view.node(&id).unwrap().as_ref().clone();
    let version = stored(store.view()).meta.version;
    let updated = id.clone();
    let updated = store.transact(move |tx| {
        node::update(tx, updated.as_str(), version, spec(after), &ManagerStatuses::new())
    });
    updated.await.unwrap();
    stored(store.view()).spec.drain_deadline.map(|deadline| deadline.seconds - BEGINNING)
}

async fn check_deadlines(store: &Store) {
    let at = |seconds| Some(BEGINNING + seconds);
    let rows = [
        ((Active, None), (Drain, Some(0)), Some(0)),
        ((Active, None), (Drain, Some(60)), Some(60)),
        ((Drain, at(90)), (Drain, Some(60)), Some(60)),
        ((Active, None), (Drain, at(90)), Some(90)),
        // Clients that do not know the field leave it out.
        ((Drain, at(90)), (Drain, None), Some(90)),
        ((Drain, at(-90)), (Drain, at(-90)), Some(-90)),
        // It is that of an earlier drain.
        ((Active, None), (Drain, at(-90)), None),
        ((Pause, at(90)), (Drain, None), None),
        ((Drain, at(90)), (Pause, at(90)), None),
        ((Drain, at(90)), (Active, Some(60)), None),
    ];
    for (number, (before, after, expected)) in rows.into_iter().enumerate() {
        let id = NodeId::from(format!("n{number}"));
        let found = deadline(store, id, before, after).await;
        assert_eq!(found, expected, "{before:?}, then {after:?}");
    }
}

#[test]
fn only_the_current_drain_has_a_deadline_and_it_counts_from_the_clock_of_the_leader() {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let budget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, ActorRegistry::default(), |lost| panic!("{lost}"));
        let store = testing::start(&tree, View::default());
        testing::wait_for_leader(&store).await;
        check_deadlines(&store).await;
        tree.stop().await;
    });
}

#[test]
fn a_drain_keeps_the_pace_with_which_it_began() {
    let paced =
        |(availability, paced_drain)| NodeSpec { paced_drain, ..spec((availability, None)) };
    for (before, after, expected) in [
        ((Active, false), (Drain, true), true),
        ((Active, false), (Drain, false), false),
        ((Drain, true), (Drain, false), true),
        ((Drain, true), (Active, true), false),
    ] {
        let new =
            wire::Node { id: "n".to_owned(), spec: Some(paced(before)), ..Default::default() };
        let view = write(&View::default(), |tx| tx.create(Node::from(new))).unwrap();
        let version = view.node(&"n".into()).unwrap().meta.version;
        let managers = ManagerStatuses::new();
        let view = write(&view, |tx| node::update(tx, "n", version, paced(after), &managers));
        let found = view.unwrap().node(&"n".into()).unwrap().spec.paced_drain;
        assert_eq!(found, expected, "{before:?}, then {after:?}");
    }
}
