//! What every writer of a spec does about its pin and the mounts of its project's paths
//! (`docs/internals/design/project-facts.md`).
//!
//! The *places* of a spec are its facts about these. Only the specs of a stack with a record have them.

mod admit;
mod restore;
#[cfg(test)]
mod tests;

use std::borrow::Cow;

use actors_state::store::View;
use protocol::{objects::Service, wire::ServiceSpec};

pub use self::{
    admit::{admit, admit_run},
    restore::restore,
};
use crate::recorded_service::RecordedService;
pub use crate::recorded_service::places_of;

/// Returns a service in which all specs have their facts, or `None` if they have them already.
pub fn with_facts(view: &View, service: &Service) -> Option<Service> {
    // The migration asks at every change of a service, so one that lacks nothing is not copied.
    let specs = || earlier_specs(service).chain([&*service.spec]);
    let needs_lifting = specs().any(|spec| matches!(spec.facts(), Cow::Owned(_)));
    let lacks_places = specs().any(|spec| spec.places().is_none());
    let recorded = if lacks_places { RecordedService::of(view, service) } else { None };
    if !needs_lifting && recorded.is_none() {
        return None;
    }

    let mut lifted = service.clone();
    let mut has_changed = false;

    lifted.edit_all_specs(|spec| {
        has_changed |= spec.record_facts();
        if let Some(recorded) = &recorded {
            has_changed |= recorded.add_places(spec);
        }
    });
    has_changed.then_some(lifted)
}

/// Returns the specs to which a service can be rolled back, the latest first.
fn earlier_specs(service: &Service) -> impl Iterator<Item = &ServiceSpec> {
    let history = service.history.iter().map(|entry| &*entry.spec);

    service.previous_spec.as_deref().into_iter().chain(history).chain(service.stable_spec_copy())
}
