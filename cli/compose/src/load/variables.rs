//! Variables, and their interpolation in the values of a file.

use std::{collections::BTreeMap, rc::Rc};

use crate::{
    context::{Context, NESTING_MAX, VariableGap},
    diagnostic::{Place, Result},
    tree::{Node, Value},
};

/// The variables that a file can use.
#[derive(Clone, Debug, Default)]
pub(super) struct Variables {
    /// The environment of the caller, which wins.
    pub(super) caller: Rc<BTreeMap<String, String>>,
    /// The variables of `.env` files. An earlier file wins.
    pub(super) files: Vec<Rc<BTreeMap<String, String>>>,
}

impl Variables {
    pub(super) fn all(&self) -> BTreeMap<String, String> {
        let weakest_first = self.files.iter().rev().chain([&self.caller]);
        weakest_first.flat_map(|variables| BTreeMap::clone(variables)).collect()
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        [&self.caller]
            .into_iter()
            .chain(&self.files)
            .find_map(|map| map.get(name))
            .map(|one| &**one)
    }
}

/// Returns the value of a variable.
pub(super) type Lookup<'l> = &'l dyn Fn(&str) -> Option<String>;

/// Interpolates all values of a tree.
pub(super) fn interpolate_tree(
    node: &mut Node,
    lookup: Lookup<'_>,
    context: &mut Context<'_>,
) -> Result<()> {
    match &mut node.value {
        Value::Scalar { text, is_plain } if text.contains('$') && !context.keeps_variables => {
            *text = interpolate(text, lookup, &node.place, context)?;
            *is_plain = false;
        }
        Value::List(items) => {
            for item in items {
                interpolate_tree(item, lookup, context)?;
            }
        }
        Value::Map(entries) => {
            for child in entries.values_mut() {
                interpolate_tree(child, lookup, context)?;
            }
        }
        Value::Null | Value::Scalar { .. } | Value::Fault(_) => {}
    }
    Ok(())
}

/// Replaces the variables in a text. A dollar sign that begins none stays.
pub(super) fn interpolate(
    text: &str,
    lookup: Lookup<'_>,
    place: &Place,
    context: &mut Context<'_>,
) -> Result<String> {
    Interpolation { lookup, place, context }.expand(text, 0)
}

struct Interpolation<'i, 'r> {
    lookup: Lookup<'i>,
    place: &'i Place,
    context: &'i mut Context<'r>,
}

impl Interpolation<'_, '_> {
    fn expand(&mut self, mut text: &str, depth: usize) -> Result<String> {
        if depth > NESTING_MAX {
            return Err(self
                .place
                .diagnostic(format!("variables are nested more than {NESTING_MAX} deep")));
        }
        let mut expanded = String::new();
        while let Some((before, after)) = text.split_once('$') {
            let (value, rest) = match (after.strip_prefix('{'), split_name(after)) {
                (Some(braced), _) => {
                    let end = closing_brace(braced).ok_or_else(|| {
                        self.place
                            .diagnostic("`${` is not closed: add `}`, or write `$$` for a dollar")
                    })?;
                    (self.braced(&braced[..end], depth)?, &braced[end + 1..])
                }
                (None, ("", _)) => ("$".to_owned(), after.strip_prefix('$').unwrap_or(after)),
                (None, (name, rest)) => (self.value(name), rest),
            };
            if value.is_empty() {
                let reference = &after[..after.len() - rest.len()];
                self.note_gap(before, reference.trim_matches(['{', '}']), rest);
            }
            self.context.count(self.place, 1, value.len())?;
            expanded.extend([before, &value]);
            text = rest;
        }
        Ok(expanded + text)
    }

    /// Records a `reference` between two texts, if it is the bare name of a variable that is not set.
    fn note_gap(&mut self, before: &str, reference: &str, after: &str) {
        let (name, operation) = split_name(reference);
        if !operation.is_empty() || (self.lookup)(name).is_some() {
            return;
        }

        let seam = match (before.chars().last(), after.chars().next()) {
            (Some(left), Some(right)) if right != '$' => String::from_iter([left, right]),
            _ => String::new(),
        };
        let gaps = self.context.unset_variables.entry(self.place.clone()).or_default();
        gaps.insert(VariableGap { variable: name.to_owned(), seam });
    }

    fn value(&mut self, name: &str) -> String {
        (self.lookup)(name).unwrap_or_else(|| {
            self.context
                .warn(self.place, format!("the variable {name} is not set, so it is empty"));
            String::new()
        })
    }

    /// Expands what stands between `${` and `}`.
    fn braced(&mut self, inner: &str, depth: usize) -> Result<String> {
        let (name, rest) = split_name(inner);
        if !name.is_empty() && rest.is_empty() {
            return Ok(self.value(name));
        }
        let value = (self.lookup)(name).filter(|value| !rest.starts_with(':') || !value.is_empty());
        let operation = rest.strip_prefix(':').unwrap_or(rest).split_at_checked(1);
        match (operation.filter(|_| !name.is_empty()), value) {
            (Some(("-" | "?", _)), Some(value)) => Ok(value),
            (Some(("-", word)), None) => self.expand(word, depth + 1),
            (Some(("+", word)), Some(unused)) => {
                // The lookup has copied the value.
                self.context.count(self.place, 0, unused.len())?;
                self.expand(word, depth + 1)
            }
            (Some(("+", _)), None) => Ok(String::new()),
            (Some(("?", word)), None) => {
                let why = self.expand(word, depth + 1)?;
                let why =
                    if why.is_empty() { "set it in the environment or in .env" } else { &why };
                Err(self.place.diagnostic(format!("the variable {name} needs a value: {why}")))
            }
            _ => Err(self.place.diagnostic(format!(
                "invalid variable: use ${{NAME}} or ${{NAME:-default}}, or write `$$` for a dollar \
                 in ${{{inner}}}"
            ))),
        }
    }
}

/// Splits a text after the name of a variable, which may be empty.
fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|one: char| one.is_ascii_digit()) {
        return ("", text);
    }
    let end = text.find(|one: char| !one.is_ascii_alphanumeric() && one != '_');
    text.split_at(end.unwrap_or(text.len()))
}

fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 1_usize;
    text.bytes().position(|byte| {
        open = open + usize::from(byte == b'{') - usize::from(byte == b'}');
        open == 0
    })
}

/// How the files use a variable.
#[derive(Debug, Default)]
pub struct VariableUse {
    pub is_required: bool,
    /// What stands for it if it is not set.
    pub default: String,
    /// What stands for it if it is set.
    pub alternative: String,
}

/// Adds the variables of a text that is not interpolated, including those in the defaults of others.
pub(crate) fn add_uses(mut text: &str, uses: &mut BTreeMap<String, VariableUse>) {
    while let Some((_, after)) = text.split_once('$') {
        text = after.strip_prefix('$').unwrap_or(after);

        let (name, operation) = match after.strip_prefix('{') {
            Some(braced) => split_name(&braced[..closing_brace(braced).unwrap_or_default()]),
            None => (split_name(after).0, ""),
        };
        if name.is_empty() {
            continue;
        }

        let found = uses.entry(name.to_owned()).or_default();
        match operation.trim_start_matches(':').split_at_checked(1) {
            Some(("-", word)) => found.default = word.to_owned(),
            Some(("+", word)) => found.alternative = word.to_owned(),
            Some(("?", _)) => found.is_required = true,
            Some(_) | None => {}
        }
    }
}
