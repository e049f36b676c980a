//! Which nodes get a task and which lose theirs, as tables, and the actor on a paused clock.

use std::time::Duration;

use actors_runtime::{environment::testing::environment, supervision::Tree};
use actors_state::reconciler::ControlLoop;
use actors_state::store::Store;
use actors_state::store::{CHANGES_PER_TRANSACTION, Changes, testing};
use protocol::{
    objects::{Kind, Node, Service, TaskState},
    release::Release,
    wire::{
        ContainerSpec, NodeDescription, TaskSpec, node_spec::Availability, node_status::State,
        restart_policy::RestartCondition, service_spec::Mode, task_spec::Runtime,
    },
};
use rand::{SeedableRng, rngs::StdRng};
use tokio::time::sleep;

use super::{
    super::testing::{
        GLOBAL, GLOBAL_JOB, JOB, at, change, change_node, commit, constrained, label, merged, node,
        observe, run, served, service, service_in, set_availability, spec, view,
    },
    logic::{affected_nodes, affects_all_nodes, decide},
    *,
};
use crate::orchestrator::{job::logic::planned::PlannedInstance, task::is_wanted};

const MOMENT: Duration = Duration::from_millis(100);

/// What a service needs on all nodes, also on one that does not exist: the tasks that get a higher
/// desired state, and the nodes that get a task.
fn needs(view: &View) -> String {
    let service = view.service(&"s".into()).expect("the service exists");
    let mut words = Vec::new();
    for id in ["n1", "n2", "down", "drained", "gone"] {
        let change = decide(view, service, &Instance::Node(id.into()));
        let stopped = change.stopped.iter();
        words.extend(stopped.map(|task| format!("{}>{}", task.id, task.desired_state)));
        words.extend(change.missing.map(|state| format!("{id}>{state}")));
    }
    words.join(" ").to_lowercase()
}

#[track_caller]
fn check(mode: Mode, spec: &TaskSpec, tasks: &str, expected: &str) {
    let view = served(&service_in(mode, spec), tasks);
    assert_eq!(needs(&view), expected, "{mode:?} with {tasks}");
}

#[test]
fn each_node_that_may_run_a_global_service_gets_one_task() {
    let any = spec(RestartCondition::Any, 0);
    check(GLOBAL, &any, "", "n1>running n2>running");
    check(GLOBAL, &any, "0:running@n1 0:new@n2", "");
    check(GLOBAL, &any, "0!:running@n1 0:new@n2", "");
    // The restart supervisor replaces a task that has ended.
    check(GLOBAL, &any, "0:failed@n1 0:complete@n2", "");
    check(GLOBAL, &any, "0:failed>shutdown@n1 0:new@n2", "n1>running");
    check(GLOBAL, &any, "0:running>shutdown@n1 0:new@n2", "n1>ready");
    check(GLOBAL, &any, "0:running>shutdown@n1 0:new>ready@n1 0:new@n2", "");
}

#[test]
fn retired_node_keeps_its_task_and_gets_no_new_one() {
    let needs_beside_retired_n1 = |mode, tasks| {
        let service = service_in(mode, &spec(RestartCondition::Any, 0));
        let description = NodeDescription::of_swarmd(Release::of("0.5.0"));

        needs(&commit(&served(&service, tasks), 100, |tx| {
            change_node(tx, "n1", |node| node.description = Some(description.into()));
        }))
    };

    assert_eq!(needs_beside_retired_n1(GLOBAL, ""), "n2>running");
    assert_eq!(needs_beside_retired_n1(GLOBAL_JOB, ""), "n2>complete");
    assert_eq!(needs_beside_retired_n1(GLOBAL, "0:running@n1 0:running@n2"), "");
}

#[test]
fn a_new_task_waits_for_one_that_the_constraint_enforcer_has_just_rejected() {
    let service = service_in(GLOBAL, &spec(RestartCondition::Any, 0));
    let rejected = commit(&served(&service, "0:rejected>shutdown@n1"), 100, |tx| {
        change(tx, "t1", |task| {
            (task.running_since, task.status.applied_at) = (1, Some(at(100)));
        });
    });
    let created_at = |seconds| {
        let planned = [PlannedInstance::filled(&service, Instance::Node("n1".into()))];
        let (mut tx, mut random) = (Transaction::begin(&rejected), StdRng::seed_from_u64(1));
        apply(&mut tx, planned.into(), decide, at(seconds), &mut random).unwrap();
        let new = tx.tasks_on_node(&"n1".into()).find(|task| is_wanted(task));
        new.expect("a new task").desired_state
    };
    // The stop grace period is ten seconds.
    assert_eq!(created_at(109), TaskState::READY);
    assert_eq!(created_at(110), TaskState::RUNNING, "without the restart delay");
}

