//! The environment and the labels of a service, from the compose file and from files of their own.

use std::path::Path;

use super::{
    dotenv::{self, Assignment, Presence},
    variables::Variables,
};
use crate::{
    context::{Context, absolute},
    diagnostic::Result,
    notation,
    tree::{Mapping, MergeTag, Node, Value},
};

/// The keys that name files, and the keys that get their content.
pub(super) const FILE_KEYS: [(&str, &str); 2] =
    [("env_file", "environment"), ("label_file", "labels")];

/// Gives variables without a value that of the same name. An empty value is replaced only by one of
/// the caller, as in Docker, and stays empty in a Compose project.
pub(super) fn inherit(
    entries: &mut Mapping,
    variables: &Variables,
    context: &mut Context<'_>,
) -> Result<()> {
    for (name, node) in entries.iter_mut().filter(|(_, node)| node.tag != MergeTag::Reset) {
        let value = match node.as_text() {
            None if node.is_null() => variables.get(name),
            Some("") if !context.is_compose => variables.caller.get(name).map(String::as_str),
            Some(_) | None => None,
        };
        if let Some(value) = value {
            context.count(&node.place, 0, value.len())?;
            *node = node.with_text(value);
        }
    }
    Ok(())
}

/// Returns the variables of the files that a key names. A later file wins.
pub(super) fn read_files(
    files: &Node,
    folder: &Path,
    variables: &Variables,
    context: &mut Context<'_>,
) -> Result<Mapping> {
    let mut entries = Mapping::new();
    // Under Compose, a file can use the variables of the files before it.
    let mut with_earlier = variables.clone();

    for item in files.one_or_more() {
        let (path, is_required, is_literal) = if item.as_map().is_some() {
            let [path, required, format] = item.fields(["path", "required", "format"])?;
            let is_literal = format.read(|format| format.choice(&[("raw", ())]))?.is_some();
            (path.required(item, "path")?, required.read(Node::flag)?.unwrap_or(true), is_literal)
        } else {
            // A plain path is required. A stack takes its lines literally; Compose reads quotes and variables.
            (item, true, !context.is_compose)
        };
        let path = absolute(folder, path.text()?);

        if !is_literal {
            let presence = if is_required { Presence::Required } else { Presence::Optional };
            let found = dotenv::read(&path, &item.place, presence, &with_earlier, context)?;
            if context.is_compose {
                // The first match wins, so this file goes after the `.env` files and before the files read so far.
                with_earlier.files.insert(variables.files.len(), dotenv::values(&found).into());
            }
            for (name, Assignment { value, place }) in found {
                entries.insert(name, Node { place, ..item.with_text(value) });
            }
            continue;
        }

        let text = context.text(&path, &item.place, is_required)?;
        let file = context.place_of(&path);
        for (number, line) in (1..).zip(text.lines()) {
            let place = file.at(number, 1);
            let own = |name: &str| variables.get(name).map(str::to_owned);
            // The error of the parser quotes the line, which can have a password.
            let found = notation::variables(line, own).map_err(|_| {
                place.diagnostic(
                    "the name of the variable is empty or has a space: write NAME=value",
                )
            })?;
            let Some((name, value)) = found.first().and_then(|one| one.split_once('=')) else {
                continue;
            };
            context.count(&place, 2, value.len())?;
            let is_quoted =
                |quote| value.len() > 1 && value.starts_with(quote) && value.ends_with(quote);
            if item.as_map().is_none() && ['"', '\''].into_iter().any(is_quoted) {
                let advice = "to have them removed, name the file with `- path: FILE`";
                context
                    .warn(&place, format!("the quotes are part of the value of {name}; {advice}"));
            }
            entries.insert(name.to_owned(), item.with_text(value));
        }
    }
    Ok(entries)
}

/// Moves what a service has from files to its environment and labels, whose own values win.
pub(super) fn inline_files(service: &mut Node) -> Result<()> {
    let Some(keys) = service.as_map_mut() else { return Ok(()) };
    for (file_key, key) in FILE_KEYS {
        let Some(files) = keys.remove(file_key) else { continue };
        let own =
            keys.entry(key.to_owned()).or_insert_with(|| files.with(Value::Map(Mapping::new())));
        let mut entries = files.map()?.clone();
        entries.extend(own.map()?.clone());
        own.value = Value::Map(entries);
    }
    Ok(())
}
