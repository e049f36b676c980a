//! The content of a file before it has types: scalars, lists and mappings with their places.

mod fields;
mod scalar;

use std::{collections::BTreeMap, fmt::Display};

pub(crate) use self::fields::{Field, Keys};
use crate::diagnostic::{Diagnostic, Place, Result};

/// The key that loading adds to a `build` without a context: the folder of its file.
pub(crate) const DEFAULT_CONTEXT_KEY: &str = "x-folder";

/// The key that loading adds to a bind mount: its relative source, as the file has it.
pub(crate) const RELATIVE_SOURCE_KEY: &str = "x-relative";

/// The key that loading adds to a mount with an unknown option that is meant to limit it, such as `readonly`.
pub(crate) const LIMITING_OPTION_KEY: &str = "x-limiting-option";

/// The maximum length of the key that a message shows. Deeper values show that of their parent.
const KEY_BYTES_MAX: usize = 200;

pub(crate) type Mapping = BTreeMap<String, Node>;

#[derive(Clone, Debug)]
pub(crate) enum Value {
    Null,
    /// Only a plain scalar, one without quotes and variables, can be a number or a boolean of YAML.
    Scalar {
        text: String,
        is_plain: bool,
    },
    List(Vec<Node>),
    Map(Mapping),
    /// An error that counts only if the value is used: its service may not be deployed.
    Fault(Box<Diagnostic>),
}

/// How a value is combined with that of an earlier file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MergeTag {
    Merge,
    /// `!override` replaces it.
    Override,
    /// `!reset` removes it.
    Reset,
}

/// A value. Its place is that of its key, if it has one.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) value: Value,
    pub(crate) place: Place,
    pub(crate) tag: MergeTag,
}

/// The size of a tree.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Extent {
    pub(crate) values: usize,
    pub(crate) bytes: usize,
    pub(crate) depth: usize,
}

impl Node {
    pub(crate) fn new(value: Value, place: Place) -> Self {
        Self { value, place, tag: MergeTag::Merge }
    }

    /// Returns another value at the same place.
    pub(crate) fn with(&self, value: Value) -> Self {
        Self::new(value, self.place.clone())
    }

    /// Returns a string at the same place.
    pub(crate) fn with_text(&self, text: impl Into<String>) -> Self {
        self.with(Value::Scalar { text: text.into(), is_plain: false })
    }

    /// Returns a mapping of strings at the same place.
    pub(crate) fn with_fields<'f>(
        &self,
        fields: impl IntoIterator<Item = (&'f str, &'f str)>,
    ) -> Self {
        let entries = fields.into_iter().map(|(key, text)| (key.to_owned(), self.with_text(text)));
        self.with(Value::Map(entries.collect()))
    }

    pub(crate) fn error(&self, text: impl Display) -> Diagnostic {
        self.place.diagnostic(text)
    }

    /// Returns the error for a value of another type than `wanted`.
    pub(crate) fn mismatch(&self, wanted: &str) -> Diagnostic {
        self.error(match &self.value {
            Value::Fault(error) => return Diagnostic::clone(error),
            Value::Null => format!("has no value: write {wanted}, or remove it"),
            Value::Scalar { text, .. } => format!("must be {wanted}, not \"{text}\""),
            Value::List(_) => format!("must be {wanted}, not a list"),
            Value::Map(_) => format!("must be {wanted}, not a mapping"),
        })
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    pub(crate) fn as_text(&self) -> Option<&str> {
        if let Value::Scalar { text, .. } = &self.value { Some(text) } else { None }
    }

    pub(crate) fn as_map(&self) -> Option<&Mapping> {
        if let Value::Map(entries) = &self.value { Some(entries) } else { None }
    }

    pub(crate) fn as_map_mut(&mut self) -> Option<&mut Mapping> {
        if let Value::Map(entries) = &mut self.value { Some(entries) } else { None }
    }

    pub(crate) fn map(&self) -> Result<&Mapping> {
        self.as_map().ok_or_else(|| self.mismatch("a mapping"))
    }

    pub(crate) fn list(&self) -> Result<&[Self]> {
        if let Value::List(items) = &self.value { Ok(items) } else { Err(self.mismatch("a list")) }
    }

    /// The items of a list. Any other value stands for a list of itself.
    pub(crate) fn one_or_more(&self) -> &[Self] {
        self.list().unwrap_or(std::slice::from_ref(self))
    }

    /// The value of a key, if this is a mapping that has it.
    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        self.as_map()?.get(key)
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        self.as_map_mut()?.get_mut(key)
    }

    /// Sets a key, if this is a mapping.
    pub(crate) fn insert(&mut self, key: &str, value: Self) {
        if let Some(entries) = self.as_map_mut() {
            entries.insert(key.to_owned(), value);
        }
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<Self> {
        self.as_map_mut()?.remove(key)
    }

    /// The text of a key, or an empty one.
    pub(crate) fn text_of(&self, key: &str) -> &str {
        self.get(key).and_then(Self::as_text).unwrap_or_default()
    }

    /// Gives each value below this one the key that messages show, such as `services.web.ports[0]`.
    pub(crate) fn assign_keys(&mut self) {
        let parent = self.place.key.clone();
        let separator = if parent.is_empty() { "" } else { "." };
        let key_after = |step: String| {
            if parent.len() + step.len() > KEY_BYTES_MAX {
                return parent.clone();
            }
            format!("{parent}{step}").into()
        };

        match &mut self.value {
            Value::List(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    item.place.key = key_after(format!("[{index}]"));
                    item.assign_keys();
                }
            }
            Value::Map(entries) => {
                for (name, child) in entries {
                    child.place.key = key_after(format!("{separator}{name}"));
                    child.assign_keys();
                }
            }
            Value::Null | Value::Scalar { .. } | Value::Fault(_) => {}
        }
    }

    pub(crate) fn extent(&self) -> Extent {
        let add = |sum: Extent, (key, child): (&str, &Self)| {
            let child = child.extent();
            Extent {
                values: sum.values + child.values + usize::from(!key.is_empty()),
                bytes: sum.bytes + child.bytes + key.len(),
                depth: sum.depth.max(child.depth + 1),
            }
        };
        let own = Extent { values: 1, bytes: self.as_text().map_or(0, str::len), depth: 0 };
        match &self.value {
            Value::List(items) => items.iter().map(|item| ("", item)).fold(own, add),
            Value::Map(entries) => entries.iter().map(|(key, one)| (&**key, one)).fold(own, add),
            Value::Null | Value::Scalar { .. } | Value::Fault(_) => own,
        }
    }
}