#[test]
fn a_node_on_which_a_task_has_ended_for_good_gets_no_other() {
    let never = spec(RestartCondition::None, 0);
    check(GLOBAL, &never, "0:failed>shutdown@n1 0:new@n2", "");
    check(GLOBAL_JOB, &never, "0:failed>shutdown@n1 0:new@n2", "");
    let on_failure = spec(RestartCondition::OnFailure, 0);
    check(GLOBAL, &on_failure, "0:complete>shutdown@n1 0:failed>shutdown@n2", "n2>running");
}

#[test]
fn tasks_on_nodes_that_may_not_run_them_are_stopped() {
    let any = spec(RestartCondition::Any, 0);
    let lost = "0:running@down 0:running@drained 0:orphaned@gone 0:running@n1 0:running@n2";
    for mode in [GLOBAL, GLOBAL_JOB] {
        check(mode, &any, lost, "t1>shutdown t2>shutdown t3>shutdown");
    }
    check(GLOBAL, &constrained("node.id == n1"), "0:running@n2", "n1>running t1>shutdown");
}

#[test]
fn a_global_job_runs_once_on_each_node() {
    let any = spec(RestartCondition::Any, 0);
    check(GLOBAL_JOB, &any, "", "n1>complete n2>complete");
    check(GLOBAL_JOB, &any, "0:running@n1 0:complete@n2", "");
    check(GLOBAL_JOB, &any, "0:complete@n1 0:complete@n2 0:complete@drained 0:complete@gone", "");
    // A task that was lost completes after its replacement was created, or even after that
    // completed.
    check(GLOBAL_JOB, &any, "0:complete>shutdown@n1 0:running@n1 0:new@n2", "t2>remove");
    check(GLOBAL_JOB, &any, "0:complete>shutdown@n1 0:complete@n1 0:new@n2", "t2>remove");
}

#[test]
fn a_new_iteration_of_a_global_job_runs_on_each_node_again() {
    let any = spec(RestartCondition::Any, 0);
    let old = "0#1:running@n1 0#1:complete@n2 0#1:complete@down";
    check(GLOBAL_JOB, &any, old, "t1>remove n1>complete t2>remove n2>complete t3>remove");
}

/// The needs of a service without tasks after a change of the node `n1`.
fn needs_after(mode: Mode, write: impl FnOnce(&mut Node)) -> String {
    let view = served(&service_in(mode, &spec(RestartCondition::Any, 0)), "0:running@n2");
    needs(&commit(&view, 0, |tx| change_node(tx, "n1", write)))
}

#[test]
fn only_active_nodes_get_tasks_and_only_ready_ones_those_of_jobs() {
    let pause = |node: &mut Node| set_availability(node, Availability::Pause);
    for mode in [GLOBAL, GLOBAL_JOB] {
        assert_eq!(needs_after(mode, pause), "");
    }
    for state in [State::Unknown, State::Disconnected] {
        let change = |node: &mut Node| node.status.set_state(state);
        assert_eq!(needs_after(GLOBAL, change), "n1>running", "{state:?}");
        assert_eq!(needs_after(GLOBAL_JOB, change), "", "{state:?}");
    }
    let before = served(&service_in(GLOBAL, &Default::default()), "0:running@n1 0:running@n2");
    let paused = commit(&before, 0, |tx| change_node(tx, "n1", pause));
    assert_eq!(needs(&paused), "", "a paused node keeps its task");
}

/// The changes of a transaction, and the view after it.
fn changes(before: &View, write: impl FnOnce(&mut Transaction)) -> (View, Changes) {
    let mut transaction = Transaction::begin(before);
    write(&mut transaction);
    let sealed = transaction.seal(before.index() + 1, at(9));
    (sealed.view, sealed.changes)
}

#[test]
fn only_changes_that_matter_are_examined() {
    let before = served(&service_in(GLOBAL, &Default::default()), "0:assigned@n1");
    let affects = |write: &dyn Fn(&mut Transaction)| {
        let (view, changes) = changes(&before, write);
        affected_nodes(&view, &changes).contains(&"n1".into())
    };
    let of_node = |write: &dyn Fn(&mut Node)| affects(&|tx| change_node(tx, "n1", write));
    assert!(!of_node(&|node| node.status.message = "late".to_owned()));
    assert!(of_node(&|node| node.status.set_state(State::Down)));
    assert!(of_node(&|node| node.description = Some(Default::default())));
    assert!(of_node(&|node| label(node, "disk", "ssd")));
    assert!(affects(&|tx| tx.remove(Kind::Node, &"n1".into()).unwrap()));
    let of_task = |state| affects(&|tx| change(tx, "t1", |task| observe(task, "n1", state)));
    assert!(!of_task("running"));
    assert!(of_task("failed"));
    assert!(affects(&|tx| tx.remove(Kind::Task, &"t1".into()).unwrap()));
}

