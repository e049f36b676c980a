//! Runs the tasks of this node: as processes of the machine, or as containers of a Docker engine.

mod description;
pub mod docker;
mod payload_files;
mod payloads;
pub mod process;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, rc::Rc};

use actors::{
    agent::port::{Controller, Executor, ExecutorError, Payloads},
    ingress::logic::table::RouteTable,
};
use clap::ValueEnum;
use futures_util::future::{LocalBoxFuture, join_all};
use protocol::{
    id::TaskId,
    image::is_host,
    wire::{self, task_spec::Runtime},
};
use tokio::sync::watch;

pub use process::{Config, ProcessExecutor, raise_open_files};

/// How a node runs its tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ExecutorKind {
    /// The image `host` as processes, all others as containers.
    Auto,
    /// Containers only.
    Docker,
    /// Processes only.
    Process,
}

/// Passes each task to the executor that can run it.
pub struct NodeExecutor {
    kind: ExecutorKind,
    processes: Box<dyn Executor>,
    containers: Box<dyn Executor>,
}

impl NodeExecutor {
    /// Creates an executor from the one for processes and the one for containers.
    pub fn new(kind: ExecutorKind, processes: impl Executor, containers: impl Executor) -> Self {
        Self { kind, processes: Box::new(processes), containers: Box::new(containers) }
    }
}

impl Executor for NodeExecutor {
    fn describe(&self) -> LocalBoxFuture<'static, Result<wire::NodeDescription, ExecutorError>> {
        let (kind, machine) = (self.kind, self.processes.describe());
        if kind == ExecutorKind::Process {
            return machine;
        }
        let engine = self.containers.describe();
        Box::pin(async move { Ok(description::combined(machine.await?, engine.await?, kind)) })
    }

    fn routes(&self) -> Option<watch::Sender<RouteTable>> {
        self.processes.routes()
    }

    /// The selected executor refuses what it cannot run.
    fn controller(
        &self,
        task: &wire::Task,
        payloads: &Payloads,
    ) -> Result<Rc<dyn Controller>, ExecutorError> {
        let executor = match (self.kind, is_container(task)) {
            (ExecutorKind::Auto, true) | (ExecutorKind::Docker, _) => &self.containers,
            (ExecutorKind::Auto, false) | (ExecutorKind::Process, _) => &self.processes,
        };
        executor.controller(task, payloads)
    }

    /// Also removes the known tasks that an earlier daemon has started with another `ExecutorKind`
    /// and that this daemon does not run.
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

/// Whether a task has an image other than that of the host.
fn is_container(task: &wire::Task) -> bool {
    match task.spec.as_ref().and_then(|spec| spec.runtime.as_ref()) {
        Some(Runtime::Container(container)) => !is_host(&container.image),
        Some(Runtime::Attachment(_) | Runtime::Generic(_)) | None => false,
    }
}
