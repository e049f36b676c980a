//! What the executor needs of a cluster. The leader implements it on its store and its sessions.

use protocol::swarm::{CommandStep, ProjectCommand, VolumeCopy, command_step::RemovedKind};
use rollout::{
    convergence::ServiceSnapshot,
    manner::{Interruption, TaskAccess},
};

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

    /// Waits until the cluster has changed since this call last returned.
    async fn await_change(&self);

    /// Whether a failed service may only mean that its nodes have yet to report to a new leader.
    fn awaits_nodes(&self) -> bool;
}
