//! The managers and their addresses: from the raft log, from their calls, and from `state.json`.

pub mod addresses;
pub mod known_managers;
pub(super) mod persistent_remotes;
pub mod session_peers;
