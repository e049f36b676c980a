//! Turns the order start-first into stop-first where the old and the new task would write to the same files.
//!
//! The order is changed in the spec, before that is stored. So updates, drains, plans and leaders of
//! earlier releases all follow it, and a service that is already deployed is not affected.

use std::fmt;

use super::{Writer, WrittenData};
use crate::wire::{ServiceSpec, UpdateConfig, update_config::UpdateOrder};

/// Tells an operator why a service does not get the order start-first.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StopFirstNotice(WrittenData);

impl fmt::Display for StopFirstNotice {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            output,
            "it is updated stop-first, because with start-first two tasks would write to {}; if \
             that is safe, as for uploads, add --allow-overlap, or allow_overlap: true under \
             x-swarm",
            self.0
        )
    }
}

/// Sets the orders of `new` to stop-first if its task is the only writer of some data, and returns a
/// notice if that has changed the spec. An order with which `deployed` already overlaps stays.
/// `is_required_by_default` says whether the cluster makes `sticky: require` the default.
pub fn enforce_stop_first(
    deployed: Option<&ServiceSpec>,
    new: &mut ServiceSpec,
    is_required_by_default: bool,
) -> Option<StopFirstNotice> {
    // A singleton with start-first contradicts itself, and is refused instead.
    if new.task.as_ref()?.is_singleton() {
        return None;
    }
    let data = data_with_one_writer(new, is_required_by_default)?;

    let deployed = deployed.filter(|spec| has_exclusive_data(spec, is_required_by_default));
    let configs = [
        (&mut new.update, deployed.and_then(|spec| spec.update)),
        (&mut new.rollback, deployed.and_then(|spec| spec.rollback)),
    ];

    let mut has_changed = false;
    for (config, deployed_config) in configs {
        let begins_to_overlap = starts_first(*config) && !starts_first(deployed_config);
        if begins_to_overlap && let Some(config) = config {
            config.set_order(UpdateOrder::StopFirst);
            has_changed = true;
        }
    }
    has_changed.then_some(StopFirstNotice(data))
}

pub(super) fn starts_first(config: Option<UpdateConfig>) -> bool {
    config.is_some_and(|config| config.order() == UpdateOrder::StartFirst)
}

/// Returns data that only one task of a service writes to: that of a single replica, or a volume for
/// each slot. Replicas that share a volume overlap in any case.
fn data_with_one_writer(spec: &ServiceSpec, is_required_by_default: bool) -> Option<WrittenData> {
    let writer = Writer::of_service(spec)?;
    if !writer.is_exclusive(is_required_by_default) {
        return None;
    }

    let is_single = spec.replicas_max()? <= 1;
    writer.mounts().find(|mount| is_single || mount.is_per_slot()).map(WrittenData::named_by)
}

/// Whether a service writes to data, and has no setting that accepts a second writer.
fn has_exclusive_data(spec: &ServiceSpec, is_required_by_default: bool) -> bool {
    Writer::of_service(spec).is_some_and(|writer| {
        writer.is_exclusive(is_required_by_default) && writer.mounts().next().is_some()
    })
}
