//! Escapes text for URLs, HTML, JavaScript, JSON and string literals, as Go does.

use std::fmt::Write;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const ESCAPED_IN_QUERIES: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

pub(super) fn query(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED_IN_QUERIES).to_string().replace("%20", "+")
}

pub(super) fn html(text: &str) -> String {
    let mut out = String::new();
    for character in text.chars() {
        match character {
            '\0' => out.push(char::REPLACEMENT_CHARACTER),
            '"' => out.push_str("&#34;"),
            '\'' => out.push_str("&#39;"),
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            _ => out.push(character),
        }
    }
    out
}

pub(super) fn javascript(text: &str) -> String {
    let mut out = String::new();
    for character in text.chars() {
        match character {
            '\\' | '\'' | '"' => out.extend(['\\', character]),
            _ if "<>&=".contains(character) || !is_printable(character) && character != '\x7f' => {
                let _ = write!(out, "\\u{:04X}", u32::from(character));
            }
            _ => out.push(character),
        }
    }
    out
}

/// Returns a string of JSON with its quotes.
pub(super) fn json(text: &str) -> String {
    let mut out = String::from('"');
    for character in text.chars() {
        match character {
            '\\' | '"' => out.extend(['\\', character]),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            _ if character.is_control() => {
                let _ = write!(out, "\\u{:04x}", u32::from(character));
            }
            _ => out.push(character),
        }
    }
    out.push('"');
    out
}

/// Returns a literal of Go between two quotes.
pub(super) fn quoted(text: &str, quote: char, is_ascii_only: bool) -> String {
    const CONTROLS: &str = "\x07\x08\x0c\n\r\t\x0b";
    const LETTERS: &[u8] = b"abfnrtv";
    let mut out = String::from(quote);
    for character in text.chars() {
        let code = u32::from(character);
        if character == quote || character == '\\' {
            out.extend(['\\', character]);
        } else if is_printable(character) && (character.is_ascii() || !is_ascii_only) {
            out.push(character);
        } else if let Some(at) = CONTROLS.find(character) {
            out.extend(['\\', LETTERS[at].into()]);
        } else {
            let _ = match code {
                0..0x80 => write!(out, "\\x{code:02x}"),
                0x80..0x1_0000 => write!(out, "\\u{code:04x}"),
                _ => write!(out, "\\U{code:08x}"),
            };
        }
    }
    out.push(quote);
    out
}

fn is_printable(character: char) -> bool {
    character == ' ' || !character.is_control() && !character.is_whitespace()
}
