//! What secrets and configs have in common: only their labels can be changed, and services keep
//! those that they use from being removed.

use actors_loops::orchestrator::updater::rollback_target;
use actors_state::store::View;
use protocol::{
    objects::Service,
    wire::{
        Annotations, ContainerSpec, ServiceSpec, update_config::FailureAction,
        update_status::UpdateState,
    },
    workload::TaskRole,
};
use subtle::ConstantTimeEq;

use crate::control::Error;

/// Replaces the labels. `data` is stored and `new_data` is in the request, which may leave it out.
pub(super) fn update_labels(
    annotations: &mut Annotations,
    data: &[u8],
    new: Annotations,
    new_data: &[u8],
) -> Result<(), Error> {
    let is_same_data = new_data.is_empty() || bool::from(new_data.ct_eq(data));
    if new.name != annotations.name || !is_same_data {
        return Err(Error::invalid("only updates to Labels are allowed"));
    }
    annotations.labels = new.labels;
    Ok(())
}

/// Checks that no service uses an object. `uses` tells whether a container refers to it.
pub(super) fn check_unused(
    view: &View,
    kind: &str,
    name: &str,
    uses: impl Fn(&ContainerSpec) -> bool,
) -> Result<(), Error> {
    let is_user = |spec: &ServiceSpec| spec.container().is_some_and(&uses);
    let users = view.services();
    let users = users
        .filter(|user| is_user(&user.spec) || fallback(user).is_some_and(|spec| is_user(&spec)));
    let users: Vec<_> = users.map(|user| user.name()).collect();
    let services = match users.len() {
        0 => return Ok(()),
        1 => "service",
        _ => "services",
    };
    let users = users.join(", ");
    Err(Error::invalid(format!("{kind} '{name}' is in use by the following {services}: {users}")))
}

/// Returns an earlier spec whose secrets and configs a service still needs: the spec that new tasks
/// get beside canaries or during a run, or else the spec to which a failing update would return.
pub(super) fn fallback(service: &Service) -> Option<ServiceSpec> {
    // Regular tasks are those that are not canaries. Their spec lags behind during a trial or the run of a job.
    let regular = service.spec_for(TaskRole::Regular);
    if regular.version != service.spec_version {
        return Some(regular.spec.clone());
    }

    let state = service.update_status.as_ref().map(|status| status.state());
    let action = service.spec.update.map(|update| update.failure_action());
    // A paused update can be resumed.
    let is_updating = matches!(state, Some(UpdateState::Updating | UpdateState::Paused));
    if !is_updating || action != Some(FailureAction::Rollback) {
        return None;
    }
    rollback_target(service).map(|(_, spec)| spec)
}
