//! The writes of the migration. Each finds its work in the store, so a repetition changes nothing.

use std::sync::Arc;

use actors_placement::project_specs::with_facts;
use actors_state::{
    reconciler::TransactionCapacity,
    store::{Error, TRANSACTION_BYTES_MAX, Transaction, View},
};
use prost::Message;
use protocol::{
    id::{NodeId, ServiceId},
    objects::{Cluster, Service},
    release::Release,
    wire,
};

/// The largest service that fits into a log entry, with room for its metadata and the frame of the entry.
const SERVICE_BYTES_MAX: usize = TRANSACTION_BYTES_MAX - 1024;

/// How far the migration has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The cluster has no marker yet.
    AwaitingManagers,
    /// The records of some projects are in the form of the previous release.
    Records,
    /// Only services can be left. This phase never ends.
    Services,
}

impl Phase {
    pub(super) fn of(view: &View) -> Self {
        if !view.has_upgrade_marker() {
            Self::AwaitingManagers
        } else if view.split_project_names().next().is_some() {
            Self::Records
        } else {
            Self::Services
        }
    }
}

/// Whether the marker is missing, although no member of raft could lose the new forms.
pub(super) fn is_marker_due(view: &View, members: &[NodeId]) -> bool {
    let is_delayed = members.iter().any(|id| view.node_program(id.as_str()).delays_upgrade());
    !is_delayed && !view.has_upgrade_marker()
}

/// Stores the marker, if it is due. From then on, no manager of the previous release can join.
pub(super) fn store_marker(tx: &mut Transaction, members: &[NodeId]) -> Result<(), Error> {
    let Some(cluster) = tx.default_cluster() else { return Ok(()) };
    if !is_marker_due(tx, members) {
        return Ok(());
    }

    let mut marked = Cluster::clone(cluster);
    Arc::make_mut(&mut marked.rest).upgraded_to = Release::own().to_string();
    tx.update(marked)
}

/// Converts the record of one project. The log entry contains both forms, so a second large record might not fit.
pub(super) fn convert_next_record(tx: &mut Transaction) -> Result<(), Error> {
    let Some(name) = tx.split_project_names().next().map(str::to_owned) else { return Ok(()) };

    let record = tx.project(&name).unwrap_or_default();
    tx.put_project(&name, &record)
}

/// Returns a service with the facts that its specs lack, if any are missing. A service that would become too large for the
/// log stays as it is, and its readers go on lifting its facts.
pub(super) fn converted_service(view: &View, id: &ServiceId) -> Option<Service> {
    let converted = with_facts(view, view.service(id)?)?;
    (encoded_bytes(&converted) <= SERVICE_BYTES_MAX).then_some(converted)
}

/// Adds the facts to a service, and returns whether the transaction had room for that.
///
/// This is no update of the service. Its specs keep their versions, so no task is replaced, no job runs again, and a rollout
/// still recognizes what it has written.
pub(super) fn convert_service(
    tx: &mut Transaction,
    id: &ServiceId,
    capacity: &mut TransactionCapacity,
) -> Result<bool, Error> {
    let Some(converted) = converted_service(tx, id) else { return Ok(true) };
    if !capacity.reserve_bytes(encoded_bytes(&converted)) {
        return Ok(false);
    }

    tx.update(converted)?;
    Ok(true)
}

fn encoded_bytes(service: &Service) -> usize {
    wire::Service::from(service).encoded_len()
}
