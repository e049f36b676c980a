//! The dispatcher's decisions, one per file.

pub(super) mod assignment_set;
pub(super) mod delivery_queue;
pub(super) mod duplicates;
pub(super) mod lost_history;
pub(super) mod network_keys;
mod node_entry;
pub(super) mod openings;
pub(super) mod partition;
mod payload_users;
pub(super) mod pending_updates;
pub(super) mod registry;
pub(super) mod volume_set;
