//! The replicated state: log, raft, store, watches and the shared part of control loops.

#[macro_use]
extern crate actors_runtime;

pub mod api;
#[cfg(test)]
mod corruption;
pub mod log;
pub mod managers;
pub mod raft;
pub mod reconciler;
pub mod redaction;
pub mod store;
pub mod watch;
