//! The decisions that raft-rs does not make: which messages are accepted, how long an election
//! timeout is, and which members can join, be removed or lead next.
//! Also converts messages between the two formats.

mod convert;
mod election;
mod membership_change;
mod progress;
mod validate;

pub(super) use convert::{
    from_entry, from_hard_state, from_wire, members_from_wire, members_to_wire, to_entry,
    to_hard_state, to_wire,
};
pub(super) use election::{campaign_order, election_ticks, is_tick_counted};
pub(super) use membership_change::MembershipChange;
pub(super) use progress::{GroupProgress, RemovalStep, new_member_id};
pub(super) use validate::{InvalidMessage, LocalLog, validate};
