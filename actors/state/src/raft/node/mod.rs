//! The raft actor: starts a member, drives raft-rs, and persists, sends and applies what it returns.

pub(super) mod actor;
mod campaign;
mod disk_stall;
mod leadership;
mod membership_changes;
pub(super) mod offline;
pub(super) mod raft_core;
mod read_index;
mod snapshot_policy;
mod snapshot_transfer;
pub(super) mod start;
pub(super) mod store_events;
