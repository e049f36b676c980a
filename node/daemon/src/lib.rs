//! Composes a node from its configuration and its state directory.

pub mod cipher;
pub mod configuration;
pub mod daemon;
pub mod disk;
pub mod lifecycle;
pub mod recovery;
pub mod state_directory;
pub mod task_database;
