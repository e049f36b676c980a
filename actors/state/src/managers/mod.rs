//! The managers: the raft group according to the log, the remotes that an agent knows, and the
//! weighted list that the dispatcher sends to agents.

pub mod announcement;
pub(super) mod group;
pub mod remotes;
pub mod weighted_peers;
