//! Errors that stop raft permanently.

use crate::{log, store};

/// Why raft has stopped. A retry cannot help.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The log cannot be read or written.
    #[error(transparent)]
    Log(#[from] log::Error),
    /// The log belongs to another node.
    #[error(
        "the raft directory belongs to node {found}, but this is node {expected}: restore certificates/ and raft/ from the same copy"
    )]
    WrongNode {
        /// The node that wrote it.
        found: String,
        /// This node.
        expected: String,
    },
    /// The snapshot in the log cannot be read.
    #[error("the snapshot cannot be read")]
    Snapshot(#[from] store::SnapshotError),
    /// The members in the snapshot cannot be read.
    #[error("cannot read the membership in the snapshot")]
    Membership,
    /// This member was removed from the group permanently.
    #[error(transparent)]
    Removed(#[from] super::MemberRemoved),
    /// raft-rs rejects the configuration.
    #[error("cannot start raft: {0}")]
    InvalidConfig(String),
    /// A snapshot of the leader cannot be used.
    #[error("cannot install the leader's snapshot: {0}")]
    InvalidSnapshot(String),
}
