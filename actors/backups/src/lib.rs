//! The backups that a cluster makes by itself, and their restores.

#[macro_use]
extern crate actors_runtime;

pub mod backups;
