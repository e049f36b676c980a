//! Runs the tasks of this node: as processes of the machine, or as containers of a Docker engine. It also describes
//! the node to the managers, and measures what its tasks use.

mod cluster_volumes;
mod description;
mod disks;
mod kept_logs;
mod memory;
#[cfg(test)]
mod tests;
mod usage;
mod volumes;

use std::{cell::RefCell, collections::BTreeSet, future::pending, rc::Rc};

use actors_agent::agent::traits::{
    Controller, Executor, ExecutorError, MeteredTask, Payloads, UsageFuture,
};
use futures_util::future::{LocalBoxFuture, join, join_all, select_all};
use network::NodeNetwork;
use protocol::{
    condition::NodeCondition,
    id::TaskId,
    image::is_host,
    wire::{self, task_spec::Runtime},
};
use tokio::sync::watch;

use self::docker::EngineObstacle;

pub use cluster_volumes::ClusterVolumes;
pub use disks::{WatchedFolders, watch_disks};
pub use kept_logs::KeptLogs;
pub use memory::watch_memory;
pub use node_containers::{self as docker, ExecutorKind};
pub use node_processes as process;
pub use process::{Config, ProcessExecutor, raise_open_files};
pub use volumes::{NodeVolumes, mirror};

/// Passes each task to the executor that can run it.
pub struct NodeExecutor {
    kind: ExecutorKind,
    processes: Box<dyn Executor>,
    containers: Box<dyn Executor>,
    volumes: Option<Rc<NodeVolumes>>,
    /// The container network, and the check that tells why the engine's containers cannot join that network.
    network: Option<(NodeNetwork, EngineObstacle)>,
    /// The conditions of each watcher. Those in the last description are marked as seen.
    watchers: RefCell<Vec<watch::Receiver<Vec<NodeCondition>>>>,
}

impl NodeExecutor {
    /// Creates an executor from the one for processes and the one for containers.
    pub fn new(kind: ExecutorKind, processes: impl Executor, containers: impl Executor) -> Self {
        Self {
            kind,
            processes: Box::new(processes),
            containers: Box::new(containers),
            volumes: None,
            network: None,
            watchers: RefCell::default(),
        }
    }

    /// Adds the volumes of the node.
    pub fn with_volumes(self, volumes: Rc<NodeVolumes>) -> Self {
        Self { volumes: Some(volumes), ..self }
    }

    /// Adds the conditions that a watcher finds, such as [`watch_disks`].
    pub fn with_conditions(mut self, conditions: watch::Receiver<Vec<NodeCondition>>) -> Self {
        self.watchers.get_mut().push(conditions);
        self
    }

    /// Adds the container network of the node. It forwards published ports even without an engine.
    pub fn with_network(self, network: NodeNetwork, engine: EngineObstacle) -> Self {
        Self { network: Some((network, engine)), ..self }
    }

    /// Describes the machine, and adds the labels about its overlay networks. The labels include
    /// the obstacle, if any, that keeps the engine's containers out of these networks.
    fn describe_machine_and_network(
        &self,
    ) -> LocalBoxFuture<'static, Result<wire::NodeDescription, ExecutorError>> {
        let kind = self.kind;
        let machine = self.describe_machine();
        let Some((network, obstacle)) = self.network.clone() else { return machine };
        Box::pin(async move {
            let mut machine = machine.await?;
            let labels = &mut machine.engine.get_or_insert_default().labels;
            let obstacle = match kind {
                ExecutorKind::Process => None,
                ExecutorKind::Auto | ExecutorKind::Docker => obstacle.get().await,
            };
            labels.extend(network.labels(obstacle).await);
            Ok(machine)
        })
    }

    /// Describes the machine, together with its engine unless the node runs only processes.
    fn describe_machine(
        &self,
    ) -> LocalBoxFuture<'static, Result<wire::NodeDescription, ExecutorError>> {
        let kind = self.kind;
        let machine = self.processes.describe();
        if kind == ExecutorKind::Process {
            return machine;
        }
        let engine = self.containers.describe();
        Box::pin(async move { Ok(description::combined(machine.await?, engine.await?, kind)) })
    }
}

