//! The decisions about backups and restores.

pub mod fetch;
pub mod jobs;
pub mod labels;
pub mod marker;
pub mod plan;
pub mod records;
pub mod restore_plan;
pub mod retention;
pub mod schedule;
mod selection;

use actors_control::control::Error;
use actors_state::store::View;
use protocol::{
    state::BACKUP_SETTINGS_KEY,
    swarm::{BackupPolicy, BackupSettings},
};

/// Returns the settings of backups; `None` before `backup init`.
pub fn settings(view: &View) -> Option<BackupSettings> {
    view.state(BACKUP_SETTINGS_KEY)
}

/// Returns the settings of backups for a command that needs them.
pub(super) fn required_settings(view: &View) -> Result<BackupSettings, Error> {
    settings(view).ok_or_else(|| refused(NO_DESTINATION))
}

pub(super) const NO_DESTINATION: &str =
    "the cluster makes no backups: set them up with `swarmctl backup init DESTINATION`";

pub(super) fn policy_of(settings: &BackupSettings) -> BackupPolicy {
    settings.policy.clone().unwrap_or_else(BackupPolicy::standard)
}

/// Returns the error for a valid request that the state of the cluster or of its destination does not allow.
pub(super) fn refused(reason: impl ToString) -> Error {
    Error::FailedPrecondition(reason.to_string())
}

pub fn destination_of(settings: &BackupSettings) -> Option<&str> {
    settings.keys.as_ref().map(|keys| keys.destination.as_str())
}
