//! Extensions: immutable objects that register kinds of resources.

use std::{collections::BTreeSet, sync::Arc};

use actors_state::store::{Transaction, View};
use protocol::{
    id::ExtensionId,
    objects::{Extension, Kind},
    wire::{self, CreateExtensionRequest},
};

use super::create_named;
use crate::control::Error;

/// Returns an extension by its id.
pub fn get<'a>(view: &'a View, id: &str) -> Result<&'a Arc<Extension>, Error> {
    check_id(id)?;
    view.extension(&ExtensionId::from(id)).ok_or_else(|| Error::not_found("extension", id))
}

/// Returns the extensions with one of these names, or all without any names.
pub fn list<'a>(view: &'a View, names: &[String]) -> Vec<&'a Arc<Extension>> {
    let ids: BTreeSet<_> =
        names.iter().filter_map(|name| view.named(Kind::Extension, name)).collect();
    view.extensions().filter(|found| names.is_empty() || ids.contains(found.id.as_id())).collect()
}

fn check_id(id: &str) -> Result<(), Error> {
    if id.is_empty() { Err(Error::invalid("extension ID must be provided")) } else { Ok(()) }
}

/// Registers a kind under a new ID. The names of the built-in kinds are taken.
pub fn create(
    transaction: &mut Transaction,
    id: &ExtensionId,
    request: CreateExtensionRequest,
) -> Result<(), Error> {
    let CreateExtensionRequest { annotations, description } = request;
    if annotations.as_ref().is_none_or(|annotations| annotations.name.is_empty()) {
        return Err(Error::invalid("extension name must be provided"));
    }
    let id = id.as_str().to_owned();
    let extension = wire::Extension { id, meta: None, annotations, description };
    create_named(transaction, Extension::from(extension))
}

/// Removes an extension that no resource belongs to.
pub fn remove(transaction: &mut Transaction, id: &str) -> Result<(), Error> {
    check_id(id)?;
    let known = ExtensionId::from(id);
    if transaction.extension(&known).is_none() {
        return Err(Error::NotFound(format!("could not find extension {id}")));
    }
    Ok(transaction.remove(Kind::Extension, known.as_id())?)
}
