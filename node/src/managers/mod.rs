//! The managers and their addresses: from the raft log, from their calls, and from `state.json`.

pub(super) mod addresses;
pub(super) mod known_managers;
pub(super) mod persistent_remotes;
pub(super) mod session_peers;
