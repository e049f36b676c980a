//! Reads numbers, strings and characters in the notation of Go.

use super::{error::Reason, value::Value};

pub(super) fn number(text: &str) -> Option<Value> {
    let text = text.replace('_', "").to_ascii_lowercase();
    let digits = text.strip_prefix(['+', '-']).unwrap_or(&text);
    let sign = &text[..text.len() - digits.len()];
    let (radix, digits) = match digits.split_at_checked(2) {
        Some(("0x", digits)) => (16, digits),
        Some(("0o", digits)) => (8, digits),
        Some(("0b", digits)) => (2, digits),
        _ if digits.contains(['.', 'e']) => {
            return text.parse::<f64>().ok().filter(|number| number.is_finite()).map(Value::Float);
        }
        _ if digits.starts_with('0') => (8, digits),
        _ => (10, digits),
    };
    i64::from_str_radix(&format!("{sign}{digits}"), radix).ok().map(Value::Number)
}

/// Reads a string or a character after its opening quote. Returns it and the text after it.
pub(super) fn quoted(text: &str, quote: char) -> Result<(Value, &str), Reason> {
    let mut bytes = Vec::new();
    let mut rest = text;
    loop {
        let end = rest.find([quote, '\\', '\n']).ok_or(Reason::UnclosedText)?;
        bytes.extend_from_slice(&rest.as_bytes()[..end]);
        let (found, after) = rest[end..].split_at(1);
        rest = after;
        match found {
            "\\" => rest = escape(rest, &mut bytes)?,
            "\n" => return Err(Reason::UnclosedText),
            _ => break,
        }
    }
    let invalid = || Reason::Unexpected(format!("{quote}{}", &text[..text.len() - rest.len()]));
    let value = str::from_utf8(&bytes).map_err(|_| invalid())?;
    let mut characters = value.chars();
    match (quote, characters.next(), characters.next()) {
        ('"', ..) => Ok((value.into(), rest)),
        (_, Some(only), None) => Ok((Value::Number(u32::from(only).into()), rest)),
        _ => Err(invalid()),
    }
}

/// Appends what the escape after a backslash stands for. Returns the text after it.
fn escape<'a>(text: &'a str, bytes: &mut Vec<u8>) -> Result<&'a str, Reason> {
    const LETTERS: &str = "abfnrtv\\\"'";
    const MEANINGS: &[u8] = b"\x07\x08\x0c\n\r\t\x0b\\\"'";
    let first = text.chars().next().ok_or(Reason::UnclosedText)?;
    if let Some(at) = LETTERS.find(first) {
        bytes.push(MEANINGS[at]);
        return Ok(&text[1..]);
    }
    let invalid = || Reason::Unexpected(format!("\\{first}"));
    let (digits, radix) = match first {
        '0'..='7' => (0..3, 8),
        'x' => (1..3, 16),
        'u' => (1..5, 16),
        'U' => (1..9, 16),
        _ => return Err(invalid()),
    };
    let end = digits.end;
    let code = text.get(digits).and_then(|digits| u32::from_str_radix(digits, radix).ok());
    if matches!(first, 'u' | 'U') {
        let character = code.and_then(char::from_u32).ok_or_else(invalid)?;
        bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    } else {
        bytes.push(code.and_then(|code| u8::try_from(code).ok()).ok_or_else(invalid)?);
    }
    Ok(&text[end..])
}
