//! The decisions of a node about published ports.

pub mod callers;
pub mod listeners;
pub mod table;
pub mod task_ports;
