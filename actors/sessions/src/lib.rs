//! What the leader exchanges with agents: assignments, logs, commands, routes and networks.

#[macro_use]
extern crate actors_runtime;

pub mod dispatcher;
pub mod exec;
pub mod gossip;
pub mod ingress;
mod leader_handle;
pub mod log_broker;
pub mod node_calls;
pub mod overlay;

pub use leader_handle::LeaderHandle;
