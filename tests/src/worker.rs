//! A worker: the production agent with a simulated executor. It calls the dispatcher of the leader without a
//! network in between.

use std::{collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use actors::{
    agent::{
        self, AgentDependencies,
        simulated::{MemoryDatabase, SimulatedExecutor, no_certificate},
        traits::{
            Manager, ManagerError, ManagerFuture, ManagerSelector, NodeFacilities, SessionUpdate,
        },
    },
    dispatcher::LocalSelector,
    environment::testing::environment,
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use protocol::{
    id::{NodeId, TaskId},
    wire,
};
use tokio::{task::JoinHandle, time::sleep};

use crate::{
    cluster::Cluster,
    ending::{Ending, STEP},
    fleet::RESERVING_TASKS_MAX,
    operator::resources,
};

/// The node ID of the worker.
pub const WORKER: &str = "worker";

/// How long each operation of the executor takes: long enough to reveal code that does not wait for it.
const LATENCY: Duration = Duration::from_millis(400);

const BUDGET: RestartBudget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };

/// An agent that runs until the end of its run.
pub struct Worker {
    tree: Tree,
}

/// Connects the agent of a node with the current leader.
struct Leading {
    cluster: Cluster,
    node: NodeId,
}

impl Leading {
    fn is_removed(&self) -> bool {
        let Some((store, _)) = self.cluster.leader() else { return false };

        let view = store.view();
        view.default_cluster().is_some_and(|cluster| {
            cluster.rest.blacklisted_certificates.contains_key(self.node.as_str())
        })
    }
}

impl ManagerSelector for Leading {
    /// Connects directly to the dispatcher of the current leader, since no network lies in between. Fails while no
    /// member leads, and tells a removed node of its removal, as the transport does.
    fn select(&self) -> ManagerFuture<Arc<dyn Manager>> {
        if self.is_removed() {
            return Box::pin(async {
                Err(ManagerError::Removed("the node was removed".to_owned()))
            });
        }

        match self.cluster.leading().and_then(|leader| leader.borrow().dispatcher()) {
            Some(dispatcher) => LocalSelector::new(self.node.clone(), dispatcher).select(),
            None => Box::pin(async { Err(ManagerError::Failed("no member leads".to_owned())) }),
        }
    }

    fn apply_update(&self, _: SessionUpdate) {}
}

impl Worker {
    /// Starts the worker. From then on, the leader runs the control loops.
    pub fn start(cluster: &Cluster) -> Self {
        let machine = SimulatedExecutor::slow(LATENCY);
        let resources = Some(resources(RESERVING_TASKS_MAX));
        let engine = cluster.routers.engine(&WORKER.into());
        machine.describe_as(wire::NodeDescription { resources, engine, ..Default::default() });

        cluster.add_background([spawn(end_tasks(cluster.clone(), machine.clone()))]);
        cluster.lead_with_loops(machine.clone());
        Self::with_parts(cluster, WORKER, machine, Rc::default(), NodeFacilities::default())
    }

    /// Starts an agent with the given executor, task database and facilities. To simulate the
    /// restart of a daemon, a caller keeps clones of these parts and passes them in again.
    pub(crate) fn with_parts(
        cluster: &Cluster,
        id: &str,
        machine: SimulatedExecutor,
        database: Rc<MemoryDatabase>,
        facilities: NodeFacilities,
    ) -> Self {
        let registry = ActorRegistry::default();
        let tree = Tree::root(id, BUDGET, registry.clone(), |lost| panic!("deaths: {lost}"));
        let dependencies = AgentDependencies {
            managers: Rc::new(Leading { cluster: cluster.clone(), node: id.into() }),
            executor: Rc::new(machine),
            facilities,
            database,
            tls_info: no_certificate(),
        };

        agent::start(&tree, registry, dependencies, environment());
        Self { tree }
    }

    /// Stops the worker.
    pub fn end(self) {
        self.tree.abort();
    }
}

/// Ends the processes of tasks that end by themselves.
async fn end_tasks(cluster: Cluster, machine: SimulatedExecutor) {
    // How many steps each process has run.
    let mut running = BTreeMap::<TaskId, u32>::new();
    loop {
        sleep(STEP).await;
        let present = machine.running();
        running.retain(|task, _| present.contains(task));
        let Some(view) = cluster.newest_view() else { continue };
        for id in present {
            let Some(task) = view.task(&id) else { continue };
            let steps = running.entry(id.clone()).or_default();
            *steps += 1;
            // A process that has started before the faults ended does not fail after them.
            let (is_job, has_faults) = (task.job_iteration.is_some(), cluster.fleet().has_faults());
            let ending = Ending::of(id.as_str(), is_job, &task.spec, has_faults);
            if let Some(ending) = ending.filter(|ending| *steps >= ending.steps) {
                machine.exit(&id, ending.exit_code);
            }
        }
    }
}

/// Runs a future on the thread of the simulation, outside any supervision tree.
#[expect(clippy::disallowed_methods, reason = "the processes of a machine, which are no actors")]
pub(crate) fn spawn(future: impl Future<Output = ()> + 'static) -> JoinHandle<()> {
    tokio::task::spawn_local(future)
}

#[cfg(test)]
mod tests {
    use actors::{
        agent::traits::{Executor, Payloads},
        store::Transaction,
    };
    use protocol::objects::Task;

    use super::*;
    use crate::{
        operator::spec,
        run::simulate,
        trace::{Filter, Trace},
    };

    /// The process would fail after a second.
    #[test]
    fn process_from_before_the_end_of_the_faults_does_not_fail_after_it() {
        simulate(async || {
            let cluster = Cluster::new(1, 1, Trace::new(Filter::default()));
            cluster.start_all().await;
            let store = loop {
                sleep(Duration::from_millis(10)).await;
                if let Some((store, _)) = cluster.leader() {
                    break store;
                }
            };
            let failing = Arc::new(spec("s", 1, 5).task.unwrap_or_default());
            let task = Task { id: "c".into(), spec: failing, ..Task::default() };
            store.transact(move |tx: &mut Transaction| tx.create(task)).await.unwrap();
            let machine = SimulatedExecutor::default();
            let task = wire::Task { id: "c".to_owned(), ..Default::default() };
            let process = machine.controller(&task, &Payloads::default()).unwrap();
            process.prepare().await.unwrap();
            process.start().await.unwrap();
            cluster.add_background([spawn(end_tasks(cluster.clone(), machine.clone()))]);
            sleep(2 * STEP).await;
            cluster.fleet().heal();
            sleep(20 * STEP).await;
            assert_eq!(machine.running(), [TaskId::from("c")]);
        });
    }
}
