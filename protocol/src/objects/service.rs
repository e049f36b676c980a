//! Services: the desired state of a set of tasks.

use std::sync::Arc;

use prost_types::Timestamp;

use super::{
    List, Meta, name_of,
    stable::{StableFields, split_record, take_record},
};
use crate::{id::ServiceId, swarm, wire};

/// The desired state of a set of tasks, and the progress towards it.
#[derive(Clone, Debug, PartialEq)]
pub struct Service {
    /// The id.
    pub id: ServiceId,
    /// The store's metadata.
    pub meta: Meta,
    /// The spec that users set.
    pub spec: Arc<wire::ServiceSpec>,
    /// The index at which the spec was last changed; tasks carry a copy.
    pub spec_version: Option<u64>,
    /// The spec that a rollback restores.
    pub previous_spec: Option<Arc<wire::ServiceSpec>>,
    /// The version of that spec.
    pub previous_spec_version: Option<u64>,
    /// The allocated ports and virtual addresses.
    pub endpoint: Option<Arc<wire::Endpoint>>,
    /// The progress of the rolling update.
    pub update_status: Option<wire::UpdateStatus>,
    /// The current iteration of a job.
    pub job_status: Option<wire::JobStatus>,
    /// Set if the service is deleted as soon as its tasks are gone.
    pub pending_delete: bool,
    /// Why ports or addresses are not allocated yet; empty after allocation.
    pub allocation_error: Arc<str>,
    /// How often the spec was changed or rolled back.
    pub update_iteration: u32,
    /// The specs that the service had before, newest first. Responses leave them out.
    pub history: List<EarlierSpec>,
    /// The spec that an automatic rollback restores; `None` before the first update. Responses leave
    /// it out. It also carries [`Self::workload`], so change it with [`Self::set_stable`].
    pub stable: Option<Arc<swarm::StableSpec>>,
}

/// A spec that a service had before.
#[derive(Clone, Debug, PartialEq)]
pub struct EarlierSpec {
    /// The spec.
    pub spec: Arc<wire::ServiceSpec>,
    /// Its version, which the service had as `spec_version`.
    pub version: u64,
    /// When another spec replaced it.
    pub replaced_at: Option<Timestamp>,
}

impl Service {
    /// The name.
    pub fn name(&self) -> &str {
        name_of(self.spec.annotations.as_ref())
    }

    /// The spec of the service's tasks; every valid service spec has one.
    pub fn task_spec(&self) -> Option<&wire::TaskSpec> {
        self.spec.task.as_ref()
    }
}

impl From<wire::Service> for Service {
    fn from(mut service: wire::Service) -> Self {
        let stable = take_record(&mut service);
        let history = service.history.unwrap_or_default().specs;
        Self {
            id: service.id.into(),
            meta: service.meta.into(),
            spec: Arc::new(service.spec.unwrap_or_default()),
            spec_version: service.spec_version.map(|version| version.index),
            previous_spec: service.previous_spec.map(Arc::new),
            previous_spec_version: service.previous_spec_version.map(|version| version.index),
            endpoint: service.endpoint.map(Arc::new),
            update_status: service.update_status,
            job_status: service.job_status,
            pending_delete: service.pending_delete,
            allocation_error: service.allocation_error.into(),
            update_iteration: service.update_iteration,
            history: history.into_iter().map(EarlierSpec::from).collect(),
            stable,
        }
    }
}

impl From<&Service> for wire::Service {
    fn from(service: &Service) -> Self {
        let version = |index: Option<u64>| index.map(|index| wire::Version { index });
        let StableFields { stable, workload } = split_record(service);
        let specs: Vec<swarm::EarlierSpec> = service.history.iter().map(Into::into).collect();
        Self {
            id: service.id.as_str().to_owned(),
            meta: Some(service.meta.into()),
            spec: Some((*service.spec).clone()),
            spec_version: version(service.spec_version),
            previous_spec: service.previous_spec.as_deref().cloned(),
            previous_spec_version: version(service.previous_spec_version),
            endpoint: service.endpoint.as_deref().cloned(),
            update_status: service.update_status.clone(),
            job_status: service.job_status,
            pending_delete: service.pending_delete,
            allocation_error: service.allocation_error.to_string(),
            update_iteration: service.update_iteration,
            history: (!specs.is_empty()).then_some(swarm::SpecHistory { specs }),
            workload,
            stable,
        }
    }
}

impl From<swarm::EarlierSpec> for EarlierSpec {
    fn from(earlier: swarm::EarlierSpec) -> Self {
        let swarm::EarlierSpec { spec, version, replaced_at } = earlier;
        Self { spec: Arc::new(spec.unwrap_or_default()), version, replaced_at }
    }
}

impl From<&EarlierSpec> for swarm::EarlierSpec {
    fn from(earlier: &EarlierSpec) -> Self {
        let EarlierSpec { spec, version, replaced_at } = earlier;
        Self { spec: Some((**spec).clone()), version: *version, replaced_at: *replaced_at }
    }
}
