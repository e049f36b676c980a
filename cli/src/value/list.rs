//! Flags with lists: each occurrence is one CSV record, and repeated flags append.

use std::{collections::BTreeMap, str::FromStr};

use super::Invalid;

/// The items of one occurrence of a flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct List {
    items: Vec<String>,
    split: Option<DoubtfulSplit>,
}

/// A comma has separated items that may be one value.
#[derive(Clone, Debug, PartialEq, Eq)]
struct DoubtfulSplit {
    /// The record with quotes around each value that a comma may have split.
    whole: String,
    /// Whether one value is so likely that the user has to choose.
    is_refused: bool,
}

/// Whether the text after a comma may be the rest of the value before it.
type Continues = fn(value: &str, next: &str) -> bool;

impl List {
    fn of(items: Vec<String>) -> Self {
        Self { items, split: None }
    }

    /// Marks the list for a warning if a value may have been split.
    fn marked(mut self, text: &str, continues: Continues) -> Self {
        let whole = self.rejoined(text, continues);
        self.split = whole.map(|whole| DoubtfulSplit { whole, is_refused: false });
        self
    }

    /// The same for items of the form `KEY=VALUE`. A value with another `=` is a list of pairs itself, such as
    /// `BASE=dc=a,dc=b`, so a comma after it is refused.
    fn marked_as_pairs(mut self, text: &str) -> Self {
        let Some(whole) = self.rejoined(text, |value, _| value.matches('=').count() > 1) else {
            return self.marked(text, |value, _| value.contains('='));
        };
        self.split = Some(DoubtfulSplit { whole, is_refused: true });
        self
    }

    /// Returns the record that keeps the values whole, if it has fewer items. A text with quotes is meant as a record.
    fn rejoined(&self, text: &str, continues: Continues) -> Option<String> {
        let mut values: Vec<String> = Vec::new();
        for item in text.split(',') {
            match values.last_mut() {
                Some(value) if continues(value, item) => value.extend([",", item]),
                Some(_) | None => values.push(item.to_owned()),
            }
        }
        let quoted = |value: &String| {
            if value.contains(',') { format!("\"{value}\"") } else { value.clone() }
        };

        let is_doubtful = values.len() < self.items.len() && !text.contains('"');
        is_doubtful.then(|| values.iter().map(quoted).collect::<Vec<_>>().join(","))
    }

    /// Returns the warning for a value of `flag` that was split, with the form that keeps it whole. Fails if the user has
    /// to choose between both forms.
    pub(crate) fn check_split(&self, flag: &str) -> Result<Option<String>, Invalid> {
        let Some(split) = &self.split else { return Ok(None) };
        let as_one = spelling(flag, [&split.whole]);

        if split.is_refused {
            let as_several = spelling(flag, &self.items);
            return Err(Invalid::new(format!(
                "--{flag} would split a value at a comma: for one value write {as_one}, for several \
                 write {as_several}"
            )));
        }
        Ok(Some(format!(
            "--{flag} is split at commas into {:?}: for one value write {as_one}, for several \
             repeat the flag",
            self.items
        )))
    }

    /// Joins all occurrences of a flag; `None` if it was not given.
    pub(crate) fn join(lists: Option<&[Self]>) -> Option<Vec<String>> {
        lists.map(|lists| lists.iter().flat_map(|list| list.items.clone()).collect())
    }
}

/// Returns a flag for each value, as a user types them in a shell.
pub(crate) fn spelling(flag: &str, values: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let is_plain = |one: char| one.is_alphanumeric() || "=,.:/@_-".contains(one);

    let mut words = Vec::new();
    for value in values {
        let value = value.as_ref();
        if !value.is_empty() && value.chars().all(is_plain) {
            words.push(format!("--{flag} {value}"));
        } else {
            words.push(format!("--{flag} '{}'", value.replace('\'', r"'\''")));
        }
    }
    words.join(" ")
}

impl FromStr for List {
    type Err = Invalid;

