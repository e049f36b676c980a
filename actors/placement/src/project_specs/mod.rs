//! What every writer of a spec does about its pin and the mounts of its project's paths
//! (`docs/internals/design/project-facts.md`).
//!
//! The *places* of a spec are its facts about these. Only the specs of a stack with a record have them.

mod admit;
mod restore;
#[cfg(test)]
mod tests;

use std::sync::Arc;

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
    let recorded = RecordedService::of(view, service);
    let mut lifted = service.clone();
    let mut has_changed = false;

    edit_all_specs(&mut lifted, |spec| {
        has_changed |= spec.record_facts();
        if let Some(recorded) = &recorded {
            has_changed |= recorded.add_places(spec);
        }
    });
    has_changed.then_some(lifted)
}

/// Changes the present spec of a service, and all to which it can be rolled back.
pub fn edit_all_specs(service: &mut Service, mut edit: impl FnMut(&mut ServiceSpec)) {
    let mut history = service.history.to_vec();
    let earlier = history.iter_mut().map(|entry| &mut entry.spec);
    for spec in earlier.chain(&mut service.previous_spec).chain([&mut service.spec]) {
        edit(Arc::make_mut(spec));
    }
    service.history = history.into();

    if let Some(version) = service.stable_version()
        && let Some(mut copy) = service.stable_spec_copy().cloned()
    {
        edit(&mut copy);
        service.set_stable(version, Some(copy));
    }
}

/// Returns the specs to which a service can be rolled back, the latest first.
fn earlier_specs(service: &Service) -> impl Iterator<Item = &ServiceSpec> {
    let history = service.history.iter().map(|entry| &*entry.spec);

    service.previous_spec.as_deref().into_iter().chain(history).chain(service.stable_spec_copy())
}
