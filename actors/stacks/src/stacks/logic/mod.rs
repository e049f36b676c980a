//! The decisions about stacks: `submit` and `read` for calls, `decide` and `write` for the control
//! loop.

mod advance;
mod changed_places;
pub mod chores;
mod cluster_snapshot;
pub mod commands;
pub mod content;
pub mod data_record;
pub mod data_snapshot;
pub mod decide;
mod deferred_order;
pub mod ending;
mod handover;
mod kept_volumes;
mod last_written;
pub mod observe;
pub mod read;
mod reruns;
mod reserved_ids;
mod restored_specs;
pub mod revisions;
mod revival;
pub mod rights;
pub mod service_harms;
mod service_write;
pub mod submit;
mod sweep;
mod takeover;
pub(super) mod write;
