//! Placement constraints: `KEY == VALUE` or `KEY != VALUE` over the attributes of a node.
//!
//! A value is compared as a whole and case-insensitively. Characters of patterns are allowed in it
//! but have no special meaning.

mod required_node;
mod satisfiable;
#[cfg(test)]
mod tests;

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
    str::FromStr,
};

use ipnet::{IpNet, Ipv6Net};

pub use self::{required_node::node_required_by, satisfiable::Unsatisfiable};
use crate::{address::subnet, objects::Node, wire};

/// Prefix of labels that users set on a node.
const NODE_LABELS: &str = "node.labels.";
/// Prefix of labels that a node's engine reports.
const ENGINE_LABELS: &str = "engine.labels.";

/// The bits before an IPv4 address that is mapped into IPv6.
const MAPPED_PREFIX_BITS: u8 = 96;

/// One constraint expression.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Constraint {
    attribute: Attribute,
    operator: Comparison,
    value: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Comparison {
    Equal,
    NotEqual,
}

/// The attribute of a node that is compared.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Attribute {
    Id,
    Hostname,
    Ip,
    Role,
    Os,
    Architecture,
    NodeLabel(String),
    EngineLabel(String),
    /// An unknown key. No node satisfies it, with either operator.
    Unknown(String),
}

/// Why a text is not a constraint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidConstraint {
    /// The left side is not a valid key.
    #[error("key '{0}' is invalid")]
    Key(String),
    /// The right side is not a valid value.
    #[error("value '{0}' is invalid")]
    Value(String),
    /// The operator is missing.
    #[error("constraint expected one operator from ==, !=")]
    Operator,
}

impl FromStr for Constraint {
    type Err = InvalidConstraint;

    fn from_str(text: &str) -> Result<Self, InvalidConstraint> {
        let (key, operator, value) = match (text.split_once("=="), text.split_once("!=")) {
            (Some((key, value)), _) => (key, Comparison::Equal, value),
            (None, Some((key, value))) => (key, Comparison::NotEqual, value),
            (None, None) => return Err(InvalidConstraint::Operator),
        };
        let (key, value) = (key.trim(), value.trim());
        if !is_key(key) {
            return Err(InvalidConstraint::Key(key.to_owned()));
        }
        if !is_value(value) {
            return Err(InvalidConstraint::Value(value.to_owned()));
        }
        Ok(Self { attribute: Attribute::of(key), operator, value: value.to_owned() })
    }
}

impl Constraint {
    /// Parses all expressions. Returns the error of the first invalid one.
    pub fn parse_all(texts: &[String]) -> Result<Vec<Self>, InvalidConstraint> {
        texts.iter().map(|text| text.parse()).collect()
    }

    /// Whether a node satisfies the constraint.
    pub fn matches(&self, node: &Node) -> bool {
        let description = node.description.as_deref();
        let platform = description.and_then(|description| description.platform.as_ref());
        match &self.attribute {
            Attribute::Id => self.compare(node.id.as_str()),
            Attribute::Hostname => self.compare(node.hostname()),
            Attribute::Ip => self.compare_address(&node.status.addr),
            Attribute::Role => {
                let role = wire::NodeRole::try_from(node.role);
                self.compare(role.map_or("", |role| role.as_str_name()))
            }
            Attribute::Os => self.compare(platform.map_or("", |platform| &platform.os)),
            Attribute::Architecture => {
                self.compare(platform.map_or("", |platform| &platform.architecture))
            }
            Attribute::NodeLabel(name) => self.compare(node_label(node, name)),
            Attribute::EngineLabel(name) => self.compare(engine_label(node, name)),
            Attribute::Unknown(_) => false,
        }
    }

    fn compare(&self, actual: &str) -> bool {
        self.holds_if(actual.eq_ignore_ascii_case(&self.value))
    }

    /// Compares with an address or a range. Any other value never matches, with either operator.
    fn compare_address(&self, actual: &str) -> bool {
        let Some(range) = address_range(&self.value) else { return false };
        self.holds_if(actual.parse().is_ok_and(|address| range.contains(&as_ipv6(address))))
    }

    fn holds_if(&self, is_equal: bool) -> bool {
        match self.operator {
            Comparison::Equal => is_equal,
            Comparison::NotEqual => !is_equal,
        }
    }
}

