//! Values of expressions in a template. Cloning one copies no text.

use std::{collections::BTreeMap, iter, sync::Arc};

use super::{Context, error::Reason};

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value {
    Text(Arc<str>),
    Number(i64),
    Float(f64),
    Truth(bool),
    List(Arc<[Self]>),
    Map(Arc<BTreeMap<Arc<str>, Self>>),
    Record(Arc<Record>),
    Nil,
    /// The entry of a map that has no such key.
    Missing(Arc<str>),
}

/// An object with fixed fields.
#[derive(Debug, PartialEq)]
pub(super) struct Record {
    /// The name of the type in Go.
    kind: &'static str,
    pub(super) fields: Vec<(&'static str, Value)>,
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.into())
    }
}

impl From<usize> for Value {
    fn from(number: usize) -> Self {
        Self::Number(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

impl From<&Context> for Value {
    fn from(context: &Context) -> Self {
        let record = |kind, fields| Self::Record(Arc::new(Record { kind, fields }));
        let text = |name, text: &str| (name, Self::from(text));
        let labels = context.service_labels.iter();
        let labels = labels.map(|(key, value)| (key.as_str().into(), value.as_str().into()));
        let service = vec![
            text("ID", &context.service_id),
            text("Name", &context.service_name),
            ("Labels", Self::Map(Arc::new(labels.collect()))),
        ];
        let platform =
            vec![text("Architecture", &context.node_architecture), text("OS", &context.node_os)];
        let node = vec![
            text("ID", &context.node_id),
            text("Hostname", &context.node_hostname),
            ("Platform", record("template.Platform", platform)),
        ];
        let task = vec![
            text("ID", &context.task_id),
            text("Name", &context.task_name),
            text("Slot", &context.task_slot),
        ];
        let service =
            record("struct { ID string; Name string; Labels map[string]string }", service);
        let node =
            record("struct { ID string; Hostname string; Platform template.Platform }", node);
        let task = record("struct { ID string; Name string; Slot string }", task);
        record("*template.Context", vec![("Service", service), ("Node", node), ("Task", task)])
    }
}

impl Value {
    /// The name of the type in Go, for error texts.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Text(_) => "string",
            Self::Number(_) => "int",
            Self::Float(_) => "float64",
            Self::Truth(_) => "bool",
            Self::List(_) => "[]interface {}",
            Self::Map(_) => "map[string]string",
            Self::Record(record) => record.kind,
            Self::Nil | Self::Missing(_) => "nil",
        }
    }

    pub(super) fn field(&self, name: &str) -> Result<Self, Reason> {
        let found = match self {
            Self::Map(map) => map.get(name).cloned().or_else(|| Some(Self::Missing(name.into()))),
            Self::Record(record) => {
                record.fields.iter().find(|(known, _)| *known == name).map(|(_, it)| it.clone())
            }
            Self::Missing(_) => Some(self.clone()),
            Self::Nil => Some(Self::Missing(name.into())),
            Self::Text(_) | Self::Number(_) | Self::Float(_) | Self::Truth(_) | Self::List(_) => {
                None
            }
        };
        found.ok_or_else(|| Reason::NoField { field: name.to_owned(), kind: self.kind() })
    }

    pub(super) fn check_present(&self) -> Result<(), Reason> {
        if let Self::Missing(key) = self { Err(Reason::NoEntry(key.to_string())) } else { Ok(()) }
    }

    /// The error for an argument that has another type than `expected`.
    pub(super) fn mismatch(&self, expected: &'static str) -> Reason {
        self.check_present().err().unwrap_or(Reason::ArgumentKind { expected, got: self.kind() })
    }

    pub(super) fn text(&self) -> Result<&str, Reason> {
        if let Self::Text(text) = self { Ok(text) } else { Err(self.mismatch("string")) }
    }

    pub(super) fn number(&self) -> Result<i64, Reason> {
        if let Self::Number(number) = self { Ok(*number) } else { Err(self.mismatch("int")) }
    }

    /// The length of a text, and 0 for other values.
    pub(super) fn bytes(&self) -> usize {
        if let Self::Text(text) = self { text.len() } else { 0 }
    }

    /// The steps that it takes to go through the elements of the value.
    pub(super) fn steps(&self) -> usize {
        match self {
            Self::List(list) => list.iter().map(|element| 1 + element.steps()).sum(),
            Self::Map(map) => map.values().map(|element| 1 + element.steps()).sum(),
            Self::Record(record) => record.fields.iter().map(|(_, field)| 1 + field.steps()).sum(),
            Self::Text(_)
            | Self::Number(_)
            | Self::Float(_)
            | Self::Truth(_)
            | Self::Nil
            | Self::Missing(_) => 0,
        }
    }

    /// Whether a condition with this value holds. Empty values are false.
    pub(super) fn is_true(&self) -> bool {
        match self {
            Self::Text(text) => !text.is_empty(),
            Self::Number(number) => *number != 0,
            Self::Float(number) => *number != 0.0,
            Self::Truth(truth) => *truth,
            Self::List(list) => !list.is_empty(),
            Self::Map(map) => !map.is_empty(),
            Self::Record(_) => true,
            Self::Nil | Self::Missing(_) => false,
        }
    }

    /// The keys and elements that `range` visits.
    pub(super) fn elements(&self) -> Result<Box<dyn Iterator<Item = (Self, Self)> + '_>, Reason> {
        Ok(match self {
            Self::List(list) => Box::new((0..).map(Self::Number).zip(list.iter().cloned())),
            Self::Map(map) => {
                Box::new(map.iter().map(|(key, value)| (Self::Text(key.clone()), value.clone())))
            }
            Self::Number(end) => Box::new((0..*end).map(|at| (Self::Number(at), Self::Number(at)))),
            Self::Nil | Self::Missing(_) => Box::new(iter::empty()),
            Self::Text(_) | Self::Float(_) | Self::Truth(_) | Self::Record(_) => {
                return Err(Reason::NoRange(self.kind()));
            }
        })
    }
}
