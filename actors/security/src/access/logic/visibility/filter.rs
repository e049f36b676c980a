//! Copies the allowed fields of an encoded message. It decodes no more than it must change, because a list of
//! tasks can have many megabytes.

use std::collections::BTreeMap;

use prost::{DecodeError, Message, encoding};
use prost_types::{DescriptorProto, FieldDescriptorProto};
use protocol::{
    command_line::without_arguments,
    container_option::{self, without_confidential_values},
    reason::without_cause,
};

use super::table::{Decisions, Rule};
use crate::access::logic::{
    credentials,
    schema::{EncodedField, Schema, is_map_entry, message_in},
};

/// The position of a message in [`FieldFilter::allowed`].
type MessageIndex = usize;

/// What becomes of an allowed field.
#[derive(Clone, Copy)]
enum Treatment {
    Copy,
    Filter(MessageIndex),
    RewriteText(fn(&str) -> String),
    RewritePair(fn(&mut TextPair)),
    /// It is a word of a command, whose other words decide whether it stays.
    CommandWord,
}

/// An entry of a map of texts.
#[derive(Message)]
struct TextPair {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    value: String,
}

/// The decisions of the table, by the numbers that fields have on the wire.
pub(super) struct FieldFilter {
    allowed: Vec<BTreeMap<u32, Treatment>>,
    indexes: BTreeMap<String, MessageIndex>,
    responses: BTreeMap<String, String>,
}

impl FieldFilter {
    pub(super) fn new(schema: &Schema, decisions: &Decisions) -> Self {
        let indexes = schema.messages.keys().cloned().zip(0..).collect();
        let mut filter = Self { allowed: Vec::new(), indexes, responses: schema.responses.clone() };

        for (name, message) in &schema.messages {
            let allowed = filter.allowed_fields(name, message, decisions);
            filter.allowed.push(allowed);
        }
        filter
    }

    /// Returns a filter that leaves everything but the credentials of registries.
    pub(super) fn of_credentials(schema: &Schema) -> Self {
        let mut filter = Self::new(schema, &Decisions::new());
        let carriers = schema.messages_around(credentials::MESSAGE);

        for (name, message) in &schema.messages {
            let treatment = |field: &FieldDescriptorProto| match message_in(field) {
                _ if name == credentials::MESSAGE => Treatment::RewriteText(credentials::hide),
                Some(inner) if carriers.contains(inner) => Treatment::Filter(filter.indexes[inner]),
                Some(_) | None => Treatment::Copy,
            };
            let allowed = message
                .field
                .iter()
                .map(|field| (field.number().cast_unsigned(), treatment(field)))
                .collect();
            filter.allowed[filter.indexes[name]] = allowed;
        }
        filter.responses.retain(|_, response| carriers.contains(response.as_str()));
        filter
    }

    /// Whether it changes the responses of the method with this path.
    pub(super) fn concerns(&self, path: &str) -> bool {
        self.responses.contains_key(path)
    }

    fn allowed_fields(
        &self,
        name: &str,
        message: &DescriptorProto,
        decisions: &Decisions,
    ) -> BTreeMap<u32, Treatment> {
        let mut allowed = BTreeMap::new();

        for field in &message.field {
            let rule = if is_map_entry(message) {
                Some(Rule::Shown)
            } else {
                decisions.get(&format!("{name}.{}", field.name())).copied()
            };

            if let Some(treatment) = rule.and_then(|rule| self.treatment(field, rule)) {
                allowed.insert(field.number().cast_unsigned(), treatment);
            }
        }
        allowed
    }

    /// Returns `None` for a field that is dropped.
    fn treatment(&self, field: &FieldDescriptorProto, rule: Rule) -> Option<Treatment> {
        match rule {
            Rule::Shown => match message_in(field) {
                Some(inner) => Some(Treatment::Filter(self.indexes[inner])),
                None => Some(Treatment::Copy),
            },
            Rule::Summary => Some(Treatment::RewriteText(|error| without_cause(error).to_owned())),
            Rule::Names => Some(Treatment::RewriteText(without_value)),
            Rule::Program => Some(Treatment::CommandWord),
            Rule::Options => Some(Treatment::RewriteText(without_confidential_values)),
            Rule::Keys => Some(Treatment::RewritePair(|pair| pair.value.clear())),
            Rule::Labels => Some(Treatment::RewritePair(hide_confidential_options)),
            Rule::Hidden => None,
        }
    }

    /// Appends the allowed fields of a response of the method with this path.
    pub(super) fn response(
        &self,
        path: &str,
        encoded: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), DecodeError> {
        self.message(&self.responses[path], encoded, out)
    }

    /// Appends the allowed fields of a message with this full name.
    pub(super) fn message(
        &self,
        name: &str,
        encoded: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), DecodeError> {
        self.append_fields(self.indexes[name], encoded, out)
    }

    fn append_fields(
        &self,
        message: MessageIndex,
        mut encoded: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), DecodeError> {
        let mut command = Vec::new();
        while !encoded.is_empty() {
            let field = EncodedField::take_from(&mut encoded)?;

            match self.allowed[message].get(&field.number) {
                None => {}
                Some(Treatment::Copy) => out.extend_from_slice(field.whole),
                Some(Treatment::Filter(inner)) => {
                    let mut content = Vec::with_capacity(field.content.len());
                    self.append_fields(*inner, field.content, &mut content)?;
                    encoding::bytes::encode(field.number, &content, out);
                }
                Some(Treatment::RewriteText(rewrite)) => {
                    let text = rewrite(&String::from_utf8_lossy(field.content));
                    encoding::string::encode(field.number, &text, out);
                }
                Some(Treatment::RewritePair(rewrite)) => {
                    let mut pair = TextPair::decode(field.content)?;
                    rewrite(&mut pair);
                    encoding::message::encode(field.number, &pair, out);
                }
                Some(Treatment::CommandWord) => command.push(field),
            }
        }

        append_program(command, out);
        Ok(())
    }
}

/// Appends the words of a command up to its program.
fn append_program(mut command: Vec<EncodedField<'_>>, out: &mut Vec<u8>) {
    command.sort_by_key(|field| field.number);
    let words = command.iter().map(|field| str::from_utf8(field.content).unwrap_or_default());

    for (field, word) in command.iter().zip(without_arguments(words)) {
        encoding::string::encode(field.number, &word.to_owned(), out);
    }
}

/// Cuts `NAME=value` after the sign.
fn without_value(setting: &str) -> String {
    setting.split_inclusive('=').next().unwrap_or_default().to_owned()
}

/// A label of a service can repeat the options of its containers.
fn hide_confidential_options(label: &mut TextPair) {
    if label.key.strip_prefix("swarm.") == Some(container_option::SETTING) {
        label.value = without_confidential_values(&label.value);
    }
}
