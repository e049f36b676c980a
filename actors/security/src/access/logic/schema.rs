//! The messages and methods of the protocol by their names, and the fields of encoded messages.

use std::collections::{BTreeMap, BTreeSet};

use prost::{
    DecodeError, Message,
    encoding::{self, DecodeContext, WireType},
};
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorSet, field_descriptor_proto::Type,
};

/// What the `.proto` files declare. The names of messages are full names, such as `swarm.v1.Stack`.
#[derive(Default)]
pub(super) struct Schema {
    pub(super) messages: BTreeMap<String, DescriptorProto>,
    /// The message that a method takes, by the path of the method.
    pub(super) requests: BTreeMap<String, String>,
    /// The message with which a method responds, by the path of the method.
    pub(super) responses: BTreeMap<String, String>,
}

impl Schema {
    pub(super) fn of_protocol() -> Self {
        let descriptors = FileDescriptorSet::decode(protocol::DESCRIPTORS)
            .expect("the build wrote the descriptors");

        let mut schema = Self::default();
        for file in &descriptors.file {
            for message in &file.message_type {
                schema.add_message(file.package(), message);
            }

            for service in &file.service {
                for method in &service.method {
                    let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                    schema.requests.insert(path.clone(), full_name(method.input_type()).to_owned());
                    schema.responses.insert(path, full_name(method.output_type()).to_owned());
                }
            }
        }
        schema
    }

    /// Returns the name of a message, and those of all messages that can contain it at any depth.
    pub(super) fn messages_around<'s>(&'s self, name: &'s str) -> BTreeSet<&'s str> {
        let mut found = BTreeSet::from([name]);
        let mut pending = vec![name];

        while let Some(inner) = pending.pop() {
            for (outer, message) in &self.messages {
                if message.field.iter().any(|field| message_in(field) == Some(inner))
                    && found.insert(outer)
                {
                    pending.push(outer);
                }
            }
        }
        found
    }

    fn add_message(&mut self, scope: &str, message: &DescriptorProto) {
        let name = format!("{scope}.{}", message.name());
        for nested in &message.nested_type {
            self.add_message(&name, nested);
        }
        self.messages.insert(name, message.clone());
    }
}

/// Returns the name of the message in a field, or `None` for a plain value.
pub(super) fn message_in(field: &FieldDescriptorProto) -> Option<&str> {
    (field.r#type() == Type::Message).then(|| full_name(field.type_name()))
}

/// Whether the compiler has made a message for the pairs of a map. The rule of the map covers both of its fields.
pub(super) fn is_map_entry(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(prost_types::MessageOptions::map_entry)
}

/// Descriptors refer to a message with a leading dot.
fn full_name(reference: &str) -> &str {
    reference.trim_start_matches('.')
}

/// One field of an encoded message, or one item of a repeated field.
pub(super) struct EncodedField<'m> {
    pub(super) number: u32,
    /// With its key and its length.
    pub(super) whole: &'m [u8],
    /// Without them.
    pub(super) content: &'m [u8],
}

impl<'m> EncodedField<'m> {
    /// Reads the first field, and advances `rest` to the next.
    pub(super) fn take_from(rest: &mut &'m [u8]) -> Result<Self, DecodeError> {
        let from_key = *rest;
        let (number, wire_type) = encoding::decode_key(rest)?;
        let from_value = *rest;
        encoding::skip_field(wire_type, number, rest, DecodeContext::default())?;

        let whole = &from_key[..from_key.len() - rest.len()];
        let mut content = &from_value[..from_value.len() - rest.len()];
        if wire_type == WireType::LengthDelimited {
            encoding::decode_varint(&mut content)?;
        }
        Ok(Self { number, whole, content })
    }
}
