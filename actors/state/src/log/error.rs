//! Why the log cannot be opened or written.

use std::{io, sync::Arc};

/// Why a request to the log failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// A read, write or sync failed, now or earlier. The failure is permanent: it is unknown whether
    /// the last write is on disk, so the member must stop acknowledging and its process must exit.
    #[error("raft log closed after an I/O error: {action} {file} failed")]
    Io {
        /// The operation that failed.
        action: Action,
        /// The file, or the directory itself.
        file: String,
        /// The error of the operating system.
        source: Arc<io::Error>,
    },
    /// Acknowledged data cannot be read. The log leaves the files unchanged.
    #[error("{file} is corrupt at byte {offset} and contains acknowledged entries")]
    Corrupt {
        /// The corrupt file.
        file: String,
        /// The offset of the first record that cannot be read, in bytes.
        offset: u64,
    },
    /// A file with acknowledged data is missing.
    #[error("{file} is missing and contained acknowledged entries")]
    Missing {
        /// The missing file.
        file: String,
    },
    /// The records are intact, but were encrypted with another key.
    #[error("cannot decrypt {file}: swarm-node.key contains a different data key")]
    WrongKey {
        /// The first file that could not be decrypted.
        file: String,
    },
    /// A later release wrote the file.
    #[error(
        "{file} has format version {version}, and this swarmd reads up to {supported}: run the \
         release that wrote it, or a later one"
    )]
    UnknownVersion {
        /// The file.
        file: String,
        /// Its version.
        version: u32,
        /// The highest version that can be read.
        supported: u32,
    },
    /// The directory belongs to SwarmKit.
    #[error(
        "the raft directory holds a SwarmKit log ({name}), which this swarmd cannot read; it has \
         been left as it is. Start with a new --state-dir and join the running cluster with \
         --join-addr and --join-token, or begin a new one"
    )]
    SwarmKitLog {
        /// The name of a file or folder of SwarmKit.
        name: String,
    },
    /// This incarnation of the writer has not recovered the log: `Recover` comes first.
    #[error("the log has not been recovered")]
    NotRecovered,
    /// The log has no member: `Initialize` comes first.
    #[error("raft log not initialized")]
    NotInitialized,
    /// `Initialize` was requested for a log that has a member.
    #[error("raft log already initialized")]
    AlreadyInitialized,
    /// A snapshot that this member created could not be written. Nothing relies on it, so the log continues.
    #[error("cannot write snapshot: {action} {file} failed")]
    SnapshotFailed {
        /// The operation that failed.
        action: Action,
        /// The file.
        file: String,
        /// The error of the operating system.
        source: Arc<io::Error>,
    },
    /// A file could not be copied for a new key. The log continues with the original.
    #[error("cannot encrypt the log with a new key: {action} {file} failed")]
    ResealFailed {
        /// The operation that failed.
        action: Action,
        /// The file.
        file: String,
        /// The error of the operating system.
        source: Arc<io::Error>,
    },
    /// Another snapshot is still being written.
    #[error("another snapshot is being written")]
    SnapshotInProgress,
}

impl Error {
    /// Whether acknowledged data is damaged, unreadable or gone, so that only a repair or another copy of the state can help.
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            Self::Corrupt { .. } | Self::Missing { .. } | Self::Io { action: Action::Read, .. }
        )
    }
}

/// The operation on a file that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Listing the directory.
    List,
    /// Creating and preallocating.
    Create,
    /// Opening.
    Open,
    /// Reading.
    Read,
    /// Writing.
    Write,
    /// Making writes or names durable.
    Sync,
    /// Renaming.
    Rename,
    /// Removing.
    Remove,
}

impl std::fmt::Display for Action {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::List => "listing",
            Self::Create => "creating",
            Self::Open => "opening",
            Self::Read => "reading",
            Self::Write => "writing",
            Self::Sync => "syncing",
            Self::Rename => "renaming",
            Self::Remove => "removing",
        })
    }
}
