//! Release 0.6 made backups with the script `swarm-backup` and a timer of systemd, on one manager. An upgrade leaves both in
//! place. This crate gives their settings to the leader, and disables the timer once the cluster has made a complete backup
//! with every dump. Until then, it reports why the timer still runs.
//!
//! It stores no progress: each step follows from the settings, the timer and the cluster.

mod dumps;
mod importer;
mod keys;
mod leader;
mod obstacle;
mod policy;
mod programs;
mod progress;
mod script;
mod settings;
mod ssh;
mod units;

pub use self::{importer::BackupImporter, leader::GrpcCalls};
