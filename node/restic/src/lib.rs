//! Runs restic and rclone for the backups of a cluster (`docs/internals/design/backup-storage.md`).
//!
//! A manager reaches a [`Destination`] and its [`Repository`]s through rclone. Any other node has only a [`Relay`], whose
//! bytes the leader passes to [`Repository::serve`]. Each call ends its programs when it is dropped, or makes no progress.

mod activity;
mod destination;
mod error;
mod gate;
mod old_snapshots;
mod process;
mod programs;
pub mod relay;
mod remote;
mod repository;
mod snapshot;
mod state;
#[cfg(test)]
mod tests;
mod transcript;
mod unfinished;
mod workspace;

pub use self::{
    activity::Progress,
    destination::Destination,
    error::{Cause, Error},
    programs::Programs,
    relay::Relay,
    repository::{Repository, SavedFile},
    snapshot::Snapshot,
    state::{STATE_FILE, SavedState, StateFolder},
};
