//! Errors and warnings, and the places in files that they refer to.

use std::{
    collections::BTreeMap,
    fmt::{self, Write},
    sync::Arc,
};

/// The maximum length of a message. It can quote a value of any size.
const TEXT_CHARS_MAX: usize = 600;

/// How many equal warnings each get a line.
const UNFOLDED_MAX: usize = 2;

pub(crate) type Result<T> = std::result::Result<T, Diagnostic>;

/// A position in a file, and the key that stands there.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub(crate) file: Arc<str>,
    /// Counts from one. Zero stands for the whole file.
    pub(crate) line: usize,
    pub(crate) column: usize,
    /// The path from the top of the file: `services.web.ports[0]`.
    pub(crate) key: Arc<str>,
}

impl Place {
    /// The path of the file, which can be relative to the working directory.
    pub fn file_name(&self) -> &str {
        &self.file
    }

    /// A whole file.
    pub(crate) fn file(name: &str) -> Self {
        Self { file: name.into(), line: 0, column: 0, key: "".into() }
    }

    /// A position in the same file.
    pub(crate) fn at(&self, line: usize, column: usize) -> Self {
        Self { line, column, ..self.clone() }
    }

    /// The position alone. Values get their keys only after a file is parsed.
    pub(crate) fn without_key(&self) -> Self {
        Self::file(&self.file).at(self.line, self.column)
    }

    /// Returns an error or a warning about this place.
    pub fn diagnostic(&self, text: impl fmt::Display) -> Diagnostic {
        let mut text = text.to_string();
        if let Some((end, _)) = text.char_indices().nth(TEXT_CHARS_MAX) {
            text.replace_range(end.., "...");
        }
        Diagnostic { place: self.clone(), text }
    }
}

/// An error or a warning. It is shown as one line in which invisible characters are escaped.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diagnostic {
    place: Place,
    text: String,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Place { file, line, column, key } = &self.place;
        let position = if *line == 0 { String::new() } else { format!(":{line}:{column}") };
        let separator = if key.is_empty() { "" } else { ": " };
        let whole = format!("{file}{position}{separator}{key}: {}", self.text);
        whole.chars().try_for_each(|one| match one.is_control() || one == '\u{a0}' {
            true => write!(output, "{}", one.escape_default()),
            false => output.write_char(one),
        })
    }
}

impl std::error::Error for Diagnostic {}

/// Returns warnings as lines. A warning that several places get for the same key has one line, so that the others stay
/// visible.
pub fn folded(warnings: &[Diagnostic]) -> Vec<String> {
    let mut groups = BTreeMap::<_, Vec<&Diagnostic>>::new();
    for warning in warnings {
        let last_key = warning.place.key.rsplit('.').next().unwrap_or_default();
        let without_index = last_key.split('[').next();
        groups.entry((without_index, &warning.text)).or_default().push(warning);
    }

    let mut groups = Vec::from_iter(groups.into_values());
    groups.sort_by_key(|group| group[0]);

    let mut lines = Vec::new();
    for group in groups {
        if group.len() <= UNFOLDED_MAX {
            lines.extend(group.iter().map(ToString::to_string));
        } else {
            lines.push(format!("{} (also in {} other places)", group[0], group.len() - 1));
        }
    }
    lines
}

/// Returns the candidate that a mistyped word probably means.
pub(crate) fn nearest<'c>(
    word: &str,
    candidates: impl IntoIterator<Item = &'c str>,
) -> Option<&'c str> {
    // The comparison is quadratic, and no key is this long.
    let word: String = word.to_lowercase().chars().take(100).collect();
    let candidates = candidates.into_iter().filter(|one| one.len() <= 100);
    let scored = candidates.map(|one| (strsim::damerau_levenshtein(&word, one), one));
    let is_near = |(distance, one): &(usize, &str)| {
        *distance <= (word.len() / 3).max(1) || word.len() > 2 && one.starts_with(&word)
    };
    scored.filter(is_near).min().map(|(_, one)| one)
}

/// Returns what to write instead of a word: the nearest candidate, else `otherwise`.
pub(crate) fn suggestion<'c>(
    word: &str,
    candidates: impl IntoIterator<Item = &'c str>,
    otherwise: &str,
) -> String {
    nearest(word, candidates).map_or(otherwise.to_owned(), |one| format!("did you mean `{one}`?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_of_many_services_has_one_line() {
        let warning =
            |key: &str, text| Place { key: key.into(), ..Place::file("f") }.diagnostic(text);
        let mut warnings =
            Vec::from(["a", "b", "c"].map(|name| warning(&format!("{name}.tty"), "ignored")));
        warnings.push(warning("c.volumes", "dangerous"));

        let lines = folded(&warnings);

        assert_eq!(
            lines,
            ["f: a.tty: ignored (also in 2 other places)", "f: c.volumes: dangerous"]
        );
    }
}
