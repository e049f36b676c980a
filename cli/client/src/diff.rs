//! The differences between two JSON values, field by field.

use std::{collections::BTreeSet, fmt};

use serde::Serialize;
use serde_json::Value;

/// A field that differs. A missing value is null.
#[derive(Debug, PartialEq, Serialize)]
pub struct FieldDiff {
    /// The path of the field, separated by dots.
    pub field: String,
    pub before: Value,
    pub after: Value,
}

impl fmt::Display for FieldDiff {
    fn fmt(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { field, before, after } = self;
        match (before, after) {
            (Value::Null, after) => write!(text, "{field}: {after}"),
            (before, Value::Null) => write!(text, "{field}: {before} -> nothing"),
            (before, after) => write!(text, "{field}: {before} -> {after}"),
        }
    }
}

/// Returns the fields that differ, in order. A list is compared as one value, because its order matters.
pub fn diff(before: &Value, after: &Value) -> Vec<FieldDiff> {
    let mut found = Vec::new();
    walk(String::new(), before, after, &mut found);
    found
}

fn walk(field: String, before: &Value, after: &Value, found: &mut Vec<FieldDiff>) {
    let empty = serde_json::Map::new();
    let parts = |value: &Value| match value {
        Value::Object(parts) => Some(parts.clone()),
        Value::Null => Some(empty.clone()),
        Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => None,
    };
    let both = (before != after).then(|| parts(before).zip(parts(after))).flatten();
    let Some((left, right)) = both else {
        if before != after && !(is_empty_value(before) && is_empty_value(after)) {
            found.push(FieldDiff { field, before: before.clone(), after: after.clone() });
        }
        return;
    };
    if left.is_empty() && right.is_empty() {
        // An empty object was added or removed, which can be a setting, such as the mode `global: {}`.
        found.push(FieldDiff { field, before: before.clone(), after: after.clone() });
        return;
    }
    let names: BTreeSet<_> = left.keys().chain(right.keys()).collect();
    for name in names {
        let path = if field.is_empty() { name.clone() } else { format!("{field}.{name}") };
        let of = |parts: &serde_json::Map<String, Value>| {
            parts.get(name).cloned().unwrap_or(Value::Null)
        };
        walk(path, &of(&left), &of(&right), found);
    }
}

/// Whether a value is the default of an unset field.
fn is_empty_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(parts) => parts.is_empty(),
    }
}
