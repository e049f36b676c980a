//! Which tasks are rejected, as tables, and the actor on a paused clock.

use std::sync::Arc;

use actors_runtime::{environment::testing::environment, supervision::Tree};
use actors_state::reconciler::ControlLoop;
use actors_state::store::Store;
use actors_state::store::testing;
use protocol::{
    generic::GenericResources,
    objects::{Node, Object, Service, Task, TaskState},
    wire::{
        ResourceRequirements, Resources, TaskSpec, node_spec::Availability, node_status::State,
    },
};
use tokio::time::sleep;

use super::{
    super::testing::{
        at, change, change_node, commit, constrained, label, merged, observe, offer, run, served,
        service, set_availability, tasks, view,
    },
    logic::{affected_nodes, misplaced, reject},
    *,
};

const SSD: &str = "node.labels.disk == ssd";

/// The tasks that node `n1` can no longer run.
fn misplaced_on_n1(view: &View) -> String {
    let MisplacedTasks { disallowed, crowded_out } = misplaced(view, &"n1".into());
    let tasks = disallowed.iter().chain(&crowded_out);
    tasks.map(|task| task.id.as_str()).collect::<Vec<_>>().join(" ")
}

fn with_n1(view: &View, change: impl FnOnce(&mut Node)) -> View {
    commit(view, 0, |tx| change_node(tx, "n1", change))
}

#[test]
fn tasks_whose_constraints_no_longer_hold_are_misplaced() {
    let words = "1:running@n1 2:assigned@n1 3:preparing>ready@n1 4:pending@n1 5:complete@n1 \
                 6:running>shutdown@n1 7:running@n2";
    let without = served(&service(9, &constrained(SSD)), words);
    assert_eq!(misplaced_on_n1(&without), "t1 t2 t3");
    assert_eq!(misplaced_on_n1(&with_n1(&without, |node| label(node, "disk", "ssd"))), "");
    for availability in [Availability::Pause, Availability::Drain] {
        let inactive = with_n1(&without, |node| set_availability(node, availability));
        assert_eq!(misplaced_on_n1(&inactive), "", "{availability:?}");
    }
}

#[test]
fn a_node_must_satisfy_the_constraints_of_the_service_or_those_of_the_task() {
    const HOLDS: &str = "node.id == n1";
    for (row, of_service, own, expected) in [
        ("relaxed by an update that replaces no task", Some(HOLDS), SSD, ""),
        ("outdated, the updater replaces it", Some(SSD), HOLDS, ""),
        ("neither holds", Some(SSD), SSD, "t1"),
        ("no service, its own hold", None, HOLDS, ""),
        ("no service, its own do not hold", None, SSD, "t1"),
    ] {
        let service = of_service.map(|text| Object::from(service(1, &constrained(text))));
        let tasks = tasks("1:running@n1", &constrained(own)).into_iter().map(Object::from);
        assert_eq!(misplaced_on_n1(&view(tasks.chain(service))), expected, "{row}");
    }
}

#[test]
fn constraints_on_the_labels_of_an_unreachable_engine_do_not_count() {
    const ZONE: &str = "Engine.Labels.zone == a";
    for (constraint, status, expected) in [
        (ZONE, "unreachable: connection refused", ""),
        (ZONE, "in swarm mode", "t1"),
        (SSD, "unreachable: connection refused", "t1"),
    ] {
        let view = served(&service(1, &constrained(constraint)), "1:running@n1");
        let view = with_n1(&view, |node| {
            let description = Arc::make_mut(node.description.get_or_insert_default());
            let labels = &mut description.engine.get_or_insert_default().labels;
            labels.insert("swarm.engine".to_owned(), status.to_owned());
        });
        assert_eq!(misplaced_on_n1(&view), expected, "{constraint}, {status}");
    }
}

