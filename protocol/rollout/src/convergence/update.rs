//! What the update status of a service means for a wait.

use protocol::wire::{Service, update_status::UpdateState};

/// Returns an error if the update is paused or rolled back. `is_awaited` says that the service has
/// the spec that the wait is for: a rollback to this spec is no error.
pub(super) fn failure(service: &Service, is_awaited: bool) -> Option<String> {
    let status = service.update_status.as_ref()?;
    let what = match status.state() {
        UpdateState::Paused => "the update is paused",
        UpdateState::RollbackPaused => "the rollback is paused",
        UpdateState::RollbackStarted | UpdateState::RollbackCompleted if !is_awaited => {
            "the update was rolled back"
        }
        UpdateState::Unknown
        | UpdateState::Updating
        | UpdateState::Completed
        | UpdateState::RollbackStarted
        | UpdateState::RollbackCompleted => return None,
    };
    Some(format!("{what}: {}", status.message))
}

/// Whether a service has returned to an earlier spec, so that old tasks can match it.
pub(super) fn is_rollback(service: &Service) -> bool {
    let state = service.update_status.as_ref().map(|status| status.state());
    matches!(
        state,
        Some(
            UpdateState::RollbackStarted
                | UpdateState::RollbackPaused
                | UpdateState::RollbackCompleted
        )
    )
}

/// Returns the message of an update or a rollback that is in progress.
pub(super) fn in_progress(service: &Service) -> Option<&str> {
    let status = service.update_status.as_ref()?;
    let is_in_progress = match status.state() {
        UpdateState::Updating => true,
        // A manager that does not count iterations may not report the end of a requested rollback.
        UpdateState::RollbackStarted => service.update_iteration > 0,
        UpdateState::Unknown
        | UpdateState::Paused
        | UpdateState::Completed
        | UpdateState::RollbackPaused
        | UpdateState::RollbackCompleted => false,
    };
    is_in_progress.then_some(status.message.as_str())
}