impl Executor for NodeExecutor {
    /// Describes the node to the managers: its machine and network, and its CSI plugins, version and devices.
    fn describe(&self) -> LocalBoxFuture<'static, Result<wire::NodeDescription, ExecutorError>> {
        let machine = self.describe_machine_and_network();
        // Only tests build an executor without volumes.
        let Some(volumes) = self.volumes.clone() else { return machine };

        let mut conditions = Vec::new();
        for watcher in &mut *self.watchers.borrow_mut() {
            conditions.extend_from_slice(&watcher.borrow_and_update());
        }

        Box::pin(async move {
            let (machine, csi_info) = join(machine, volumes.cluster.describe()).await;

            let mut node = wire::NodeDescription { csi_info, ..machine? };
            node.set_own_version();
            docker::describe_devices(&mut node);
            for condition in conditions {
                node.set_condition(condition);
            }
            Ok(node)
        })
    }

    /// Every node watches its machine, but only one that may run containers watches its engine.
    fn description_changed(&self) -> LocalBoxFuture<'static, ()> {
        let executor_changed = match self.kind {
            ExecutorKind::Process => self.processes.description_changed(),
            ExecutorKind::Auto | ExecutorKind::Docker => self.containers.description_changed(),
        };

        let mut changes = vec![executor_changed];
        for mut watcher in self.watchers.borrow().clone() {
            changes.push(Box::pin(async move {
                if watcher.changed().await.is_err() {
                    pending::<()>().await;
                }
            }));
        }
        Box::pin(async move {
            select_all(changes).await;
        })
    }

    /// Reads the usage counters of running tasks. Processes and containers are both measured through the kernel, so
    /// neither executor is asked.
    fn measure(&self, tasks: Vec<MeteredTask>) -> Option<UsageFuture> {
        Some(Box::pin(usage::measure(tasks)))
    }

    /// Removes what the container network has created on the machine, when the node leaves its cluster.
    fn leave(&self) -> LocalBoxFuture<'static, ()> {
        let network = self.network.clone();
        Box::pin(async move {
            if let Some((network, _)) = network {
                network.leave().await;
            }
        })
    }

    /// Returns a task's controller from the executor for processes or for containers. A node with
    /// only one kind gives every task to that executor, which refuses what it cannot run. Mounts of
    /// cluster volumes get their paths on this node first.
    fn controller(
        &self,
        task: &wire::Task,
        payloads: &Payloads,
    ) -> Result<Rc<dyn Controller>, ExecutorError> {
        let executor = match (self.kind, is_container(task)) {
            (ExecutorKind::Auto, true) | (ExecutorKind::Docker, _) => &self.containers,
            (ExecutorKind::Auto, false) | (ExecutorKind::Process, _) => &self.processes,
        };
        match &self.volumes {
            Some(volumes) => executor.controller(&volumes.cluster.with_paths(task), payloads),
            None => executor.controller(task, payloads),
        }
    }

    /// Removes all tasks except the `known` tasks. An executor that this daemon does not use keeps no task at
    /// all, because an earlier daemon with another `ExecutorKind` may have left tasks there.
    fn retain(
        &self,
        known: BTreeSet<TaskId>,
    ) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let (processes, containers) = match self.kind {
            ExecutorKind::Auto => (known.clone(), known),
            ExecutorKind::Docker => (BTreeSet::new(), known),
            ExecutorKind::Process => (known, BTreeSet::new()),
        };
        let removals =
            join_all([self.processes.retain(processes), self.containers.retain(containers)]);
        Box::pin(async move { removals.await.into_iter().collect() })
    }
}

/// Whether a task needs the engine: its image is not `host`, or it attaches a user's container to a network.
fn is_container(task: &wire::Task) -> bool {
    match task.spec.as_ref().and_then(|spec| spec.runtime.as_ref()) {
        Some(Runtime::Container(container)) => !is_host(&container.image),
        Some(Runtime::Attachment(_)) => true,
        Some(Runtime::Generic(_)) | None => false,
    }
}
