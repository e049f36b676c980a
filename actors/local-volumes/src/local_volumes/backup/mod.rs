//! The calls that save and restore the volumes of a backup. Each handles one *group*, the volumes of one node that
//! are mounted together, and ends with its caller.

mod parts;
mod relay;
mod restore;
mod save;
mod snapshot;

pub use self::{
    relay::{RepositoryServer, SnapshotProgress},
    restore::SnapshotRestore,
    restore::SourceAccess,
    snapshot::{SnapshotOutcome, SnapshotRequest, StoredSnapshot, WriterHandling},
};
