//! The functions that Docker's command line adds to those of Go.

use super::{budget::Output, error::Reason, escape, function::Function, printf, value::Value};

pub(super) const COMMAND: &[Function] = &[
    Function::text("json", |call, out| json(call.only()?, out)),
    Function::text("upper", |call, out| out.push(&call.only()?.text()?.to_uppercase())),
    Function::text("lower", |call, out| out.push(&call.only()?.text()?.to_lowercase())),
    Function::text("title", |call, out| out.push(&title(call.only()?.text()?))),
    Function::text("join", |call, out| {
        let [list, separator] = call.exactly("2")?;
        if !matches!(list, Value::List(_) | Value::Nil) {
            return Err(list.mismatch("[]string"));
        }
        for (at, (_, element)) in list.elements()?.enumerate() {
            out.push(if at > 0 { separator.text()? } else { "" })?;
            printf::show(&element, out)?;
        }
        Ok(())
    }),
    Function::value("split", |call| {
        let [text, separator] = call.exactly("2")?;
        let (text, separator) = (text.text()?, separator.text()?);
        // An empty separator splits the text into its characters.
        let parts = text.split(separator).filter(|part| !part.is_empty() || !separator.is_empty());
        call.budget.spend(parts.clone().count(), 0)?;
        Ok(Value::List(parts.map(Value::from).collect()))
    }),
    Function::text("pad", |call, out| {
        let [text, before, after] = call.exactly("3")?;
        if text.text()?.is_empty() {
            return Ok(());
        }
        out.repeat(" ", call.position(before, 0, usize::MAX)?)?;
        out.push(text.text()?)?;
        out.repeat(" ", call.position(after, 0, usize::MAX)?)
    }),
    Function::text("truncate", |call, out| {
        let [text, length] = call.exactly("2")?;
        let text = text.text()?;
        out.push(&text[..text.floor_char_boundary(call.position(length, 0, usize::MAX)?)])
    }),
];

fn json(value: &Value, out: &mut Output) -> Result<(), Reason> {
    let (brackets, entries): (_, Vec<(Option<&str>, _)>) = match value {
        Value::Text(text) => return out.push(&escape::json(text)),
        Value::Float(number) => return out.push(&number.to_string()),
        // Docker has `null` for messages that are not set.
        Value::Nil | Value::Missing(_) => return out.push("null"),
        Value::Number(_) | Value::Truth(_) => return printf::show(value, out),
        Value::List(list) => (["[", "]"], list.iter().map(|it| (None, it)).collect()),
        Value::Map(map) => (["{", "}"], map.iter().map(|(key, it)| (Some(&**key), it)).collect()),
        Value::Record(record) => {
            (["{", "}"], record.fields.iter().map(|(key, it)| (Some(*key), it)).collect())
        }
    };
    out.push(brackets[0])?;
    for (at, (key, entry)) in entries.into_iter().enumerate() {
        out.push(if at > 0 { "," } else { "" })?;
        if let Some(key) = key {
            out.push(&escape::json(key))?;
            out.push(":")?;
        }
        json(entry, out)?;
    }
    out.push(brackets[1])
}

/// Returns a text with the first letter of each word in upper case.
fn title(text: &str) -> String {
    let words =
        text.split_inclusive(|character: char| !character.is_alphanumeric() && character != '_');
    let mut title = String::new();
    for word in words {
        let mut characters = word.chars();
        title.extend(characters.next().into_iter().flat_map(char::to_uppercase));
        title.extend(characters);
    }
    title
}