impl Attribute {
    fn of(key: &str) -> Self {
        if let Some(name) = strip_prefix_ignoring_case(key, NODE_LABELS) {
            return Self::NodeLabel(name.to_owned());
        }
        if let Some(name) = strip_prefix_ignoring_case(key, ENGINE_LABELS) {
            return Self::EngineLabel(name.to_owned());
        }
        match key.to_ascii_lowercase().as_str() {
            "node.id" => Self::Id,
            "node.hostname" => Self::Hostname,
            "node.ip" => Self::Ip,
            "node.role" => Self::Role,
            "node.platform.os" => Self::Os,
            "node.platform.arch" => Self::Architecture,
            _ => Self::Unknown(key.to_owned()),
        }
    }
}

impl fmt::Display for Constraint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operator = match self.operator {
            Comparison::Equal => "==",
            Comparison::NotEqual => "!=",
        };
        write!(formatter, "{} {operator} {}", self.attribute, self.value)
    }
}

impl fmt::Display for Attribute {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id => formatter.write_str("node.id"),
            Self::Hostname => formatter.write_str("node.hostname"),
            Self::Ip => formatter.write_str("node.ip"),
            Self::Role => formatter.write_str("node.role"),
            Self::Os => formatter.write_str("node.platform.os"),
            Self::Architecture => formatter.write_str("node.platform.arch"),
            Self::NodeLabel(name) => write!(formatter, "{NODE_LABELS}{name}"),
            Self::EngineLabel(name) => write!(formatter, "{ENGINE_LABELS}{name}"),
            Self::Unknown(key) => formatter.write_str(key),
        }
    }
}

/// A node or engine label that a spread preference names, such as `node.labels.rack`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Label(Origin, String);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Node,
    Engine,
}

impl Label {
    /// Returns the label that a spread descriptor names, or `None` if it does not name a label.
    pub fn named(descriptor: &str) -> Option<Self> {
        match Attribute::of(descriptor) {
            Attribute::NodeLabel(name) => Some(Self(Origin::Node, name)),
            Attribute::EngineLabel(name) => Some(Self(Origin::Engine, name)),
            Attribute::Id
            | Attribute::Hostname
            | Attribute::Ip
            | Attribute::Role
            | Attribute::Os
            | Attribute::Architecture
            | Attribute::Unknown(_) => None,
        }
    }

    /// The label's value on a node; empty if the node does not have the label.
    pub fn of<'n>(&self, node: &'n Node) -> &'n str {
        match self {
            Self(Origin::Node, name) => node_label(node, name),
            Self(Origin::Engine, name) => engine_label(node, name),
        }
    }
}

fn node_label<'n>(node: &'n Node, name: &str) -> &'n str {
    let annotations = node.spec.annotations.as_ref();
    let label = annotations.and_then(|annotations| annotations.labels.get(name));
    label.map_or("", String::as_str)
}

fn engine_label<'n>(node: &'n Node, name: &str) -> &'n str {
    let engine = node.description.as_ref().and_then(|known| known.engine.as_ref());
    engine.and_then(|engine| engine.labels.get(name)).map_or("", String::as_str)
}

/// Parses an address or a subnet. IPv4 is mapped into IPv6, so that both forms of one address are equal.
fn address_range(text: &str) -> Option<Ipv6Net> {
    match subnet(text)? {
        IpNet::V4(range) => {
            Ipv6Net::new(range.addr().to_ipv6_mapped(), MAPPED_PREFIX_BITS + range.prefix_len())
                .ok()
        }
        IpNet::V6(range) => Some(range),
    }
}

fn as_ipv6(address: IpAddr) -> Ipv6Addr {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    }
}

fn is_key(text: &str) -> bool {
    let mut bytes = text.bytes();
    let begins = bytes.next().is_some_and(|byte| byte.is_ascii_alphabetic() || byte == b'_');
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    begins && bytes.len() > 0 && bytes.all(is_allowed)
}

fn is_value(text: &str) -> bool {
    let allowed =
        |byte: u8| byte.is_ascii_alphanumeric() || b":-_ \t\n\r\x0c.*()?+[]\\^$|/".contains(&byte);
    !text.is_empty() && text.bytes().all(allowed)
}

/// Returns `text` without the prefix, or `None` if the prefix is missing or nothing follows it.
fn strip_prefix_ignoring_case<'t>(text: &'t str, prefix: &str) -> Option<&'t str> {
    let (start, rest) = text.split_at_checked(prefix.len())?;
    (start.eq_ignore_ascii_case(prefix) && !rest.is_empty()).then_some(rest)
}
