//! Tasks whose constraints allow only the node that is down. They wait for it, and are not restarted when it returns.

use std::{sync::Arc, time::Duration};

use actors_state::store::{Transaction, View};
use protocol::{objects::TaskState, wire::node_spec::Availability};
use tokio::time::sleep;

use super::{
    IgnoreReason, LEFT, RestartDecision, change_node, commit, constrained, decided, desired, run,
    served, service, set_availability, start, write,
};

fn add_label(tx: &mut Transaction, node: &str) {
    change_node(tx, node, |node| {
        let annotations = Arc::make_mut(&mut node.spec).annotations.get_or_insert_default();
        annotations.labels.insert("db".into(), "yes".into());
    });
}

/// A task that needs a label, which only its node has.
fn pinned_task() -> View {
    let view = served(&service(1, &constrained("node.labels.db == yes")), "1:running@down");
    commit(&view, 100, |tx| add_label(tx, "down"))
}

/// Checks that the task stays until a write, and is replaced after it.
fn check_replaced_after(change: fn(&mut Transaction)) {
    run(async |tree| {
        let store = start(tree, pinned_task(), Duration::ZERO);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(desired(&store), [TaskState::RUNNING]);

        write(&store, change).await;
        sleep(Duration::from_secs(1)).await;
        assert!(desired(&store).contains(&TaskState::SHUTDOWN));
    });
}

#[test]
fn task_waits_for_the_only_node_that_can_run_it() {
    assert_eq!(decided(&pinned_task(), "t1"), LEFT(IgnoreReason::Alive));
}

#[test]
fn drain_ends_the_wait() {
    let drained = commit(&pinned_task(), 100, |tx| {
        change_node(tx, "down", |node| set_availability(node, Availability::Drain))
    });
    assert_eq!(decided(&drained, "t1"), RestartDecision::Replace);
}

#[test]
fn task_is_replaced_once_another_node_satisfies_its_constraints() {
    check_replaced_after(|tx| add_label(tx, "n1"));
}

#[test]
fn task_is_replaced_once_its_service_has_no_constraints() {
    check_replaced_after(|tx| {
        let mut service = (**tx.service(&"s".into()).unwrap()).clone();
        Arc::make_mut(&mut service.spec).task.get_or_insert_default().placement = None;
        tx.update(service).unwrap();
    });
}
