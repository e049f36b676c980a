//! The decisions about stacks: `submit` and `read` for calls, `decide` and `write` for the control
//! loop.

mod advance;
pub(crate) mod chores;
mod cluster_snapshot;
pub mod content;
pub(super) mod decide;
pub(crate) mod ending;
mod follow_up;
mod observe;
pub(crate) mod pins;
pub mod read;
mod reruns;
pub(super) mod restored_folders;
mod restored_specs;
mod revisions;
pub mod rights;
pub mod submit;
pub(super) mod write;
