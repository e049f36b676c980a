//! The agent of a node, and the traits for its executor.

pub mod agent;
pub mod network_update;
pub mod published_ports;