    /// Parses one CSV record: commas separate items, double quotes enclose them, and a doubled quote is a
    /// quote.
    fn from_str(text: &str) -> Result<Self, Invalid> {
        let mut items = Vec::new();
        let mut rest = text;
        if text.is_empty() {
            return Ok(Self::of(items));
        }
        loop {
            let (item, after) = match rest.strip_prefix('"') {
                Some(quoted) => take_quoted(quoted)?,
                None => take_plain(rest)?,
            };
            items.push(item);
            match after {
                Some(after) => rest = after,
                None => return Ok(Self::of(items)),
            }
        }
    }
}

/// Parses the arguments of a command. An empty text is one empty argument.
pub(crate) fn arguments(text: &str) -> Result<List, Invalid> {
    if text.is_empty() {
        return Ok(List::of(vec![String::new()]));
    }
    command(text)
}

/// Parses a command. Commas separate its words, so they are ambiguous only inside a text with spaces
/// (`echo a,b`) and in the value of an option (`--hosts=a,b`).
pub(crate) fn command(text: &str) -> Result<List, Invalid> {
    Ok(text.parse::<List>()?.marked(text, |word, next| {
        word.contains(' ') || next.starts_with(' ') || word.contains('=') && !next.starts_with('-')
    }))
}

/// Parses the options of a driver, `KEY[=VALUE]`, which every comma separates.
pub(crate) fn driver_options(text: &str) -> Result<List, Invalid> {
    Ok(text.parse::<List>()?.marked_as_pairs(text))
}

/// Splits a command into words as a shell does: quotes and backslashes protect spaces.
pub(crate) fn words(text: &str) -> Result<List, Invalid> {
    compose::notation::words(text).map(List::of)
}

/// Parses plain values, which commas separate, or one record of `key=value` fields.
pub(crate) fn records(text: &str) -> Result<List, Invalid> {
    if text.contains('=') { Ok(List::of(vec![text.to_owned()])) } else { text.parse() }
}

/// Parses the fields of a record. Those in `switches` can have no value, which means `true`.
pub(super) fn fields(text: &str, switches: &[&str]) -> Result<Vec<(String, String)>, Invalid> {
    let fields = text.parse::<List>()?.items;
    let pair = |field: &String| match field.split_once('=') {
        Some((key, value)) => Ok((key.to_owned(), value.to_owned())),
        None if switches.contains(&field.as_str()) => Ok((field.clone(), "true".to_owned())),
        None => Err(Invalid::new(format!("invalid field '{field}' must be a key=value pair"))),
    };
    fields.iter().map(pair).collect()
}

/// Whether a record has a field.
pub(crate) fn has_field(text: &str, key: &str) -> bool {
    let is_field = |item: &String| item.split_once('=').is_some_and(|(found, _)| found == key);
    text.parse::<List>().is_ok_and(|list| list.items.iter().any(is_field))
}

/// Parses variables or labels of the form `KEY=VALUE`. A comma separates them only if every part is such a
/// pair: `OPTS=-Xms1g,-Xmx2g` is one.
pub(crate) fn pairs(text: &str) -> Result<List, Invalid> {
    let first = text.split(',').next().unwrap_or_default();
    // Without a value, every comma is a separator.
    let list = if first.contains('=') { separated(text, is_pair) } else { text.parse() }?;
    let list = List::of(list.items.iter().map(|item| item.trim_start().to_owned()).collect());
    Ok(list.marked_as_pairs(text))
}

/// Parses security options. The categories of an SELinux level also have commas: `label=level:s0:c1,c2`.
pub(crate) fn security_options(text: &str) -> Result<List, Invalid> {
    let is_category =
        |part: &str| part.strip_prefix('c').is_some_and(|rest| rest.starts_with(char::is_numeric));
    let is_level = text.starts_with("label=level:") && text.split(',').skip(1).all(is_category);
    if is_level { Ok(List::of(vec![text.to_owned()])) } else { text.parse() }
}

/// Parses tmpfs mounts, whose options are also separated by commas.
pub(crate) fn file_systems(text: &str) -> Result<List, Invalid> {
    separated(text, |part| part.starts_with('/'))
}

