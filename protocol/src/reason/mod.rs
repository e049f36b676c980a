//! Why a task, an update, a node or a route has its status. Each status has a text for people, and a typed reason on
//! which programs decide. The message and the error of a task are each a [`Sentence`], which holds both.
//!
//! Docker and the daemons of release 0.6 know only the texts, which therefore never change. `render` writes them, and
//! `decoder` supplies the reason of a text that comes without one.

mod decoder;
mod other_statuses;
mod render;
mod sentence;
mod status;
#[cfg(test)]
mod tests;

pub use self::{
    render::{
        ABANDONED, DISK_REJECTION, EVICTED, EXIT_CODE_AWAITED, PORT_IN_USE, PULLED,
        STOPPED_OUTSIDE, TURN_AWAITED, describe, describe_exit, describe_taken_name, without_cause,
    },
    sentence::Sentence,
};
pub use crate::swarm::{PlacementFilter, StatusReason};
