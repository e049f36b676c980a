//! The backups that a cluster makes by itself, and their restores.

pub mod backups;
