//! Snapshots of the store: the one that is sent to other members, and the one that is received.

pub(super) mod receiver;
pub(super) mod sender;
