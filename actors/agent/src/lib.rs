//! The agent of a node, and the traits for its executor.

#[macro_use(injected_bug)]
extern crate actors_runtime;

pub mod agent;
pub mod network_update;
pub mod published_ports;