/// CPU, memory and generic resources.
type Amounts = (i64, i64, &'static str);

fn resources((nano_cpus, memory_bytes, generic): Amounts) -> Resources {
    let generic = generic.parse::<GenericResources>().unwrap_or_default().0;
    Resources { nano_cpus, memory_bytes, generic }
}

/// A view with running tasks on `n1` that have reserved resources.
fn reserved(reservations: &[Amounts]) -> View {
    let words = "1:running@n1 ".repeat(reservations.len());
    let tasks = tasks(&words, &TaskSpec::default()).into_iter().zip(reservations);
    view(tasks.map(|(task, reserved)| {
        let reserved = resources(*reserved);
        let assigned_generic_resources = reserved.generic.clone().into();
        let resources =
            Some(ResourceRequirements { reservations: Some(reserved), ..Default::default() });
        let spec = Arc::new(TaskSpec { resources, ..Default::default() });
        Object::from(Task { spec, assigned_generic_resources, ..task })
    }))
}

#[test]
fn tasks_that_no_longer_fit_beside_those_before_them_are_misplaced() {
    let rows: [(_, &[Amounts], _); 8] = [
        ("everything fits", &[(2, 50, "fpga=3"), (2, 50, "gpu=a,gpu=b")], ""),
        ("CPU", &[(3, 0, ""), (2, 0, ""), (1, 0, "")], "t2"),
        ("memory", &[(0, 60, ""), (0, 60, ""), (0, 40, "")], "t2"),
        ("a counted resource", &[(0, 0, "fpga=2"), (0, 0, "fpga=2"), (0, 0, "fpga=1")], "t2"),
        ("a named resource", &[(0, 0, "gpu=a"), (0, 0, "gpu=a"), (0, 0, "gpu=b")], "t2"),
        ("a name that the node no longer has", &[(0, 0, "gpu=c"), (1, 0, "")], "t1"),
        ("a number instead of names", &[(0, 0, "gpu=1"), (1, 0, "")], "t1"),
        ("a misplaced task reserves nothing", &[(5, 100, "gpu=a"), (4, 100, "gpu=a")], "t1"),
    ];
    for (row, reservations, expected) in rows {
        let view = reserved(reservations);
        let offered = resources((4, 100, "fpga=3,gpu=a,gpu=b"));
        let view = with_n1(&view, |node| offer(node, offered));
        assert_eq!(misplaced_on_n1(&view), expected, "{row}");
    }
    assert_eq!(misplaced_on_n1(&reserved(&[(0, 0, ""), (1, 0, "")])), "t2", "no description");
}

#[test]
fn a_misplaced_task_is_rejected_once_and_keeps_its_desired_state() {
    let before = served(&service(1, &constrained(SSD)), "1:running@n1");
    let after = commit(&before, 200, |tx| {
        let mut capacity = TransactionCapacity::new();
        assert!(reject(tx, &"n1".into(), false, at(200), &mut capacity).unwrap());
    });
    let task = after.task(&"t1".into()).unwrap();
    assert_eq!((task.status.state, task.desired_state), (TaskState::REJECTED, TaskState::RUNNING));
    assert_eq!(&*task.status.message, "task rejected by constraint enforcer");
    assert_eq!(&*task.status.err, "assigned node no longer meets constraints");
    assert_eq!((task.status.timestamp, task.status.applied_at), (Some(at(200)), Some(at(200))));
    assert_eq!(misplaced_on_n1(&after), "");
}

#[test]
fn nodes_are_examined_after_relevant_changes_and_assignments_that_may_ignore_them() {
    let before = served(&service(1, &constrained(SSD)), "1:pending 2:pending");
    let before = with_n1(&before, |node| label(node, "disk", "ssd"));
    let affected = |write: &dyn Fn(&mut Transaction)| {
        let mut transaction = Transaction::begin(&before);
        write(&mut transaction);
        let sealed = transaction.seal(before.index() + 1, at(9));
        let nodes = affected_nodes(&sealed.view, &sealed.changes);
        nodes.iter().map(|id| id.as_str()).collect::<Vec<_>>().join(" ")
    };
    let changed = |change: fn(&mut Node)| affected(&|tx| change_node(tx, "n1", change));
    assert_eq!(changed(|node| label(node, "x", "y")), "n1");
    assert_eq!(changed(|node| offer(node, Resources::default())), "n1");
    assert_eq!(changed(|node| node.role = 1), "n1");
    assert_eq!(changed(|node| node.status.addr = "10.0.0.1".to_owned()), "n1");
    assert_eq!(changed(|node| node.status.set_state(State::Unknown)), "");
    let assigned =
        |node: &str| affected(&|tx| change(tx, "t1", |task| observe(task, node, "assigned")));
    assert_eq!(assigned("n1"), "n1", "the node may have changed after the decision");
    assert_eq!(assigned("n2"), "", "the node is as old as the task");
}

#[test]
fn constraint_that_is_undone_within_one_event_is_examined() {
    let before = served(&service(1, &constrained(SSD)), "1:running@n1");
    let with = |spec| {
        move |tx: &mut Transaction| {
            let mut changed = service(1, &spec);
            changed.meta = tx.service(&changed.id).unwrap().meta;
            tx.update(changed).unwrap();
        }
    };
    let (view, changes) = merged(&before, with(Default::default()), with(constrained(SSD)));
    assert_eq!(affected_nodes(&view, &changes), ["n1".into()].into());
}

/// Starts the actor.
fn start(tree: &Tree, view: View) -> Store {
    let store = testing::start(tree, view);
    ControlLoop::start(tree, &store, &environment(), ConstraintEnforcer::new);
    store
}

fn states(store: &Store) -> Vec<TaskState> {
    store.view().tasks().map(|task| task.status.state).collect()
}

async fn set(store: &Store, id: &'static str, change: impl FnOnce(&mut Node) + Send + 'static) {
    let changed = store.transact(move |tx| {
        change_node(tx, id, change);
        Ok::<_, ()>(())
    });
    changed.await.unwrap();
}

#[test]
fn only_a_lasting_shortage_of_resources_rejects_tasks() {
    let (running, rejected) = (TaskState::RUNNING, TaskState::REJECTED);
    run(async |tree| {
        let view = reserved(&[(2, 50, ""), (2, 50, "")]);
        let offering = |cpus| move |node: &mut Node| offer(node, resources((cpus, 100, "")));
        let store = start(tree, with_n1(&view, offering(4)));
        testing::wait_for_leader(&store).await;
        // The CPUs that the node offers, for how many seconds, and the state of the second task
        // afterwards.
        for (cpus, seconds, expected) in [
            (4, 100, running),
            (3, 55, running),
            (4, 5, running),
            (3, 59, running),
            (3, 12, rejected),
        ] {
            set(&store, "n1", offering(cpus)).await;
            sleep(Duration::from_secs(seconds)).await;
            assert_eq!(states(&store), [running, expected], "{cpus} CPUs for {seconds} s");
        }
    });
}

#[test]
fn a_removed_label_rejects_the_tasks_that_need_it() {
    run(async |tree| {
        let view = served(&service(2, &constrained(SSD)), "1:running@n1 2:running@n2");
        let view = commit(&view, 0, |tx| {
            for id in ["n1", "n2"] {
                change_node(tx, id, |node| label(node, "disk", "ssd"));
            }
        });
        let store = start(tree, view);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(states(&store), [TaskState::RUNNING, TaskState::RUNNING]);
        set(&store, "n2", |node| label(node, "disk", "hdd")).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(states(&store), [TaskState::RUNNING, TaskState::REJECTED]);
    });
}

#[test]
fn a_new_leader_rejects_the_tasks_whose_label_is_already_gone() {
    run(async |tree| {
        let view = served(&service(2, &constrained(SSD)), "1:running@n1 2:running@n2");
        let store = start(tree, with_n1(&view, |node| label(node, "disk", "ssd")));
        sleep(Duration::from_secs(1)).await;
        assert_eq!(states(&store), [TaskState::RUNNING, TaskState::REJECTED]);
    });
}

#[test]
fn a_rollback_rejects_the_tasks_that_only_the_later_constraints_allowed() {
    run(async |tree| {
        let relaxed = Object::from(service(1, &TaskSpec::default()));
        let tasks = tasks("1:running@n1", &constrained(SSD)).into_iter().map(Object::from);
        let store = start(tree, view(tasks.chain([relaxed])));
        sleep(Duration::from_secs(1)).await;
        assert_eq!(states(&store), [TaskState::RUNNING]);
        let returned = store.transact(|tx| {
            let meta = tx.service(&"s".into()).expect("it exists").meta;
            tx.update(Service { meta, ..service(1, &constrained(SSD)) })
        });
        returned.await.unwrap();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(states(&store), [TaskState::REJECTED]);
    });
}
