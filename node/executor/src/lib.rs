//! Runs tasks as processes or containers, with their volumes and published ports.

pub mod csi;
pub mod executor;
pub mod ingress;
pub mod shim;
pub mod task_database;
