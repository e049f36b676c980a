//! The only code that reads and writes `Service.stable`. It also converts the field from and to
//! wire messages, and leaves the stable spec and the history out of responses.
//!
//! The field names the stable spec, which an automatic rollback restores. In memory it also carries
//! the workload status, because another field in [`Service`] would break programs that build one.
//! The methods here change either part without losing the other.

use std::sync::Arc;

use super::{List, Service};
use crate::{
    swarm::{StableSpec, WorkloadStatus},
    wire::{self, ServiceSpec},
};

impl Service {
    /// The recorded version of the stable spec. There may be none before the first update, and after an
    /// update by a Docker manager, which does not know the field.
    pub fn stable_version(&self) -> Option<u64> {
        self.stable.as_ref().map(|record| record.version)
    }

    /// The stored copy of the stable spec. There is none if the stable spec is the current or the
    /// previous one, or was too large to be stored beside these.
    pub fn stable_spec_copy(&self) -> Option<&ServiceSpec> {
        self.stable.as_ref()?.spec.as_ref()
    }

    /// Makes the spec of `version` the stable one. The current and the previous spec need no
    /// `copy`.
    pub fn set_stable(&mut self, version: u64, copy: Option<ServiceSpec>) {
        let workload = self.workload().cloned().map(Box::new);
        self.stable = Some(Arc::new(StableSpec { spec: copy, version, workload }));
    }

    /// Makes the current spec the stable one.
    pub fn mark_current_stable(&mut self) {
        self.set_stable(self.spec_version.unwrap_or_default(), None);
    }

    /// Forgets the stable spec. If the field also carries a workload status, the field cannot be
    /// cleared, so the current spec becomes the stable one instead.
    pub fn forget_stable(&mut self) {
        if self.workload().is_some() {
            self.mark_current_stable();
        } else {
            self.stable = None;
        }
    }

    /// Changes the present spec, and all to which the service can be rolled back, including the copy of the stable one.
    pub fn edit_all_specs(&mut self, mut edit: impl FnMut(&mut ServiceSpec)) {
        let mut history = self.history.to_vec();
        let earlier = history.iter_mut().map(|entry| &mut entry.spec);
        for spec in earlier.chain(&mut self.previous_spec).chain([&mut self.spec]) {
            edit(Arc::make_mut(spec));
        }
        self.history = history.into();

        if let Some(stable) = &mut self.stable
            && let Some(copy) = &mut Arc::make_mut(stable).spec
        {
            edit(copy);
        }
    }

    /// The state of the runs and canaries of the service, and the last decisions about it.
    pub fn workload(&self) -> Option<&WorkloadStatus> {
        self.stable.as_ref()?.workload.as_deref()
    }

    /// Returns the workload status to change it. The status needs a record to carry it, so a
    /// service without a stable spec gets its current spec as the stable one.
    pub fn workload_mut(&mut self) -> &mut WorkloadStatus {
        if self.stable.is_none() {
            self.mark_current_stable();
        }

        let record = Arc::make_mut(self.stable.get_or_insert_default());
        record.workload.get_or_insert_default()
    }

    /// Converts the service for clients: with its workload status, but without its history and its
    /// stable spec, which would make every message long.
    pub fn to_wire_without_history(&self) -> wire::Service {
        let shown = Self { history: List::default(), stable: None, ..self.clone() };
        let workload = self.workload().cloned().map(Box::new);
        wire::Service { workload, ..wire::Service::from(&shown) }
    }
}

/// The two fields of a message that share one record in memory.
pub(super) struct StableFields {
    pub(super) stable: Option<Box<StableSpec>>,
    pub(super) workload: Option<Box<WorkloadStatus>>,
}

/// Splits `Service.stable` into the stable spec and the workload status, which are separate fields on the
/// wire.
pub(super) fn split_record(service: &Service) -> StableFields {
    let mut stable = service.stable.as_deref().cloned().map(Box::new);
    let workload = stable.as_mut().and_then(|record| record.workload.take());
    StableFields { stable, workload }
}

/// Takes the stable spec and the workload status out of a wire message, and joins them as the value of
/// `Service.stable`.
pub(super) fn take_record(message: &mut wire::Service) -> Option<Arc<StableSpec>> {
    let stable = message.stable.take();
    let Some(workload) = message.workload.take() else { return stable.map(Arc::from) };

    // Responses have a workload status but no stable spec. The record then names the current spec.
    let version = message.spec_version.unwrap_or_default().index;
    let mut record =
        stable.unwrap_or_else(|| Box::new(StableSpec { version, ..Default::default() }));
    record.workload = Some(workload);
    Some(Arc::from(record))
}
