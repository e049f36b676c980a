//! The database in which the agent keeps its tasks.

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use protocol::{id::TaskId, wire};

/// Stores the tasks of this node and their statuses across restarts of the daemon. A machine may
/// lose the database: managers send the tasks again.
pub trait TaskDatabase: 'static {
    /// Returns all stored tasks, in the order of their IDs.
    fn load(&self) -> LocalBoxFuture<'static, Result<Vec<StoredTask>, DatabaseError>>;

    /// Writes the changes in order and atomically. When it returns, they survive the end of the
    /// daemon, even if it is killed. Fails while the disk is full, also without changes.
    fn write(
        &self,
        changes: Vec<DatabaseChange>,
    ) -> LocalBoxFuture<'static, Result<(), DatabaseError>>;

    /// Returns the index of the managers' log from which the last assignments were made; 0 if none is known.
    fn seen_log_index(&self) -> u64;

    /// Replaces that index. The next write stores it.
    fn set_seen_log_index(&self, index: u64);
}

/// A task in the database.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredTask {
    /// The ID of the task.
    pub id: TaskId,
    /// The task without its status. `None` if only a status was ever written.
    pub task: Option<Arc<wire::Task>>,
    /// The last observed status on this node.
    pub status: Option<wire::TaskStatus>,
    /// Whether the task is assigned to this node.
    pub assigned: bool,
}

/// One change to the database.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "most changes are statuses")]
pub enum DatabaseChange {
    /// Stores a task without its status.
    PutTask(Arc<wire::Task>),
    /// Stores the status of a task.
    PutStatus(TaskId, wire::TaskStatus),
    /// Stores whether a task is assigned to this node.
    PutAssigned(TaskId, bool),
    /// Deletes everything about a task.
    Remove(TaskId),
}

/// The database could not be read or written.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct DatabaseError(pub String);
