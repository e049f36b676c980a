//! Lines for people. Names, labels and errors come from other users and from tasks, so their control
//! characters are escaped here: they could command a terminal, or pass for further lines or cells.

use std::{
    borrow::Cow,
    fmt::{self, Display, Write},
    ops::Deref,
};

/// Whether a terminal does more for a character than show it. Line separators and the marks that reorder
/// text are no control characters in Unicode.
fn needs_escape(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Writes control characters as in a string literal: `\n`, `\x1b`, `\u009b`. Backslashes stay, so escaping
/// twice changes nothing.
pub(crate) fn escaped(text: &str) -> Cow<'_, str> {
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        let _ = match character {
            '\n' | '\r' | '\t' => write!(escaped, "{}", character.escape_default()),
            _ if !needs_escape(character) => escaped.write_char(character),
            _ if character.is_ascii() => write!(escaped, "\\x{:02x}", u32::from(character)),
            _ => write!(escaped, "\\u{:04x}", u32::from(character)),
        };
    }
    Cow::Owned(escaped)
}

/// Text that can be printed. Its only control characters are the line ends and the tabs that its methods
/// add. A tab ends a cell, which `Layout::align` pads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Page(String);

impl Page {
    /// A page with one line for each item.
    pub(crate) fn of_lines(lines: impl IntoIterator<Item = impl Display>) -> Self {
        let mut page = Self::default();
        lines.into_iter().for_each(|line| page.line(line));
        page
    }

    /// A document that keeps its own line ends and tabs, such as a help text or the data of a config. Bytes
    /// that are not UTF-8 are escaped, too.
    pub(crate) fn of_document(document: impl AsRef<[u8]>) -> Self {
        let mut text = String::new();
        for chunk in document.as_ref().utf8_chunks() {
            for piece in chunk.valid().split_inclusive(['\n', '\t']) {
                let (content, end) = piece.split_at(piece.trim_end_matches(['\n', '\t']).len());
                text.push_str(&escaped(content));
                text.push_str(end);
            }
            text.extend(chunk.invalid().escape_ascii().map(char::from));
        }
        Self(text)
    }

    /// Adds a line.
    pub(crate) fn line(&mut self, text: impl Display) {
        self.cells(&[&text.to_string()]);
    }

    /// Adds `label : value`.
    pub(crate) fn field(&mut self, label: impl Display, value: impl Display) {
        self.cells(&[&label.to_string(), &format!(": {value}")]);
    }

    /// Adds `label : value`, unless the value is empty.
    pub(crate) fn optional_field(&mut self, label: &str, value: &str) {
        if !value.is_empty() {
            self.field(label, value);
        }
    }

    /// Adds a label without a value. Unlike a line, it does not end the column of the labels.
    pub(crate) fn heading(&mut self, label: impl Display) {
        self.cells(&[&label.to_string(), ""]);
    }

    /// Adds a line of cells.
    pub(crate) fn cells(&mut self, cells: &[&str]) {
        for (column, cell) in cells.iter().enumerate() {
            if column > 0 {
                self.0.push('\t');
            }
            self.0.push_str(&escaped(cell));
        }
        self.0.push('\n');
    }

    /// Adds the lines of another page.
    pub(crate) fn append(&mut self, other: &Self) {
        self.0.push_str(other);
    }

    /// Adds an empty line, and the lines of another page.
    pub(crate) fn paragraph(&mut self, other: &Self) {
        self.line("");
        self.append(other);
    }

    /// Wraps the text of a page whose tabs were replaced by spaces.
    pub(super) fn aligned(text: String) -> Self {
        Self(text)
    }
}

impl Deref for Page {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl Display for Page {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        output.write_str(self)
    }
}

#[cfg(test)]
impl<T: AsRef<str>> PartialEq<T> for Page {
    fn eq(&self, other: &T) -> bool {
        self.0 == other.as_ref()
    }
}
