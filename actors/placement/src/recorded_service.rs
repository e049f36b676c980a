//! Finds the record of a service's project, and with it the facts of the service's pin and mounts.

use std::sync::Arc;

use actors_state::store::View;
use project_plan::facts::{lift, places_or_lifted};
use protocol::{
    objects::Service,
    swarm::{ProjectRecord, ServicePlaces},
    wire::ServiceSpec,
};
use rollout::NAMESPACE_LABEL;

/// A service as the record of its project knows it.
pub(crate) struct RecordedService {
    pub(crate) project: String,
    /// Its name in the record.
    pub(crate) name: String,
    pub(crate) record: Arc<ProjectRecord>,
}

impl RecordedService {
    /// A one-off run has the pin and the mounts of the service from which it was made, and so counts as that service.
    pub(crate) fn of(view: &View, service: &Service) -> Option<Self> {
        let source = service.runs().and_then(|runs| view.service(&runs.source_id.as_str().into()));

        Self::of_spec(view, source.map_or(&*service.spec, |source| &*source.spec))
    }

    /// Finds the record of the stack that a spec names.
    pub(crate) fn of_spec(view: &View, spec: &ServiceSpec) -> Option<Self> {
        let project = spec.label(NAMESPACE_LABEL)?;
        let record = view.shared_project(project)?;

        Some(Self { project: project.to_owned(), name: spec.name().to_owned(), record })
    }

    /// Returns the places of any spec of the service.
    pub(crate) fn places(&self, spec: &ServiceSpec) -> ServicePlaces {
        places_or_lifted(spec, &self.name, &self.record)
    }

    /// Gives a spec its places. Returns whether it has lacked them.
    pub(crate) fn add_places(&self, spec: &mut ServiceSpec) -> bool {
        let lacks_places = spec.places().is_none();
        if lacks_places {
            spec.set_places(lift(spec, &self.name, &self.record));
        }
        lacks_places
    }
}

/// Returns the places of the present spec of a service, whether they are stored or not.
pub fn places_of(view: &View, service: &Service) -> ServicePlaces {
    if let Some(places) = service.spec.places() {
        return places.clone();
    }

    let recorded = RecordedService::of(view, service);
    recorded.map(|recorded| recorded.places(&service.spec)).unwrap_or_default()
}
