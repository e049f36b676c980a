//! Chooses the ID of a new service before its `pre_start` hooks run. They share the volumes of its image, whose names contain
//! that ID.

use actors_state::store::{Error, Transaction};
use protocol::{id::ServiceId, swarm::ProjectData, wire::ServiceSpec};
use rand::RngCore;
use rollout::NAMESPACE_LABEL;

/// If a spec is that of such a hook, reserves an ID for its service, unless that has one.
pub(super) fn reserve_for_hook(
    tx: &mut Transaction,
    job: &ServiceSpec,
    random: &mut impl RngCore,
) -> Result<(), Error> {
    let shares_volumes = job.compose.as_ref().is_some_and(|compose| compose.hook_volumes.is_some());
    let Some(service) = job.hook_owner().filter(|_| shares_volumes) else { return Ok(()) };
    let Some((project, mut record)) = record_of(tx, job) else { return Ok(()) };

    if tx.service_named(service).is_some() || record.reserved_service_ids.contains_key(service) {
        return Ok(());
    }
    record.reserved_service_ids.insert(service.to_owned(), ServiceId::random(random).to_string());
    tx.put_state(project, &record)
}

/// Returns the ID that was reserved for a new service, and ends the reservation.
pub(super) fn take(tx: &mut Transaction, spec: &ServiceSpec) -> Result<Option<ServiceId>, Error> {
    let Some((project, mut record)) = record_of(tx, spec) else { return Ok(None) };
    let Some(id) = record.reserved_service_ids.remove(spec.name()) else { return Ok(None) };
    tx.put_state(project, &record)?;

    Ok(Some(id.as_str().into()))
}

fn record_of<'s>(tx: &Transaction, spec: &'s ServiceSpec) -> Option<(&'s str, ProjectData)> {
    let project = spec.label(NAMESPACE_LABEL)?;
    Some((project, tx.state(project)?))
}
