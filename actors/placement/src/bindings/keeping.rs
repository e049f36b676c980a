//! Decides whether the slots of a service keep the volumes that would otherwise be anonymous.

use actors_state::store::View;
use protocol::{
    id::ServiceId,
    objects::Service,
    swarm::{ServiceImages, Sticky},
    wire::TaskSpec,
};

use crate::{pull::needs_image, succession::is_required_by_default};

/// Whether the tasks with a spec of a service keep such volumes.
///
/// A service that has begun to keep them goes on, also with more replicas or with `sticky: prefer`. Otherwise such a
/// change would empty them.
pub(super) fn applies(view: &View, service: &Service, spec: &TaskSpec) -> bool {
    if spec.instructions().keeps_image_volumes() {
        return true;
    }
    is_possible(service, spec) && (has_begun(view, &service.id) || needs_its_data(view, service))
}

/// Whether the spec asks for it, or leaves the decision to the leader. In a project, the spec always decides.
pub(super) fn is_possible(service: &Service, spec: &TaskSpec) -> bool {
    let is_left_to_leader =
        service.spec.replicas().is_some() && needs_image(service) && !service.spec.is_of_project();

    is_left_to_leader || spec.instructions().keeps_image_volumes()
}

/// Whether the store has the volumes of a service.
pub(super) fn has_begun(view: &View, service: &ServiceId) -> bool {
    view.state_version::<ServiceImages>(service.as_str()).is_some()
}

/// Whether a service would wait for the node with its volumes. A canary runs beside the old task, and needs its own.
fn needs_its_data(view: &View, service: &Service) -> bool {
    if !service.spec.binds_image_volumes() || service.spec.uses_canaries() {
        return false;
    }

    match service.task_spec().map(TaskSpec::sticky).unwrap_or_default() {
        Sticky::Require => true,
        Sticky::Prefer => false,
        Sticky::Default => is_required_by_default(view),
    }
}
