//! Converts between Docker's JSON and the messages of the protocol, without any I/O.
//!
//! Each message lists its fields once, in [`JsonObject::fields`], and that list both reads and writes it.
//! As in Docker, keys match without regard to case, unknown ones are ignored, and most empty values are left
//! out. bollard's models do none of this; the tests check our keys against them.
//!
//! This file also has the accessors for the engine's untyped JSON, which treat a missing value as empty.

mod container;
mod fields;
mod network;
mod node;
mod payload;
mod service;
mod swarm;
mod task;
#[cfg(test)]
mod tests;
mod update;
mod values;
mod volume;

use serde_json::Value;

pub(crate) use self::{
    fields::{InvalidJson, Json},
    network::{NetworkRequest, NetworkResource},
    service::CountedService,
    swarm::{InitialSpec, SwarmInfo},
    update::{updated_node, updated_service},
    volume::{VolumeRequest, VolumeUpdate},
};

/// Reads a message.
pub(crate) fn read<T: Json>(value: &Value) -> Result<T, InvalidJson> {
    let mut message = T::default();
    message.read(value)?;
    Ok(message)
}

/// Writes a message.
pub(crate) fn write(mut message: impl Json) -> Vec<u8> {
    let mut text = Vec::new();
    message.write(&mut text);
    text
}

/// Writes a message that is merged with an answer of the engine.
pub(crate) fn to_value(message: impl Json) -> Value {
    serde_json::from_slice(&write(message)).expect("it was just written")
}

/// Returns a string of the engine's JSON. A missing one is empty.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the items of a list. Any other value has no items.
pub(crate) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Returns the names of the networks of an inspected container, each with its endpoint.
pub(crate) fn endpoints(container: &Value) -> impl Iterator<Item = (&String, &Value)> {
    container["NetworkSettings"]["Networks"].as_object().into_iter().flatten()
}

/// Returns the items of the list at a JSON pointer. Unlike indexing, this adds no missing keys.
pub(crate) fn items_mut<'v>(
    value: &'v mut Value,
    pointer: &str,
) -> impl Iterator<Item = &'v mut Value> + use<'v> {
    value.pointer_mut(pointer).and_then(Value::as_array_mut).into_iter().flatten()
}
