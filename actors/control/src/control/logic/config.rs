//! Configs: data that tasks receive as a file, and that responses show.

use std::sync::Arc;

use actors_state::store::{Transaction, View};
use protocol::{
    id::ConfigId,
    objects::{Config, Kind},
    wire::{self, ConfigSpec},
};

use super::{
    create_named,
    payload::{check_unused, update_labels},
};
use crate::control::{Error, validate::ValidConfig};

/// Returns a config by its ID.
pub fn get<'a>(view: &'a View, id: &str) -> Result<&'a Arc<Config>, Error> {
    check_id(id)?;
    view.config(&ConfigId::from(id)).ok_or_else(|| Error::not_found("config", id))
}

fn check_id(id: &str) -> Result<(), Error> {
    if id.is_empty() { Err(Error::invalid("config ID must be provided")) } else { Ok(()) }
}

/// Creates a config under a new ID.
pub fn create(
    transaction: &mut Transaction,
    id: &ConfigId,
    valid: ValidConfig,
) -> Result<(), Error> {
    let (id, spec) = (id.to_string(), Some(valid.into_spec()));
    create_named(transaction, Config::from(wire::Config { id, meta: None, spec }))
}

/// Replaces the labels of a config that was read at `version`.
pub fn update(
    transaction: &mut Transaction,
    id: &str,
    version: u64,
    new: ConfigSpec,
) -> Result<(), Error> {
    let mut config = Config::clone(get(transaction, id)?);
    let spec = Arc::make_mut(&mut config.body).spec.get_or_insert_default();
    let annotations = spec.annotations.get_or_insert_default();
    update_labels(annotations, &spec.data, new.annotations.unwrap_or_default(), &new.data)?;
    config.meta.version = version;
    Ok(transaction.update(config)?)
}

/// Removes a config that no service uses.
pub fn remove(transaction: &mut Transaction, id: &str) -> Result<(), Error> {
    check_id(id)?;
    let known = ConfigId::from(id);
    let Some(config) = transaction.config(&known).cloned() else {
        return Err(Error::NotFound(format!("could not find config {id}")));
    };
    check_unused(transaction, "config", config.name(), |container| {
        container.configs.iter().any(|reference| reference.config_id == id)
    })?;
    Ok(transaction.remove(Kind::Config, known.as_id())?)
}
