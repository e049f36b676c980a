//! Docker's notations that compose files and the flags of `swarmctl` have in common.

mod amount;
pub mod port;
mod security;
mod tmpfs;

use protocol::text_file;

pub use self::{
    amount::{capacity_bytes, memory_bytes, nano_cpus, size, swap_bytes},
    security::add_security_option,
    tmpfs::{file_mode, tmpfs},
};

/// Why a value is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(String);

impl Invalid {
    /// An error with this text.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The error for an unknown key in a record.
    pub fn key(key: &str, record: &str) -> Self {
        Self(format!("unexpected key '{key}' in '{record}'"))
    }
}

/// Splits a command into words, with quotes and backslashes and without a shell.
pub fn words(text: &str) -> Result<Vec<String>, Invalid> {
    split_words(text, false)
}

/// Splits a command of a compose file. An unquoted `#` at the start of a word begins a comment, which
/// ends with its line.
pub(crate) fn words_without_comments(text: &str) -> Result<Vec<String>, Invalid> {
    split_words(text, true)
}

fn split_words(text: &str, has_comments: bool) -> Result<Vec<String>, Invalid> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut open = None;
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match (open, letter) {
            (Some(quote), _) if letter == quote => open = None,
            (None, '"' | '\'') => {
                open = Some(letter);
                // Two quotes are an empty word.
                word.get_or_insert_default();
            }
            (None | Some('"'), '\\') => word.get_or_insert_default().extend(letters.next()),
            (None, '#') if has_comments && word.is_none() => {
                letters.find(|letter| *letter == '\n');
            }
            (None, _) if letter.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(letter),
        }
    }
    if open.is_some() {
        return Err(Invalid::new("an opened quote is never closed"));
    }
    words.extend(word);
    Ok(words)
}

/// Parses a file with one variable per line. A name without a value takes that of `own`, or is left out.
pub fn variables(
    file: impl AsRef<[u8]>,
    own: impl Fn(&str) -> Option<String>,
) -> Result<Vec<String>, Invalid> {
    let text =
        text_file::decode(file.as_ref()).map_err(|error| Invalid::new(format!("it {error}")))?;

    let mut variables = Vec::new();
    let lines = text.lines().map(str::trim_start);
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (name, value) = match line.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (line, own(line)),
        };
        if name.is_empty() || name.contains(char::is_whitespace) {
            return Err(Invalid::new(format!("'{line}' has no valid name of a variable")));
        }
        variables.extend(value.map(|value| format!("{name}={value}")));
    }
    Ok(variables)
}
