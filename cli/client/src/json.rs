//! Protobuf messages as JSON. Fields and enum values have the names of the protocol. Times are RFC 3339,
//! durations are in seconds, bytes in base64, and integers are numbers, except for raft IDs. Unset fields
//! with a default value are included, so that the shape of a message does not depend on its content. Secrets
//! are not.

use std::sync::LazyLock;

use base64::{Engine, engine::general_purpose::STANDARD};
use prost::{DecodeError, Message};
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, MapKey, ReflectMessage};
use prost_types::{Duration, Timestamp};
use serde_json::{Map, Value, json};

use crate::time;

/// Fields that are never shown: passwords of registries, and the secrets with which old clusters admitted
/// nodes.
const HIDDEN: [&str; 2] = [
    "docker.swarmkit.v1.ContainerSpec.PullOptions.registry_auth",
    "docker.swarmkit.v1.AcceptancePolicy.RoleAdmissionPolicy.Secret.data",
];

/// The typed reasons of statuses. They are left out, because the sentences beside them say the same.
const REASONS: [&str; 6] = [
    "docker.swarmkit.v1.NodeStatus.recorded_reason",
    "docker.swarmkit.v1.TaskStatus.recorded_error_reason",
    "docker.swarmkit.v1.TaskStatus.recorded_message_reason",
    "docker.swarmkit.v1.UpdateStatus.recorded_reason",
    "swarm.v1.HttpRouteStatus.recorded_reasons",
    "swarm.v1.TaskSummary.recorded_error_reason",
];

/// Raft IDs are random 64-bit numbers, of which many JSON parsers keep only 53 bits. They are written as
/// strings.
const RAFT_ID: &str = "raft_id";

/// The descriptors of all messages of the protocol.
static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(protocol::DESCRIPTORS).expect("the build wrote the descriptors")
});

/// Converts a message of the SwarmKit protocol, given its short name.
pub fn of(name: &str, message: &impl Message) -> Value {
    decoded(name, &message.encode_to_vec()).expect("it was just encoded")
}

/// Converts an encoded message of the SwarmKit protocol.
pub fn decoded(name: &str, message: &[u8]) -> Result<Value, DecodeError> {
    named(&format!("docker.swarmkit.v1.{name}"), message)
}

/// Converts a message of the package `swarm.v1`, which SwarmKit does not have.
pub fn ours(name: &str, message: &impl Message) -> Value {
    named(&format!("swarm.v1.{name}"), &message.encode_to_vec()).expect("it was just encoded")
}

fn named(name: &str, message: &[u8]) -> Result<Value, DecodeError> {
    Ok(object(&DynamicMessage::decode(descriptor(name), message)?))
}

/// Describes a message, given its full name.
pub fn descriptor(name: &str) -> prost_reflect::MessageDescriptor {
    POOL.get_message_by_name(name).expect("only messages of ours are shown")
}

/// Converts several messages of one kind.
pub fn all<M: Message>(name: &str, messages: &[M]) -> Value {
    messages.iter().map(|message| of(name, message)).collect()
}

fn object(message: &DynamicMessage) -> Value {
    if let Some(value) = well_known(message) {
        return value;
    }
    let descriptor = message.descriptor();
    let fields = descriptor.fields().filter(|field| {
        // Unset messages are left out; fields with a default value are always included.
        (!field.supports_presence() || message.has_field(field))
            && !HIDDEN.contains(&field.full_name())
            && !REASONS.contains(&field.full_name())
    });
    let pairs = fields.map(|field| {
        let value = message.get_field(&field);
        (field.name().to_owned(), shown(&value, &field))
    });
    Value::Object(pairs.collect::<Map<_, _>>())
}

/// Converts a well-known type to a single value.
fn well_known(message: &DynamicMessage) -> Option<Value> {
    match message.descriptor().full_name() {
        "google.protobuf.Timestamp" => {
            let time: Timestamp = message.transcode_to().ok()?;
            Some(Value::String(time::absolute(&time)))
        }
        "google.protobuf.Duration" => {
            let duration: Duration = message.transcode_to().ok()?;
            Some(Value::String(time::seconds(&duration)))
        }
        "google.protobuf.BoolValue" => Some(json!(message.get_field_by_name("value")?.as_bool()?)),
        "google.protobuf.UInt32Value" => Some(json!(message.get_field_by_name("value")?.as_u32()?)),
        _ => None,
    }
}

fn shown(value: &prost_reflect::Value, field: &FieldDescriptor) -> Value {
    use prost_reflect::Value as Reflected;

    match value {
        Reflected::Bool(value) => json!(value),
        Reflected::I32(value) => json!(value),
        Reflected::I64(value) => json!(value),
        Reflected::U32(value) => json!(value),
        Reflected::U64(value) if field.name() == RAFT_ID => json!(value.to_string()),
        Reflected::U64(value) => json!(value),
        Reflected::F32(value) => json!(value),
        Reflected::F64(value) => json!(value),
        Reflected::String(value) => json!(value),
        Reflected::Bytes(value) => json!(STANDARD.encode(value)),
        Reflected::EnumNumber(number) => enum_name(*number, field),
        Reflected::Message(message) => object(message),
        Reflected::List(values) => values.iter().map(|value| shown(value, field)).collect(),
        Reflected::Map(values) => {
            let kind = field.kind();
            let entry = kind.as_message().expect("the entries of a map are messages");
            let field = entry.map_entry_value_field();
            // The order in memory is random; the JSON object is sorted by key.
            let pairs = values.iter().map(|(key, value)| (key_text(key), shown(value, &field)));
            Value::Object(pairs.collect())
        }
    }
}

fn enum_name(number: i32, field: &FieldDescriptor) -> Value {
    let kind = field.kind();
    let value = kind.as_enum().and_then(|descriptor| descriptor.get_value(number));
    let name = value.map(|value| value.name().to_owned());
    name.map_or_else(|| json!(number), Value::String)
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(key) => key.to_string(),
        MapKey::I32(key) => key.to_string(),
        MapKey::I64(key) => key.to_string(),
        MapKey::U32(key) => key.to_string(),
        MapKey::U64(key) => key.to_string(),
        MapKey::String(key) => key.clone(),
    }
}
