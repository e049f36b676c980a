//! The decisions about bindings that the scheduler does not make.
//!
//! A *user* of a volume is a slot (such as `db.1`) or a job that mounts the volume.

pub(super) mod adoption;
pub(super) mod backup;
pub(super) mod dropped;
pub(super) mod folder_users;
pub(super) mod generations;
pub(super) mod group;
pub(super) mod handover;
pub(super) mod image_warnings;
pub(super) mod keys;
pub(super) mod last_uses;
pub(super) mod listing;
pub(super) mod move_reports;
pub(super) mod moves;
pub(super) mod originals;
pub(super) mod pause;
pub(super) mod relocation;
pub(super) mod removal;
pub(super) mod reported_images;
pub(super) mod requests;
pub(super) mod restored_folders;
pub(super) mod search;
pub(super) mod standing;
pub(super) mod survey;
pub(super) mod transfer;

use actors_placement::bindings::{VolumeUser, has_data_on, record};
use actors_state::store::View;
use protocol::objects::Task;

use crate::control::Error;

/// Returns the error for a valid request that the state of the cluster does not allow.
pub(super) fn refused(reason: impl ToString) -> Error {
    Error::FailedPrecondition(reason.to_string())
}

/// Whether a move or an export keeps the tasks of a volume from starting.
fn is_held(view: &View, volume: &str) -> bool {
    !record(view, volume).hold_id.is_empty()
}

/// Returns the user to which a task belongs, if the task mounts this volume.
fn user_mounting(view: &View, task: &Task, volume: &str) -> Option<VolumeUser> {
    VolumeUser::of(view, task).filter(|user| user.mounts(volume))
}
