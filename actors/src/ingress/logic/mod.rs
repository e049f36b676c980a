//! The decisions about published ports: those of the leader, and those of every node.

pub mod listeners;
pub mod routes;
pub mod table;
pub mod task_ports;
