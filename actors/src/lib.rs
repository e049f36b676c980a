//! All decisions and all actors. Nothing in this crate opens a socket or a file.

#[macro_use]
pub mod injected_bugs;

pub mod access;
pub mod agent;
pub mod allocator;
mod api;
pub mod ca;
pub mod control;
#[cfg(test)]
mod corruption;
pub mod dispatcher;
pub mod environment;
pub mod exec;
pub mod gossip;
pub mod ingress;
pub mod leadership;
pub mod log;
pub mod log_broker;
pub mod managers;
pub mod orchestrator;
pub mod overlay;
mod pull;
pub mod raft;
mod reconciler;
pub mod roles;
pub mod scheduler;
mod spec;
pub mod store;
pub mod supervision;
pub mod tree;
pub mod volumes;
pub mod watch;
