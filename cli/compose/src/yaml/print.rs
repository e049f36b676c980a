//! Writes a tree as a compose file that gives the same tree again.

use std::fmt::Write;

use crate::tree::{Node, Value};

/// Returns the text of a tree, with sorted keys.
pub(crate) fn print(node: &Node) -> String {
    let mut text = String::new();
    write_node(&mut text, node, 0, true);
    text
}

/// Writes a value after its key, or where a line or an item begins.
fn write_node(text: &mut String, node: &Node, indent: usize, is_line_start: bool) {
    let children: Vec<(String, &Node)> = match &node.value {
        Value::Map(entries) => {
            entries.iter().map(|(key, child)| (format!("{}:", string(key)), child)).collect()
        }
        Value::List(items) => items.iter().map(|item| ("- ".to_owned(), item)).collect(),
        Value::Null | Value::Scalar { .. } | Value::Fault(_) => Vec::new(),
    };
    if children.is_empty() {
        let _ = writeln!(text, "{}{}", if is_line_start { "" } else { " " }, leaf(node));
        return;
    }
    if !is_line_start {
        text.push('\n');
    }
    for (index, (head, child)) in children.into_iter().enumerate() {
        let width = if index == 0 && is_line_start { 0 } else { indent };
        let _ = write!(text, "{:width$}{head}", "");
        write_node(text, child, indent + 2, head == "- ");
    }
}

fn leaf(node: &Node) -> String {
    match &node.value {
        Value::Scalar { text, .. } if node.canonical_text().is_some() => text.clone(),
        Value::Scalar { text, .. } => string(&text.replace('$', "$$")),
        Value::List(_) => "[]".to_owned(),
        Value::Map(_) => "{}".to_owned(),
        Value::Null | Value::Fault(_) => "null".to_owned(),
    }
}

/// Quotes a string unless every reader of YAML takes it for that string.
fn string(text: &str) -> String {
    let words = ["null", "true", "false", "yes", "no", "y", "n", "on", "off"];
    let is_plain = text.starts_with(|one: char| one.is_ascii_alphabetic() || one == '/')
        && text.chars().all(|one| one.is_ascii_alphanumeric() || "/._-".contains(one))
        && !words.iter().any(|word| word.eq_ignore_ascii_case(text));
    if is_plain {
        return text.to_owned();
    }
    let mut quoted = String::from('"');
    for one in text.chars() {
        match one {
            '"' | '\\' => quoted.extend(['\\', one]),
            '\n' => quoted.push_str("\\n"),
            _ if one.is_control()
                || matches!(
                    one,
                    '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
                ) =>
            {
                let _ = write!(quoted, "\\u{:04x}", u32::from(one));
            }
            _ => quoted.push(one),
        }
    }
    quoted + "\""
}
