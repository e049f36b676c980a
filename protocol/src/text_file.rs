//! Turns the bytes of a user's file into text, however an editor has saved it.

use encoding_rs::UTF_8;

/// The character with which some editors begin a file. Only a text that has not come through [`decode`] can begin with it.
pub const BYTE_ORDER_MARK: char = '\u{feff}';

/// A file has bytes that are no text. The message follows the name of the file, and quotes nothing of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("is not text in UTF-8: save the file as UTF-8")]
pub struct NotText {
    /// The line of the first such byte, counted from 1.
    pub line: usize,
    /// Its column in characters, counted from 1.
    pub column: usize,
}

/// Decodes UTF-8, or UTF-16 that begins with a byte order mark. The text has no such mark, and keeps its line ends.
///
/// A null character is refused. UTF-16 without a mark is full of them, and parsers take one for the end of the file.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let (text, _encoding, is_malformed) = UTF_8.decode(bytes);
    // A tool that converts a file can put a second mark before the first.
    let text = text.trim_start_matches(BYTE_ORDER_MARK);

    let is_fault = |one: char| one == '\0' || (is_malformed && one == char::REPLACEMENT_CHARACTER);
    let Some((before, _)) = text.split_once(is_fault) else { return Ok(text.to_owned()) };

    Err(NotText {
        line: before.matches('\n').count() + 1,
        column: before.chars().rev().take_while(|one| *one != '\n').count() + 1,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a: Grüße\r\nb: 一😀\u{fffd}\r\n";

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn text_is_the_same_however_it_is_saved() {
        let marked = format!("\u{feff}{TEXT}");

        for bytes in [
            TEXT.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            format!("\u{feff}{marked}").into_bytes(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(TEXT), "{bytes:?}");
        }
    }

    #[test]
    fn utf16_without_a_mark_is_refused() {
        assert_eq!(decode(&utf16(TEXT, u16::to_le_bytes)), Err(NotText { line: 1, column: 2 }));
        assert_eq!(decode(&utf16(TEXT, u16::to_be_bytes)), Err(NotText { line: 1, column: 1 }));
    }

    #[test]
    fn error_has_the_place_of_the_first_byte_that_is_no_text() {
        let latin1 = b"a\r\ngr\xf6\xdfe".to_vec();
        let with_null = "a\näö\0".as_bytes().to_vec();
        let cut_off = [utf16("\u{feff}a\nbc", u16::to_le_bytes), vec![b'd']].concat();

        for bytes in [latin1, with_null, cut_off] {
            assert_eq!(decode(&bytes), Err(NotText { line: 2, column: 3 }), "{bytes:?}");
        }
    }
}
