//! Files of variables in the syntax of Compose: `.env`, and the long form of `env_file`. Values can
//! have quotes, comments and variables.

use std::{collections::BTreeMap, path::Path};

use super::variables::{Variables, interpolate};
use crate::{
    context::Context,
    diagnostic::{Place, Result},
};

/// Why a file is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    Required,
    Optional,
    /// The `.env` that no flag or key names. Docker does not read it, so it can be a shell script.
    Implicit,
}

/// A value, and the line that sets it.
pub(super) struct Assignment {
    pub(super) value: String,
    pub(super) place: Place,
}

/// Returns only the values.
pub(super) fn values(assignments: &BTreeMap<String, Assignment>) -> BTreeMap<String, String> {
    assignments.iter().map(|(name, line)| (name.clone(), line.value.clone())).collect()
}

/// Reads a file. Its values can use `outer` and the variables of earlier lines.
pub(super) fn read(
    path: &Path,
    asker: &Place,
    presence: Presence,
    outer: &Variables,
    context: &mut Context<'_>,
) -> Result<BTreeMap<String, Assignment>> {
    let is_required = presence == Presence::Required;
    let (text, file) = (context.text(path, asker, is_required)?, context.place_of(path));
    let mut found = BTreeMap::<String, Assignment>::new();
    let mut lines = (1..).zip(text.lines());
    while let Some((number, line)) = lines.next() {
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let line = line.strip_prefix("export ").unwrap_or(line);
        let (name, value) = line.split_once(['=', ':']).map_or((line, None), |(a, b)| (a, Some(b)));
        let (name, mut place) = (name.trim(), file.at(number, 1));
        context.count(&place, 2, 0)?;
        if name.is_empty() || name.contains(char::is_whitespace) {
            let advice = "write NAME=value, or begin a comment with #";
            if presence != Presence::Implicit {
                return Err(place.diagnostic(advice));
            }
            context.warn(&place, format!("ignored: the line sets no variable; {advice}"));
            continue;
        }
        place.key = name.chars().take(100).collect::<String>().into();
        let Some(value) = value else {
            context.count(&place, 0, outer.get(name).map_or(0, str::len))?;
            if let Some(value) = outer.get(name).map(str::to_owned) {
                found.insert(name.to_owned(), Assignment { value, place });
            }
            continue;
        };
        let template = match value.trim_start().chars().next() {
            Some(quote @ ('"' | '\'')) => {
                let later = lines.by_ref().map(|(_, line)| line);
                quoted(quote, &value.trim_start()[1..], later, &place)?
            }
            _ if context.is_compose => without_compose_comment(value).to_owned(),
            Some(_) | None => without_comment(value).trim().to_owned(),
        };
        let lookup = |name: &str| {
            outer.get(name).or(found.get(name).map(|line| &*line.value)).map(Into::into)
        };
        let value = interpolate(&template, &lookup, &place, context)?;
        found.insert(name.to_owned(), Assignment { value, place });
    }
    Ok(found)
}

/// Removes the comment and the outer spaces of an unquoted value as Compose does. A comment begins at a `#` after a
/// space, except at the start of the value: `A=x #y` gives `x`, but `A= #y` gives `#y`.
fn without_compose_comment(value: &str) -> &str {
    let before_comment = value.trim_start().split(" #").next().unwrap_or_default();
    before_comment.trim_end()
}

fn without_comment(value: &str) -> &str {
    let start = [" #", "\t#"].iter().filter_map(|mark| value.find(mark)).min();
    &value[..start.unwrap_or(value.len())]
}

/// Reads up to the closing quote, which can be in a later line. Literal dollar signs are doubled.
fn quoted<'t>(
    quote: char,
    first: &'t str,
    later: impl Iterator<Item = &'t str>,
    place: &Place,
) -> Result<String> {
    let mut value = String::new();
    for line in [first].into_iter().chain(later) {
        let mut letters = line.chars();
        while let Some(letter) = letters.next() {
            let rest = letters.as_str();
            if letter == quote {
                return match rest.trim_start().chars().next() {
                    None | Some('#') => Ok(value),
                    Some(_) => {
                        Err(place.diagnostic("text follows the closing quote: quote all of it"))
                    }
                };
            }
            let escaped = match (quote, letter, rest.chars().next()) {
                ('"', '\\', Some('n')) => "\n",
                ('"', '\\', Some('r')) => "\r",
                ('"', '\\', Some('t')) => "\t",
                ('"', '\\', Some('$')) => "$$",
                ('"', '\\', Some('"' | '\\')) | ('\'', '\\', Some('\'')) => &rest[..1],
                ('\'', '$', _) => {
                    value.push_str("$$");
                    continue;
                }
                _ => {
                    value.push(letter);
                    continue;
                }
            };
            value.push_str(escaped);
            letters.next();
        }
        value.push('\n');
    }
    Err(place.diagnostic(format!("the quote is never closed: add {quote}")))
}
