//! The decisions of image replication.

pub(super) mod holders;
pub(super) mod pacing;
pub mod sweep;
