//! What the executor needs of a cluster. The leader implements it on its store and its sessions.

use std::collections::BTreeSet;

use protocol::{
    swarm::{CommandStep, ProjectCommand, StopManner, VolumeCopy, command_step::RemovedKind},
    wire::Task,
};
use rollout::convergence::ServiceSnapshot;

/// Why a call has failed.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// The object does not exist.
    #[error("{0}")]
    Gone(String),
    /// Something still uses the object, and may soon release it.
    #[error("{0}")]
    Busy(String),
    /// Another attempt would fail too.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Interrupted(#[from] Interruption),
}

/// The executor has lost the cluster, or its right to go on. The command itself has not failed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Interruption(pub String);

/// The tasks of some services.
#[derive(Debug, Default)]
pub struct TaskListing {
    pub tasks: Vec<Task>,
    /// The IDs of those nodes of the tasks that are down or removed.
    pub lost_nodes: BTreeSet<String>,
}

/// The calls of a [`crate::MannerLease`], which a client also makes. Each of them may be repeated.
#[expect(async_fn_in_trait, reason = "a command runs on one thread")]
pub trait TaskAccess {
    /// Lists the tasks of some services, which may have been removed.
    async fn tasks(&self, service_ids: &[String]) -> Result<TaskListing, Interruption>;

    /// Tells the node of a task how to stop its container, if that happens within a minute.
    async fn request_manner(&self, task: &Task, manner: StopManner) -> Result<(), Fault>;
}

/// The calls of the executor. Each of them may be repeated.
#[expect(async_fn_in_trait, reason = "a command runs on one thread")]
pub trait Cluster: TaskAccess {
    /// Records that the last of the command's begun stages begins now.
    async fn begin_stage(&self, command: &ProjectCommand) -> Result<(), Interruption>;

    /// Gives the service of a step its [`crate::edited_spec`]. Returns the version of that spec.
    async fn change_service(&self, step: &CommandStep) -> Result<u64, Fault>;

    /// Removes the object of a step.
    async fn remove(&self, kind: RemovedKind, step: &CommandStep) -> Result<(), Fault>;

    async fn delete_volume(&self, copy: &VolumeCopy) -> Result<(), Fault>;

    async fn observe(&self, service_id: &str) -> Result<ServiceSnapshot, Fault>;

    /// Whether a failed service may only mean that its nodes have yet to report to a new leader.
    fn awaits_nodes(&self) -> bool;
}
