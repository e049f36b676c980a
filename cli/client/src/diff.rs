//! The differences between two JSON values, field by field.

use std::{collections::BTreeSet, fmt};

use protocol::container_option::without_confidential_values;
use serde::Serialize;
use serde_json::Value;

/// A field that differs. A missing value is null.
#[derive(Clone, Debug, PartialEq, Serialize)]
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

impl FieldDiff {
    /// Hides the values of variables and of driver options, which often are passwords. Of the variables, only those
    /// that differ stay.
    pub fn redacted(mut self) -> Self {
        if let (true, Value::Array(before), Value::Array(after)) =
            (self.field.ends_with(".env"), &mut self.before, &mut self.after)
        {
            let [old, new] = [&*before, &*after]
                .map(|all| BTreeSet::from_iter(all.iter().map(Value::to_string)));
            before.retain(|variable| !new.contains(&variable.to_string()));
            after.retain(|variable| !old.contains(&variable.to_string()));
        }
        redact(&self.field, &mut self.before);
        redact(&self.field, &mut self.after);
        self
    }
}

fn redact(field: &str, value: &mut Value) {
    const HIDDEN: &str = "(hidden)";
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| redact(field, item)),
        Value::Object(parts) => {
            parts.iter_mut().for_each(|(name, part)| redact(&format!("{field}.{name}"), part))
        }
        Value::String(text) if field.contains(".options.") || field.contains(".payload.") => {
            HIDDEN.clone_into(text)
        }
        Value::String(text) if field.ends_with(".options") => {
            *text = without_confidential_values(text);
        }
        Value::String(text) if field.ends_with(".env") => {
            if let Some((name, _)) = text.split_once('=') {
                *text = format!("{name}={HIDDEN}");
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Returns the fields that differ, in order. A list is compared as one value, because its order matters.
pub fn diff(before: &Value, after: &Value) -> Vec<FieldDiff> {
    let mut found = Vec::new();
    walk(String::new(), before, after, &mut found);
    found
}

fn walk(field: String, before: &Value, after: &Value, found: &mut Vec<FieldDiff>) {
    if before == after {
        return;
    }

    let has_parts = |value: &Value| value.is_object() || value.is_null();
    if !has_parts(before) || !has_parts(after) {
        if !(is_empty_value(before) && is_empty_value(after)) {
            found.push(FieldDiff { field, before: before.clone(), after: after.clone() });
        }
        return;
    }

    let objects = before.as_object().into_iter().chain(after.as_object());
    let names = BTreeSet::from_iter(objects.flat_map(|parts| parts.keys()));
    if names.is_empty() {
        // An empty object was added or removed, which can be a setting, such as the mode `global: {}`.
        found.push(FieldDiff { field, before: before.clone(), after: after.clone() });
        return;
    }
    for name in names {
        let path = if field.is_empty() { name.clone() } else { format!("{field}.{name}") };
        walk(path, &before[name], &after[name], found);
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn redacted_differences_name_what_changed_without_its_values() {
        let spec = |it: &str| json!({ "t": { "env": ["A=1", format!("B={it}")], "image": it, "m": [{ "options": { "o": it } }] } });
        let changes = diff(&spec("x"), &spec("y")).into_iter().map(|it| it.redacted().to_string());
        let expected = [
            r#"t.env: ["B=(hidden)"] -> ["B=(hidden)"]"#,
            r#"t.image: "x" -> "y""#,
            r#"t.m: [{"options":{"o":"(hidden)"}}] -> [{"options":{"o":"(hidden)"}}]"#,
        ];
        assert_eq!(Vec::from_iter(changes), expected);
    }

    #[test]
    fn confidential_container_options_are_redacted() {
        let spec = json!({ "container": { "options": ["annotation=key=sesame"] } });

        let change = diff(&json!({}), &spec).remove(0).redacted();

        assert_eq!(change.after, json!(["annotation=key="]));
    }
}
