//! Measures the scheduler with a store that commits at once. Each has its own thread, as in the daemon.

use std::{thread::sleep, time::Duration};

use actors::{
    environment::testing::environment,
    scheduler::Scheduler,
    store::{Store, View, testing},
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use node::thread::ActorThread;
use protocol::{id::TaskId, objects::TaskState};

use crate::{Figures, busy, now, peak, shape::Shape};

/// How often the view is checked.
const LOOK: Duration = Duration::from_millis(1);

/// After this time some task is taken to fit no node.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(120);

const BUDGET: RestartBudget = RestartBudget { restarts: 0, window: Duration::from_secs(1) };

/// A supervision tree that panics if an actor fails.
pub(crate) fn tree(name: &str, registry: &ActorRegistry) -> Tree {
    Tree::root(name, BUDGET, registry.clone(), |lost| panic!("{lost}"))
}

/// Starts the scheduler, and waits until all tasks have a node.
pub(crate) fn run(shape: Shape) -> Figures {
    let view = shape.view();
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let registry = ActorRegistry::default();
    runtime.block_on(async {
        let for_core = registry.clone();
        let (core, store) = ActorThread::start("core", async move || {
            let tree = tree("core", &for_core);
            let store = testing::start(&tree, view);
            testing::wait_for_leader(&store).await;
            (tree, store)
        })
        .await
        .expect("a thread starts");
        let (figures, loops) = until_placed(&store, &registry).await;
        loops.stop().await;
        core.stop().await;
        figures
    })
}

/// Starts the scheduler on its own thread, and waits until all tasks have a node.
pub(crate) async fn until_placed(
    store: &Store,
    registry: &ActorRegistry,
) -> (Figures, ActorThread) {
    let (for_loops, for_scheduler) = (registry.clone(), store.clone());
    let ids: Vec<_> = store.view().tasks().map(|task| task.id.clone()).collect();
    let (began, core, log) = (now(), busy("core"), busy("log"));
    let started = ActorThread::start("loops", async move || {
        let tree = tree("loops", &for_loops);
        tree.child_with_address("scheduler", move |incarnation, own| {
            Scheduler::new(for_scheduler.clone(), environment(), incarnation, own)
        });
        (tree, ())
    });
    let (loops, ()) = started.await.expect("a thread starts");
    let mut waiting = &ids[..];
    while !waiting.is_empty() {
        assert!(began.elapsed() < PLACEMENT_TIMEOUT, "every task gets a node");
        sleep(LOOK);
        waiting = still_waiting(&store.view(), waiting);
    }
    let placed = began.elapsed();
    let mut figures = Figures::from([
        ("a all assigned", placed.as_secs_f64()),
        ("d core busy", (busy("core") - core).as_secs_f64()),
        ("e loops busy", busy("loops").as_secs_f64()),
        ("f log busy", (busy("log") - log).as_secs_f64()),
        ("z peak MiB", peak()),
    ]);
    for report in registry.report() {
        for (ending, name) in [("/store", "b longest of store"), ("/scheduler", "c of scheduler")] {
            if report.path.ends_with(ending) {
                figures.insert(name, report.longest_poll.as_secs_f64());
            }
        }
    }
    (figures, loops)
}

/// The tasks from the first one on that is not assigned.
fn still_waiting<'t>(view: &View, tasks: &'t [TaskId]) -> &'t [TaskId] {
    let is_assigned =
        |id| view.task(id).is_some_and(|task| task.status.state >= TaskState::ASSIGNED);
    let waiting = tasks.iter().position(|id| !is_assigned(id));
    waiting.map_or(&[], |first| &tasks[first..])
}