/// A transaction that ran between the two writes has decided on a state that the event does not contain.
#[test]
fn change_that_is_undone_within_one_event_is_examined() {
    let before = served(&service_in(GLOBAL, &Default::default()), "");
    let undone = |write: &dyn Fn(&mut Transaction), undo: &dyn Fn(&mut Transaction)| {
        let (after, merged) = merged(&before, write, undo);
        (affected_nodes(&after, &merged).contains(&"n1".into()), affects_all_nodes(&merged))
    };
    let available =
        |to| move |tx: &mut Transaction| change_node(tx, "n1", |node| set_availability(node, to));
    let state =
        |to| move |tx: &mut Transaction| change_node(tx, "n1", |node| node.status.set_state(to));
    assert_eq!(
        undone(&available(Availability::Pause), &available(Availability::Active)),
        (true, false)
    );
    assert_eq!(undone(&state(State::Down), &state(State::Ready)), (true, false));
    let spec = &before.service(&"s".into()).unwrap().spec;
    let restore =
        |tx: &mut Transaction| change_service(tx, "s", |service| service.spec = spec.clone());
    assert_eq!(undone(&|tx| change_service(tx, "s", force), &restore), (false, true));
}

fn change_service(tx: &mut Transaction, id: &str, write: impl FnOnce(&mut Service)) {
    let mut service = tx.service(&id.into()).unwrap().as_ref().clone();
    write(&mut service);
    tx.update(service).unwrap();
}

/// Changes the spec so that all tasks are replaced.
fn force(service: &mut Service) {
    let mut spec = service.spec.as_ref().clone();
    spec.task.as_mut().unwrap().force_update += 1;
    service.spec = spec.into();
}

#[test]
fn only_changes_of_the_spec_or_the_iteration_of_a_global_service_affect_all_nodes() {
    let affects = |service: &Service, write: fn(&mut Service)| {
        let before = served(service, "");
        affects_all_nodes(&changes(&before, |tx| change_service(tx, "s", write)).1)
    };
    let global = service_in(GLOBAL, &Default::default());
    assert!(affects(&global, force));
    assert!(!affects(&global, |service| service.endpoint = Some(Default::default())));
    let job = service_in(GLOBAL_JOB, &Default::default());
    assert!(affects(&job, |service| service.job_status = None));
    assert!(!affects(&service(1, &Default::default()), force));
}

#[test]
fn global_services_are_found_in_portions() {
    let objects = [("a", JOB), ("b", GLOBAL), ("c", JOB)];
    let view = view(objects.map(|(id, mode)| called(id, mode).into()));
    let mut services = GlobalServices::default();
    let passes = (1..9).find(|_| services.scan(&view, &mut 1)).expect("the scan ends");
    assert_eq!(passes, 4, "one for each service and one for the end");
    let mut reads_left = 10;
    assert_eq!(services.plan(&view, &"n1".into(), &mut reads_left).len(), 1);
    assert_eq!(reads_left, 9, "it reads the global service only");
}

/// A service with another ID and no name.
fn called(id: &str, mode: Mode) -> Service {
    let service = service_in(mode, &spec(RestartCondition::Any, 0));
    let mut wish = service.spec.as_ref().clone();
    wish.annotations = None;
    Service { id: id.into(), spec: wish.into(), ..service }
}

/// Starts the actor on a store whose commits take `commits_after`.
fn start(tree: &Tree, view: View, commits_after: Duration) -> Store {
    let store = testing::start_slow(tree, view, commits_after);
    ControlLoop::start(tree, &store, &environment(), |_| GlobalOrchestrator::default());
    store
}

async fn write(store: &Store, write: impl FnOnce(&mut Transaction) + Send + 'static) {
    let written = store.transact(|tx| {
        write(tx);
        Ok::<_, ()>(())
    });
    written.await.unwrap();
}

/// The number of tasks on a node that should run.
fn wanted_on(store: &Store, node: &str) -> usize {
    store.view().tasks_on_node(&node.into()).filter(|task| is_wanted(task)).count()
}

