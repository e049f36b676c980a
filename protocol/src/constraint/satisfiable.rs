//! Detects constraints that no node can ever satisfy. The control API accepts them, as SwarmKit's
//! does; clients and `Explain` report what is wrong.

use super::{
    Attribute, Comparison, Constraint, NODE_LABELS, address_range, strip_prefix_ignoring_case,
};

/// Why no node satisfies a constraint, and what to write instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsatisfiable {
    /// Nodes have no attribute of that name.
    #[error("nodes have no attribute {key}, use {instead}")]
    Key {
        /// The unknown name.
        key: String,
        /// The name that was probably meant.
        instead: String,
    },
    /// An address is compared with a value that is not an address.
    #[error("node.ip is an address, use one (10.0.1.5) or a range (10.0.0.0/16)")]
    Address,
    /// A role that no node can have.
    #[error("node.role is either manager or worker")]
    Role,
}

impl Constraint {
    /// Returns an error if no node can ever satisfy the constraint.
    pub fn check_satisfiable(&self) -> Result<(), Unsatisfiable> {
        let is_role = || ["manager", "worker"].iter().any(|r| r.eq_ignore_ascii_case(&self.value));
        match &self.attribute {
            Attribute::Unknown(key) => {
                Err(Unsatisfiable::Key { key: key.clone(), instead: suggested(key) })
            }
            Attribute::Ip if address_range(&self.value).is_none() => Err(Unsatisfiable::Address),
            Attribute::Role if self.operator == Comparison::Equal && !is_role() => {
                Err(Unsatisfiable::Role)
            }
            Attribute::Id
            | Attribute::Hostname
            | Attribute::Ip
            | Attribute::Role
            | Attribute::Os
            | Attribute::Architecture
            | Attribute::NodeLabel(_)
            | Attribute::EngineLabel(_) => Ok(()),
        }
    }
}

/// Suggests a replacement for an unknown key: the attribute with the missing prefix, or else a node label.
fn suggested(key: &str) -> String {
    let prefixes = ["node.labels", "node.label.", "node.", "labels.", "label."];
    let name = prefixes.iter().find_map(|prefix| strip_prefix_ignoring_case(key, prefix));
    let name = name.unwrap_or(key).trim_matches('.');
    if name.is_empty() {
        return format!("{NODE_LABELS}NAME");
    }
    let attributes = ["node.", "node.platform."].map(|prefix| format!("{prefix}{name}"));
    let known = attributes.into_iter().find(|key| {
        let attribute = Attribute::of(key);
        !matches!(attribute, Attribute::Unknown(_))
    });
    known.unwrap_or_else(|| format!("{NODE_LABELS}{name}"))
}
