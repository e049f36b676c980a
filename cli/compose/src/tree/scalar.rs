//! Reads scalars as text, numbers, booleans and units. Quotes make no difference where a key needs a
//! number or a boolean.

use prost_types::Duration;
use protocol::duration::{UNITS, nanoseconds};

use super::{Node, Value};
use crate::{
    diagnostic::{Result, suggestion},
    notation::{self, Invalid},
};

impl Node {
    pub(crate) fn text(&self) -> Result<&str> {
        self.as_text().ok_or_else(|| self.mismatch("a string"))
    }

    /// Reads the text with a parser of a notation.
    pub(crate) fn parsed<T>(
        &self,
        parse: impl FnOnce(&str) -> std::result::Result<T, Invalid>,
    ) -> Result<T> {
        parse(self.text()?).map_err(|error| self.error(error))
    }

    fn plain(&self) -> Option<&str> {
        if let Value::Scalar { text, is_plain: true } = &self.value { Some(text) } else { None }
    }

    /// Returns a number or a boolean of YAML as Docker prints it; none for other values.
    pub(crate) fn canonical_text(&self) -> Option<String> {
        let text = self.plain()?;
        if matches!(text, "true" | "True" | "TRUE" | "false" | "False" | "FALSE") {
            return Some(text.to_lowercase());
        }
        integer(text).map(|number| number.to_string()).or_else(|| float(text).map(format_float))
    }

    pub(crate) fn flag(&self) -> Result<bool> {
        match self.as_text().map(str::to_lowercase).as_deref() {
            Some("true" | "yes" | "y" | "on") => Ok(true),
            Some("false" | "no" | "n" | "off") => Ok(false),
            Some(_) | None => Err(self.mismatch("true or false")),
        }
    }

    pub(crate) fn number<T: TryFrom<i128>>(&self) -> Result<T> {
        let number = self.plain().and_then(integer).or_else(|| self.as_text()?.parse().ok());
        let number = number.ok_or_else(|| self.mismatch("a whole number"))?;
        let why = if number < 0 { "must not be negative" } else { "is too large" };
        T::try_from(number).map_err(|_| self.error(format!("{number} {why}")))
    }

    /// Reads permission bits. A string has octal digits, a number of YAML its own base.
    pub(crate) fn mode(&self) -> Result<u32> {
        let bits = match self.plain().and_then(integer) {
            Some(number) => u32::try_from(number).ok().filter(|bits| *bits <= 0o7777),
            None => notation::file_mode(self.text()?.trim_start_matches("0o")),
        };
        bits.ok_or_else(|| self.mismatch("permissions such as 0440"))
    }

    pub(crate) fn duration(&self) -> Result<Duration> {
        let nanos = self.as_text().and_then(nanoseconds).filter(|nanos| *nanos >= 0);
        let nanos = nanos.ok_or_else(|| self.mismatch(&format!("a time with a unit ({UNITS})")))?;
        Ok(Duration { seconds: nanos / 1_000_000_000, nanos: (nanos % 1_000_000_000) as i32 })
    }

    /// Returns the meaning of one of several words.
    pub(crate) fn choice<T: Copy>(&self, choices: &[(&str, T)]) -> Result<T> {
        let text = self.text()?;
        let found = choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(text));
        found.map(|(_, meaning)| *meaning).ok_or_else(|| {
            let words: Vec<_> = choices.iter().map(|(word, _)| *word).collect();
            let all = format!("use one of {}", words.join(", "));
            self.error(format!("unknown value \"{text}\": {}", suggestion(text, words, &all)))
        })
    }
}

/// Parses an integer of YAML 1.1, which has underscores and in which `0755` is octal.
fn integer(text: &str) -> Option<i128> {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    if !digits.starts_with(|one: char| one.is_ascii_digit()) || digits.contains(['-', '+']) {
        return None;
    }
    let digits = digits.replace('_', "").to_ascii_lowercase();
    let prefixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8)];
    let prefixed = prefixes.iter().find_map(|(prefix, radix)| {
        Some((digits.strip_prefix(prefix).filter(|rest| !rest.is_empty())?, *radix))
    });
    let (digits, radix) = prefixed.unwrap_or((&digits, 10));
    let number = i128::from(u64::from_str_radix(digits, radix).ok()?);
    Some(if text.starts_with('-') { -number } else { number })
}

fn float(text: &str) -> Option<f64> {
    let begins = text.starts_with(|one: char| one.is_ascii_digit() || "+-.".contains(one));
    text.replace('_', "").parse().ok().filter(|number: &f64| begins && number.is_finite())
}

/// Prints a number with the fewest digits, and with an exponent below 0.0001 and from a million.
fn format_float(number: f64) -> String {
    if number == 0.0 || (1e-4..1e6).contains(&number.abs()) {
        return number.to_string();
    }
    let text = format!("{number:e}");
    let (digits, exponent) = text.split_once('e').expect("the format has an exponent");
    let (sign, exponent) = exponent.strip_prefix('-').map_or(('+', exponent), |rest| ('-', rest));
    format!("{digits}e{sign}{exponent:0>2}")
}
