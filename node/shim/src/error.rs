//! Why a file of a task cannot be used.

use std::{io, path::PathBuf};

/// Why a file of the directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file operation failed.
    #[error("{} cannot be {verb}", path.display())]
    Failed {
        /// The operation, as a participle.
        verb: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// A record is damaged.
    #[error("{} is damaged", path.display())]
    Damaged {
        /// The file of the record.
        path: PathBuf,
        /// The kind of damage.
        source: RecordError,
    },
    /// The shim could not set up its own process.
    #[error("the shim cannot {verb}")]
    System {
        /// The operation, as an infinitive.
        verb: &'static str,
        /// The error of the system.
        source: io::Error,
    },
}

/// Why a record cannot be read.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum RecordError {
    /// The record does not begin with the magic bytes.
    #[error("it does not begin like a record")]
    Foreign,
    /// The record is larger than the maximum.
    #[error("it is larger than any record")]
    TooLarge,
    /// The record is truncated.
    #[error("it is shorter than it says")]
    Short,
    /// The content does not match its checksum.
    #[error("its checksum is wrong")]
    Checksum,
    /// The content matches its checksum and is not the expected message.
    #[error("its content cannot be read")]
    Content(#[source] prost::DecodeError),
}
