//! Turns the order start-first into stop-first where the old and the new task would write to the same files.
//!
//! The order is changed in the spec, before that is stored. So updates, drains and plans
//! all follow it, and a service that is already deployed is not affected.

use std::{collections::BTreeSet, fmt};

use super::{Writer, WrittenData};
use crate::wire::{Mount, ServiceSpec, UpdateConfig, update_config::UpdateOrder};

/// Tells an operator why a service does not get the order start-first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StopFirstNotice {
    data: WrittenData,
    is_of_project: bool,
}

impl fmt::Display for StopFirstNotice {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            output,
            "it is updated stop-first, because with start-first two tasks would write to {}; if \
             that is safe, as for uploads, put allow_overlap: true under x-swarm in the compose file",
            self.data
        )?;

        // In a project, the order also decides about the volumes of the image, so only `up` can change it.
        if !self.is_of_project {
            output.write_str(", or use --allow-overlap --update-order start-first")?;
        }
        Ok(())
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
    let is_of_project = new.is_of_project();
    let protected = data_with_one_writer(new, is_required_by_default);
    let data = protected.first()?.clone();

    let deployed =
        deployed.filter(|spec| protected.is_subset(&exempt_data(spec, is_required_by_default)));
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
    has_changed.then_some(StopFirstNotice { data, is_of_project })
}

pub(super) fn starts_first(config: Option<UpdateConfig>) -> bool {
    config.is_some_and(|config| config.order() == UpdateOrder::StartFirst)
}

/// Returns the data that only one task of a service writes to: that of a single replica or of a global
/// task, or a volume for each slot. Replicas that share a volume overlap in any case.
fn data_with_one_writer(spec: &ServiceSpec, is_required_by_default: bool) -> BTreeSet<WrittenData> {
    let is_single = spec.replicas_max().is_none_or(|replicas| replicas <= 1);

    exclusive_mounts(spec, is_required_by_default)
        .filter(|mount| is_single || mount.is_per_slot())
        .map(WrittenData::named_by)
        .collect()
}

/// Returns the data for which a deployed service keeps its order. Outside a project, that includes what
/// its replicas share: after scaling down and up again, no file would bring the order back.
fn exempt_data(deployed: &ServiceSpec, is_required_by_default: bool) -> BTreeSet<WrittenData> {
    if deployed.is_of_project() {
        return data_with_one_writer(deployed, is_required_by_default);
    }
    exclusive_mounts(deployed, is_required_by_default).map(WrittenData::named_by).collect()
}

/// Returns the mounts that a service writes to, unless its settings accept a second writer.
fn exclusive_mounts(
    spec: &ServiceSpec,
    is_required_by_default: bool,
) -> impl Iterator<Item = &Mount> {
    // The default of the cluster does not cover global services, and jobs have no updates.
    let is_required = is_required_by_default && spec.replicas().is_some();
    let writer = Writer::of_service(spec)
        .filter(|writer| writer.is_exclusive(is_required) && !spec.is_job());

    writer.into_iter().flat_map(Writer::mounts)
}
