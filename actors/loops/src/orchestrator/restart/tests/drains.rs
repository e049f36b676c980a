//! Tasks on drained nodes whose service starts new tasks first. The updater moves them, unless the
//! node goes down or its deadline passes before.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use actors_state::store::{Transaction, View, testing};
use protocol::{
    objects::{Node, Service, TaskState},
    wire::{TaskSpec, UpdateConfig, node_spec::Availability, node_status::State},
};
use tokio::time::sleep;

use super::{
    super::{
        super::testing::{merged, starting_first},
        logic::{IgnoreReason, RestartDecision, affected_tasks},
    },
    LEFT, at, change_node, commit, decided, desired, run, served, service, set_availability, start,
    write,
};

/// A service that starts new tasks first, with these tasks.
fn view_of(tasks: &str) -> View {
    served(&starting_first(service(9, &TaskSpec::default())), tasks)
}

/// Sets the deadline of a drain, in seconds since the start of the test.
fn set_deadline(node: &mut Node, seconds: i64) {
    Arc::make_mut(&mut node.spec).drain_deadline = Some(at(seconds));
}

#[test]
fn running_tasks_stay_until_the_node_is_down_or_the_deadline_passes() {
    let (leaving, replaced) = (LEFT(IgnoreReason::Leaving), RestartDecision::Replace);
    type Change = fn(&mut Node);
    let rows: [(&str, Change, RestartDecision); 9] = [
        ("1:running@drained", |_| {}, leaving),
        ("1:running@drained 1:new", |_| {}, leaving),
        ("1:running@drained", |node| set_deadline(node, 201), leaving),
        ("1:running@drained", |node| set_deadline(node, 200), replaced),
        ("1:running@drained", |node| set_deadline(node, -200), replaced),
        ("1:running@drained 1:new", |node| set_deadline(node, 200), RestartDecision::Finish),
        ("1:running@drained", |node| node.status.set_state(State::Down), replaced),
        ("1:starting@drained", |_| {}, replaced),
        ("1:failed@drained", |_| {}, replaced),
    ];
    for (number, (tasks, change, expected)) in rows.into_iter().enumerate() {
        let view = commit(&view_of(tasks), 100, |tx| change_node(tx, "drained", change));
        assert_eq!(decided(&view, "t1"), expected, "row {number}: {tasks}");
    }
}

#[test]
fn tasks_that_are_left_at_the_deadline_are_replaced() {
    let drain = |node: &mut Node| {
        set_availability(node, Availability::Drain);
        set_deadline(node, 60);
    };
    // A new leader finds the deadline in the store.
    for is_new_leader in [false, true] {
        run(async |tree| {
            let mut view = view_of("1:running@n1");
            if is_new_leader {
                view = commit(&view, 0, |tx| change_node(tx, "n1", drain));
            }
            let store = start(tree, view, Duration::ZERO);
            testing::wait_for_leader(&store).await;
            if !is_new_leader {
                write(&store, move |tx| change_node(tx, "n1", drain)).await;
            }
            sleep(Duration::from_secs(59)).await;
            assert_eq!(desired(&store), [TaskState::RUNNING]);
            sleep(Duration::from_secs(2)).await;
            assert_eq!(desired(&store), [TaskState::SHUTDOWN, TaskState::READY]);
        });
    }
}

#[test]
fn another_update_order_affects_the_tasks_on_drained_nodes() {
    let before = view_of("1:running@drained 2:running@n1");
    let affected = |change: fn(&mut Service)| {
        let mut service = Service::clone(before.service(&"s".into()).unwrap());
        change(&mut service);
        let mut transaction = Transaction::begin(&before);
        transaction.update(service).unwrap();
        let sealed = transaction.seal(before.index() + 1, at(9));
        affected_tasks(&sealed.view, &sealed.changes)
    };
    let stops_first = affected(|service| Arc::make_mut(&mut service.spec).update = None);
    assert_eq!(stops_first, BTreeSet::from(["t1".into()]));
    let in_turns = commit(&before, 9, |tx| {
        let mut service = Service::clone(tx.service(&"s".into()).unwrap());
        let update = UpdateConfig { parallelism: 1, ..UpdateConfig::default() };
        Arc::make_mut(&mut service.spec).update = Some(update);
        tx.update(service).unwrap();
    });
    let mut at_once = Service::clone(in_turns.service(&"s".into()).unwrap());
    Arc::make_mut(&mut at_once.spec).update = None;
    let mut transaction = Transaction::begin(&in_turns);
    transaction.update(at_once).unwrap();
    let sealed = transaction.seal(in_turns.index() + 1, at(9));
    assert_eq!(affected_tasks(&sealed.view, &sealed.changes), stops_first);
    assert!(affected(|service| service.update_iteration = 9).is_empty());
    let with = |update| {
        move |tx: &mut Transaction| {
            let mut service = Service::clone(tx.service(&"s".into()).unwrap());
            Arc::make_mut(&mut service.spec).update = update;
            tx.update(service).unwrap();
        }
    };
    let starts_first = before.service(&"s".into()).unwrap().spec.update;
    let (view, undone) = merged(&before, with(None), with(starts_first));
    assert_eq!(affected_tasks(&view, &undone), stops_first);
}
