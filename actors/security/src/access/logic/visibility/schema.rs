//! The messages and methods of the protocol by their names.

use std::collections::BTreeMap;

use prost::Message;
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorSet, field_descriptor_proto::Type,
};

/// What the `.proto` files declare. The names of messages are full names, such as `swarm.v1.Stack`.
#[derive(Default)]
pub(super) struct Schema {
    pub(super) messages: BTreeMap<String, DescriptorProto>,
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
                    schema.responses.insert(path, full_name(method.output_type()).to_owned());
                }
            }
        }
        schema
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
