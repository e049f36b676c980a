//! Indents the later lines of values in brackets or quotes. YAML wants them deeper than their key, but
//! Docker does not, and many files close a list below the key. Spaces mean nothing at these places.

use crate::context::FILE_BYTES_MAX;

/// Returns the text with such lines indented; none if it has none, or would grow too large.
pub(super) fn indent(text: &str) -> Option<String> {
    let (mut fixed, mut rest) = (String::new(), text);
    // The column of the last key or dash, and whether its value is a scalar that deeper lines continue.
    let (mut parent, mut is_in_scalar) = (0, false);
    while let Some(line) = rest.split_inclusive('\n').next() {
        let mut end = line.len();
        let is_continued = is_in_scalar && (depth(line) > parent || line.trim().is_empty());
        if !is_continued {
            let start = value_start(line, &mut parent);
            let value = &rest[start..];
            is_in_scalar = !value.starts_with(['[', '{', '"', '\'', '#', '\n']);
            if value.starts_with(['[', '{', '"', '\'']) {
                // The parser reports what is never closed.
                let Some(length) = enclosed_length(value) else { break };
                end = start
                    + length
                    + value[length..].split_inclusive('\n').next().map_or(0, str::len);
            }
        }
        fixed.push_str(line);
        for later in rest[line.len()..end].split_inclusive('\n') {
            fixed.push_str(&" ".repeat((parent + 1).saturating_sub(depth(later))));
            fixed.push_str(later);
            if fixed.len() > 2 * FILE_BYTES_MAX {
                return None;
            }
        }
        rest = &rest[end..];
    }
    Some(fixed + rest).filter(|fixed| fixed != text)
}

fn depth(line: &str) -> usize {
    line.len() - line.trim_start_matches(' ').len()
}

/// Returns where the value of a line begins: after dashes, a key, anchors and tags.
fn value_start(line: &str, parent: &mut usize) -> usize {
    let is_separated = |text: &str| text.is_empty() || text.starts_with([' ', '\t', '\n']);
    let mut rest = line;
    loop {
        rest = rest.trim_start_matches([' ', '\t']);
        let column = line.len() - rest.len();
        let after_key = match rest.bytes().next() {
            Some(b'&' | b'!') => {
                rest = rest.trim_start_matches(|one: char| !one.is_ascii_whitespace());
                continue;
            }
            Some(b'-') if is_separated(&rest[1..]) => Some(1),
            Some(b'"' | b'\'') => {
                enclosed_length(rest).filter(|end| rest[*end..].starts_with(':')).map(|end| end + 1)
            }
            None | Some(b'[' | b'{' | b'#' | b'|' | b'>') => None,
            Some(_) => {
                let mut ends = rest.match_indices(':').map(|(colon, _)| colon + 1);
                ends.find(|end| is_separated(&rest[*end..]))
                    .filter(|end| !rest[..*end].contains(" #"))
            }
        };
        let Some(length) = after_key else { return column };
        (*parent, rest) = (column, &rest[length..]);
    }
}

/// Returns the length of the value in brackets or quotes that a text begins with.
fn enclosed_length(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    // A quote within a word is an ordinary character, so the last one that is no space matters.
    let (mut index, mut open, mut previous) = (0, 0_usize, b',');
    loop {
        let byte = *bytes.get(index)?;
        match byte {
            b'[' | b'{' => open += 1,
            b']' | b'}' => open = open.checked_sub(1)?,
            b'#' if bytes[..index].last().is_some_and(u8::is_ascii_whitespace) => {
                index += text[index..].find('\n')?;
                continue;
            }
            b'"' | b'\'' if b"[{,:".contains(&previous) => loop {
                index += 1;
                match (byte, *bytes.get(index)?) {
                    (b'"', b'\\') => index += 1,
                    (b'\'', b'\'') if bytes.get(index + 1) == Some(&b'\'') => index += 1,
                    (_, inner) if inner == byte => break,
                    _ => {}
                }
            },
            _ => {}
        }
        index += 1;
        if open == 0 {
            return Some(index);
        }
        if !byte.is_ascii_whitespace() {
            previous = byte;
        }
    }
}
