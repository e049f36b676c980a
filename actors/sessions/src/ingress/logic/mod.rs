//! The decisions about published ports: those of the leader, and those of every node.

mod callers;
pub mod http;
pub mod routes;
mod serving;
pub(super) mod waking;

pub use actors_agent::published_ports::{listeners, table, task_ports};
