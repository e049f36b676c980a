//! The content of secrets and configs: their templates, and their size together.

use std::{collections::BTreeMap, str::Utf8Error};

use bytes::Bytes;

use super::{
    Error, Expansion, budget::Budget, error::Reason, function::Dialect, parser, value::Value,
};
use crate::wire::{
    ConfigReference, ContainerSpec, Driver, SecretReference, config_reference, secret_reference,
};

/// The maximum size of all files with secrets and configs of one task. They are in memory.
pub const PAYLOAD_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The only template language.
const GOLANG: &str = "golang";

/// Why a task cannot get a secret or config.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum InvalidPayload {
    /// The template driver is unknown.
    #[error("unrecognized template type")]
    Driver,
    /// The template is not text.
    #[error(transparent)]
    NoText(#[from] Utf8Error),
    /// The template cannot be parsed or expanded.
    #[error(transparent)]
    Template(#[from] Error),
    /// The files of the task are too large together.
    #[error(
        "the secrets and configs of a task are larger than {PAYLOAD_BYTES_MAX} bytes together. \
         Put large files into an image or a volume"
    )]
    TooLarge,
}

/// What the template in a secret or config can insert beside the placeholders. Inserted text is not
/// expanded.
#[derive(Clone, Default)]
pub struct PayloadValues {
    /// `secret "NAME"`: the secrets of the task, by the names of their files in the spec.
    pub secrets: BTreeMap<String, Bytes>,
    /// `config "NAME"`: the configs of the task, by the names of their files in the spec.
    pub configs: BTreeMap<String, Bytes>,
    /// `env "NAME"`: the environment variables of the spec.
    pub environment: BTreeMap<String, String>,
}

impl PayloadValues {
    /// Collects the values of a spec. `secret` and `config` return the data for a reference.
    pub fn of_container<E>(
        container: &ContainerSpec,
        secret: impl Fn(&SecretReference) -> Result<Bytes, E>,
        config: impl Fn(&ConfigReference) -> Result<Bytes, E>,
    ) -> Result<Self, E> {
        let mut values = Self::default();
        for reference in &container.secrets {
            if let Some(secret_reference::Target::File(file)) = &reference.target {
                values.secrets.insert(file.name.clone(), secret(reference)?);
            }
        }
        for reference in &container.configs {
            if let Some(config_reference::Target::File(file)) = &reference.target {
                values.configs.insert(file.name.clone(), config(reference)?);
            }
        }
        // The first one of several variables with the same name counts.
        let variables = container.env.iter().rev().filter_map(|entry| entry.split_once('='));
        values.environment =
            variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Ok(values)
    }
}

impl Expansion {
    /// Returns the content of the next file of the task: the data of a secret or config, expanded
    /// if it has a template driver.
    pub fn payload(
        &mut self,
        data: &Bytes,
        templating: Option<&Driver>,
        values: &PayloadValues,
    ) -> Result<Bytes, InvalidPayload> {
        let content = match templating {
            Some(driver) => self.text(template(data, driver)?, Some(values))?.into(),
            None => data.clone(),
        };
        self.payload_bytes += content.len();
        if self.payload_bytes > PAYLOAD_BYTES_MAX {
            return Err(InvalidPayload::TooLarge);
        }
        Ok(content)
    }
}

/// Checks the syntax of a secret or config that has a template driver.
pub fn check_payload(data: &[u8], driver: &Driver) -> Result<(), InvalidPayload> {
    let mut budget = Budget::TASK;
    parser::parse(template(data, driver)?, Dialect::Payload, &mut budget)?;
    Ok(())
}

fn template<'a>(data: &'a [u8], driver: &Driver) -> Result<&'a str, InvalidPayload> {
    if driver.name == GOLANG { Ok(str::from_utf8(data)?) } else { Err(InvalidPayload::Driver) }
}

/// Returns the content of a file for the function `kind`.
pub(super) fn file(
    kind: &'static str,
    files: &BTreeMap<String, Bytes>,
    name: &str,
) -> Result<Value, Reason> {
    let data = files.get(name).ok_or_else(|| Reason::NoFile { kind, name: name.to_owned() })?;
    let text = str::from_utf8(data).map_err(|_| Reason::NoText { kind, name: name.to_owned() })?;
    Ok(text.into())
}
