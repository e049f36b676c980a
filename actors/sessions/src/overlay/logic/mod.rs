//! The decisions of the leader about overlay networks, and how nodes apply its updates.

pub(super) mod check;
pub(super) mod cluster;
mod drains;
mod entries;
pub(super) mod error;
pub(super) mod listener;
pub(super) mod warnings;

pub use warnings::{encryption_obstacle, obstacle};

pub use actors_agent::network_update as update;