#[test]
fn a_node_gets_its_task_as_soon_as_it_may_run_it() {
    for mode in [GLOBAL, GLOBAL_JOB] {
        run(async |tree| {
            let service = service_in(mode, &constrained("node.labels.disk != hdd"));
            let view = commit(&served(&service, ""), 0, |tx| {
                change_node(tx, "n2", |node| label(node, "disk", "hdd"));
            });
            let store = start(tree, view, Duration::ZERO);
            sleep(Duration::from_secs(1)).await;
            let nodes = ["n1", "n2", "down", "drained", "new"];
            assert_eq!(nodes.map(|node| wanted_on(&store, node)), [1, 0, 0, 0, 0]);
            write(&store, |tx| change_node(tx, "n2", |node| label(node, "disk", "ssd"))).await;
            write(&store, |tx| {
                change_node(tx, "down", |node| node.status.set_state(State::Ready));
                change_node(tx, "drained", |node| set_availability(node, Availability::Active));
                tx.create(node("new", State::Ready, Availability::Active)).unwrap();
            })
            .await;
            sleep(MOMENT).await;
            assert_eq!(nodes.map(|node| wanted_on(&store, node)), [1; 5]);
            write(&store, |tx| change_node(tx, "n1", |node| label(node, "disk", "hdd"))).await;
            write(&store, |tx| tx.remove(Kind::Node, &"new".into()).unwrap()).await;
            sleep(MOMENT).await;
            assert_eq!(nodes.map(|node| wanted_on(&store, node)), [0, 1, 1, 1, 0]);
        });
    }
}

#[test]
fn each_node_of_a_large_cluster_gets_one_task_of_each_service() {
    let nodes = 10 * CHANGES_PER_TRANSACTION;
    run(async |tree| {
        let view = commit(&view([called("a", GLOBAL).into()]), 0, |tx| {
            for number in 0..nodes {
                let id = format!("x{number}");
                tx.create(node(&id, State::Ready, Availability::Active)).unwrap();
            }
        });
        let store = start(tree, view, Duration::from_millis(50));
        sleep(MOMENT).await;
        // Another service follows, and the first one changes, while its tasks are being created.
        write(&store, |tx| {
            tx.create(called("b", GLOBAL_JOB)).unwrap();
            change_service(tx, "a", force);
        })
        .await;
        let count = |id: &str| store.view().tasks_of_service(&id.into()).count();
        assert!(count("a") < nodes, "it is not complete yet");
        sleep(Duration::from_secs(10)).await;
        // `n1` and `n2` belong to every test cluster.
        assert_eq!((count("a"), count("b")), (nodes + 2, nodes + 2));
        assert!((0..nodes).all(|number| wanted_on(&store, &format!("x{number}")) == 2));
    });
}

#[test]
fn the_next_iteration_runs_although_the_tasks_of_a_node_exceed_a_transaction() {
    let container = ContainerSpec { dir: "x".repeat(600_000), ..Default::default() };
    let runtime = Some(Runtime::Container(container));
    let job = service_in(GLOBAL_JOB, &TaskSpec { runtime, ..Default::default() });
    let ended = "0#1:failed>shutdown@n1 0#1:failed>shutdown@n1 0#1:complete@n1 0#1:complete@n2";
    run(async |tree| {
        let store = start(tree, served(&job, ended), Duration::ZERO);
        sleep(Duration::from_secs(1)).await;
        let view = store.view();
        let states = |iteration: u64, node: &str| {
            let tasks = view.tasks_on_node(&node.into());
            let tasks = tasks.filter(|task| task.job_iteration.as_deref() == Some(&iteration));
            tasks.map(|task| task.desired_state.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(["n1", "n2"].map(|node| states(2, node)), [["COMPLETE"]; 2]);
        assert_eq!(states(1, "n1"), ["REMOVE"; 3]);
    });
}

#[test]
fn tasks_of_deleted_services_are_left_to_the_other_loops() {
    run(async |tree| {
        let view = served(&service_in(GLOBAL, &Default::default()), "0:running@down");
        let view = commit(&view, 0, |tx| {
            tx.remove(Kind::Service, &"s".into()).unwrap();
            tx.create(called("a", GLOBAL)).unwrap();
        });
        let store = start(tree, view, Duration::ZERO);
        sleep(Duration::from_secs(1)).await;
        // The tasks of the other service show that the nodes were examined.
        let wanted = || ["n1", "n2", "down", "drained"].map(|node| wanted_on(&store, node));
        assert_eq!(wanted(), [1, 1, 1, 0]);
        write(&store, |tx| {
            change_node(tx, "down", |node| label(node, "disk", "ssd"));
            change_node(tx, "drained", |node| set_availability(node, Availability::Active));
        })
        .await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(wanted(), [1, 1, 1, 1]);
    });
}
