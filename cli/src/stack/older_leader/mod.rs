//! Does the leader's part of a deployment under Docker or an older leader.

mod checksums;
mod dependencies;
mod plan;
mod preparation;
mod renewal;
mod submitter;

pub(super) use self::{
    dependencies::await_health_checks, preparation::prepare, renewal::OwnRenewals,
    submitter::OlderLeader,
};