/// Parses bind mounts, whose options are also separated by commas: `/a:/b:ro,rslave,/c:/d` has two.
pub(crate) fn bind_mounts(text: &str) -> Result<List, Invalid> {
    let has_options = |mount: &str| mount.matches(':').count() > 1;

    let mut mounts: Vec<String> = Vec::new();
    for part in text.parse::<List>()?.items {
        match mounts.last_mut() {
            Some(mount) if has_options(mount) && !part.contains(':') => mount.extend([",", &part]),
            Some(_) | None => mounts.push(part),
        }
    }
    Ok(List::of(mounts))
}

/// Parses a CSV record if each of its items is valid on its own. Otherwise the text is a single value,
/// including its commas and quotes.
fn separated(text: &str, is_item: fn(&str) -> bool) -> Result<List, Invalid> {
    let read = text.parse::<List>();
    let is_record = match &read {
        Ok(list) => list.items.iter().all(|item| is_item(item)),
        Err(_) => text.contains(',') && text.split(',').all(is_item),
    };
    if is_record || text.starts_with('"') { read } else { Ok(List::of(vec![text.to_owned()])) }
}

/// Whether a text is a key with a value. A key begins with a letter, a digit or `_`, so that options of a
/// program (`-Da=b`) are none.
fn is_pair(text: &str) -> bool {
    let is_inner = |c: char| c.is_alphanumeric() || "_-./:@".contains(c);
    text.split_once('=').is_some_and(|(key, _)| {
        let key = key.trim();
        key.starts_with(|c: char| c.is_alphanumeric() || c == '_') && key.chars().all(is_inner)
    })
}

/// Parses an item up to the next comma. Returns the text after the comma.
fn take_plain(text: &str) -> Result<(String, Option<&str>), Invalid> {
    let (item, after) = match text.split_once(',') {
        Some((item, after)) => (item, Some(after)),
        None => (text, None),
    };
    if item.contains('"') {
        return Err(Invalid::new(format!("bare \" in item {item}: quote the whole item")));
    }
    Ok((item.to_owned(), after))
}

fn take_quoted(text: &str) -> Result<(String, Option<&str>), Invalid> {
    let mut item = String::new();
    let mut rest = text;
    loop {
        let (part, after) =
            rest.split_once('"').ok_or_else(|| Invalid::new("an opened \" is never closed"))?;
        item.push_str(part);
        if let Some(doubled) = after.strip_prefix('"') {
            item.push('"');
            rest = doubled;
        } else if after.is_empty() {
            return Ok((item, None));
        } else if let Some(after) = after.strip_prefix(',') {
            return Ok((item, Some(after)));
        } else {
            return Err(Invalid::new("a closing \" must be followed by a comma"));
        }
    }
}

/// Parses labels of the form `key=value`; both parts are trimmed.
pub(crate) fn labels(items: &[String]) -> Result<BTreeMap<String, String>, Invalid> {
    labels_or(items, "malformed label:")
}

/// Parses kernel parameters in the same way.
pub(crate) fn sysctls(items: &[String]) -> Result<BTreeMap<String, String>, Invalid> {
    labels_or(items, "malformed sysctl:")
}

/// Parses the options of the driver of a network in the same way.
pub(crate) fn network_options(items: &[String]) -> Result<BTreeMap<String, String>, Invalid> {
    labels_or(items, "Malformed opts:")
}

/// Parses the labels of a node in the same way.
pub(crate) fn node_labels(items: &[String]) -> Result<BTreeMap<String, String>, Invalid> {
    labels_or(items, "malformed label for node")
}

fn labels_or(items: &[String], malformed: &str) -> Result<BTreeMap<String, String>, Invalid> {
    let pair = |item: &String| {
        let (key, value) =
            item.split_once('=').ok_or_else(|| Invalid::new(format!("{malformed} {item}")))?;
        Ok((key.trim().to_owned(), value.trim().to_owned()))
    };
    items.iter().map(pair).collect()
}

/// Parses options of the form `key` or `key=value`.
pub(crate) fn options(items: &[String]) -> BTreeMap<String, String> {
    let pair = |item: &String| match item.split_once('=') {
        Some((key, value)) => (key.to_owned(), value.to_owned()),
        None => (item.clone(), String::new()),
    };
    items.iter().map(pair).collect()
}
