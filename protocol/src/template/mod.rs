//! Templates in container specs, secrets and configs: text with placeholders in double braces
//! (`docs/internals/design/templates.md`).
//!
//! The language is that of Go's `text/template`. Existing crates for it cannot limit the work of a
//! template. Here all templates of a task draw on one budget of steps and bytes.

mod budget;
mod command_functions;
mod directive;
mod error;
mod escape;
mod evaluate;
mod expression;
mod format;
mod function;
mod lexer;
mod literal;
mod parser;
mod payload;
mod printf;
mod spec;
mod syntax;
#[cfg(test)]
mod tests;
mod value;

use std::collections::BTreeMap;

use budget::Budget;
pub use error::Error;
pub use format::Format;
use function::Dialect;
pub use payload::{InvalidPayload, PAYLOAD_BYTES_MAX, PayloadValues, check_payload};
pub use spec::{InvalidSpec, expand_container, expand_hostname};
use value::Value;

use crate::wire;

/// The maximum length in bytes of an expanded text, and of all expanded texts of a spec together. A
/// short template can have a long expansion, which becomes an environment variable or a path.
const EXPANDED_BYTES_MAX: usize = 1024 * 1024;

/// The values of placeholders.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Context {
    /// `.Service.ID`.
    pub service_id: String,
    /// `.Service.Name`.
    pub service_name: String,
    /// `.Service.Labels`.
    pub service_labels: BTreeMap<String, String>,
    /// `.Node.ID`.
    pub node_id: String,
    /// `.Node.Hostname`.
    pub node_hostname: String,
    /// `.Node.Platform.Architecture`.
    pub node_architecture: String,
    /// `.Node.Platform.OS`.
    pub node_os: String,
    /// `.Task.ID`.
    pub task_id: String,
    /// `.Task.Name`.
    pub task_name: String,
    /// `.Task.Slot`.
    pub task_slot: String,
}

impl Context {
    /// The values of placeholders for a task on the node that runs it.
    pub fn of_task(task: &wire::Task, node: &wire::NodeDescription) -> Self {
        let service = task.service_annotations.clone().unwrap_or_default();
        let platform = node.platform.clone().unwrap_or_default();
        // A task without a slot is identified by its node.
        let slot = if task.has_slot() { task.slot.to_string() } else { task.node_id.clone() };
        let own_name = task.annotations.as_ref().map_or("", |own| &own.name);
        let task_name = if own_name.is_empty() {
            format!("{}.{slot}.{}", service.name, task.id)
        } else {
            own_name.to_owned()
        };
        Self {
            service_id: task.service_id.clone(),
            service_name: service.name,
            service_labels: service.labels,
            node_id: task.node_id.clone(),
            node_hostname: node.hostname.clone(),
            node_architecture: platform.architecture,
            node_os: platform.os,
            task_id: task.id.clone(),
            task_name,
            task_slot: slot,
        }
    }
}

/// Expands the templates of one task, which share their limits.
pub struct Expansion {
    root: Value,
    budget: Budget,
    /// The size of the secrets and configs that were returned so far.
    payload_bytes: usize,
}

impl Expansion {
    /// Begins with a full budget.
    pub fn new(context: &Context) -> Self {
        Self { root: context.into(), budget: Budget::TASK, payload_bytes: 0 }
    }

    /// `payloads` is given for the content of a secret or config.
    fn text(&mut self, text: &str, payloads: Option<&PayloadValues>) -> Result<String, Error> {
        if !is_template(text) {
            return Ok(text.to_owned());
        }
        let dialect = if payloads.is_some() { Dialect::Payload } else { Dialect::Spec };
        let template = parser::parse(text, dialect, &mut self.budget)?;
        let none = PayloadValues::default();
        evaluate::evaluate(&template, &self.root, payloads.unwrap_or(&none), &mut self.budget)
    }
}

/// Returns a text with its placeholders replaced.
pub fn expand(text: &str, context: &Context) -> Result<String, Error> {
    Expansion::new(context).text(text, None)
}

/// Whether the text contains placeholders.
fn is_template(text: &str) -> bool {
    text.contains(lexer::BEGIN)
}
