//! Secrets: confidential data that tasks receive as a file.

use std::sync::Arc;

use actors_state::store::{Transaction, View};
use protocol::{
    id::SecretId,
    objects::{Kind, Secret},
    wire::{self, SecretSpec},
};

use super::{
    create_named,
    payload::{check_unused, update_labels},
    volume::check_secret_unused,
};
use crate::control::{Error, validate::ValidSecret};
pub use actors_state::redaction::secret as to_response;

/// Returns a secret by its ID.
pub fn get<'a>(view: &'a View, id: &str) -> Result<&'a Arc<Secret>, Error> {
    check_id(id)?;
    view.secret(&SecretId::from(id)).ok_or_else(|| Error::not_found("secret", id))
}

fn check_id(id: &str) -> Result<(), Error> {
    if id.is_empty() { Err(Error::invalid("secret ID must be provided")) } else { Ok(()) }
}

/// Creates a secret under a new ID.
pub fn create(
    transaction: &mut Transaction,
    id: &SecretId,
    valid: ValidSecret,
) -> Result<(), Error> {
    let (id, spec) = (id.to_string(), Some(valid.into_spec()));
    let secret = wire::Secret { id, spec, ..wire::Secret::default() };
    create_named(transaction, Secret::from(secret))
}

/// Replaces the labels of a secret that was read at `version`.
pub fn update(
    transaction: &mut Transaction,
    id: &str,
    version: u64,
    new: SecretSpec,
) -> Result<(), Error> {
    let mut secret = Secret::clone(get(transaction, id)?);
    let spec = Arc::make_mut(&mut secret.body).spec.get_or_insert_default();
    let annotations = spec.annotations.get_or_insert_default();
    update_labels(annotations, &spec.data, new.annotations.unwrap_or_default(), &new.data)?;
    secret.meta.version = version;
    Ok(transaction.update(secret)?)
}

/// Removes a secret that no service uses.
pub fn remove(transaction: &mut Transaction, id: &str) -> Result<(), Error> {
    check_id(id)?;
    let known = SecretId::from(id);
    let Some(secret) = transaction.secret(&known).cloned() else {
        return Err(Error::NotFound(format!("could not find secret {id}")));
    };
    check_unused(transaction, "secret", secret.name(), |container| {
        container.secrets.iter().any(|reference| reference.secret_id == id)
    })?;
    check_secret_unused(transaction, id, secret.name())?;
    super::http::check_secret_unused(transaction, &secret)?;
    Ok(transaction.remove(Kind::Secret, known.as_id())?)
}
