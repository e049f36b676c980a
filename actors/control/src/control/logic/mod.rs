//! Applies valid requests to the store and builds responses.

pub mod attachment;
pub mod cluster;
pub mod config;
pub mod docker_managers;
pub mod explain;
pub mod extension;
mod http;
pub mod network;
pub mod node;
pub mod observation;
mod payload;
pub mod plan;
mod readonly_devices;
pub mod rebalance;
pub mod resource;
pub mod restart_counters;
pub mod runs;
pub mod secret;
pub mod service;
pub mod service_defaults;
pub mod service_status;
pub mod task;
pub mod task_payloads;
pub mod updates;
pub mod viewer;
pub mod volume;
pub mod volume_warnings;
mod workloads;

use actors_state::store::{self, Transaction};
use protocol::objects::Object;

use super::Error;

/// Creates an object whose kind and name the error contains if the name is taken.
fn create_named(transaction: &mut Transaction, object: impl Into<Object>) -> Result<(), Error> {
    let object = object.into();
    let (kind, name) = (object.kind().name(), object.name().unwrap_or_default().into_owned());
    transaction.create(object).map_err(|error| match error {
        store::Error::NameConflict => Error::AlreadyExists(format!("{kind} {name} already exists")),
        store::Error::Exists
        | store::Error::NotExist
        | store::Error::OutOfSequence
        | store::Error::KindUnregistered
        | store::Error::Immutable
        | store::Error::KindInUse => Error::Internal(format!("could not create {kind}: {error}")),
    })
}
