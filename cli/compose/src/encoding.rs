//! Turns the bytes of a file into text, however an editor has saved it.

use crate::diagnostic::{Place, Result};

/// Decodes UTF-8 or UTF-16, with or without a byte order mark. All lines then end with a line feed.
pub(crate) fn decode(bytes: &[u8], file: &Place) -> Result<String> {
    let (text, is_whole) = match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => utf16(bytes, u16::from_be_bytes),
        _ => {
            let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
            (valid.to_owned(), valid.len() == bytes.len())
        }
    };
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
    // The parser would take a null character for the end of the file.
    let Some(end) = text.find('\0').or((!is_whole).then_some(text.len())) else { return Ok(text) };
    let before = &text[..end];
    let column = before.chars().rev().take_while(|one| *one != '\n').count() + 1;
    let place = file.at(before.matches('\n').count() + 1, column);
    Err(place.diagnostic("this is not text in UTF-8 or UTF-16: save the file as UTF-8"))
}

/// Returns the text up to the first invalid unit, and whether that is all.
fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> (String, bool) {
    let (pairs, rest) = bytes.as_chunks();
    let mut text = String::new();
    for decoded in char::decode_utf16(pairs.iter().copied().map(unit)) {
        let Ok(one) = decoded else { return (text, false) };
        text.push(one);
    }
    (text, rest.is_empty())
}
