//! The decisions about published ports: those of the leader, and those of every node.

mod callers;
pub mod routes;

pub use actors_agent::published_ports::{listeners, table, task_ports};
