//! Does the leader's part of a deployment under Docker or an older leader.

mod checksums;
mod plan;
mod preparation;
mod renewal;
mod submitter;

pub(super) use self::{preparation::prepare, renewal::OwnRenewals, submitter::OlderLeader};
