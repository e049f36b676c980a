//! Checks of requests, in a fixed order and with SwarmKit's texts.
//!
//! A checked spec has its own type, so code that receives one does not check it again.

mod annotations;
mod cluster;
mod container;
mod duration;
mod endpoint;
mod network;
mod payload;
mod service;
mod service_settings;
mod task;
mod template;
mod volume;

pub use cluster::{SERVICE_HISTORY_MAX, TASK_DEFAULTS_BYTES_MAX, ValidCluster};
pub use network::ValidNetwork;
pub use payload::{ValidConfig, ValidSecret};
use protocol::wire::Version;
pub use service::ValidService;
pub(super) use template::sample_context;
pub use volume::ValidVolume;
pub(super) use volume::check_volume_size;

use super::Error;

/// Returns the version that an update is based on. Every update must contain the ID and the version of its
/// object.
pub fn version(id: &str, version: Option<Version>) -> Result<u64, Error> {
    match version {
        Some(version) if !id.is_empty() => Ok(version.index),
        Some(_) | None => Err(Error::incomplete()),
    }
}
