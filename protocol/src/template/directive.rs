//! Writes one value for a directive of `printf`, such as `%-8s`.

use super::{budget::Output, error::Reason, escape, value::Value};

/// The most digits of a float. A float has 17, and further ones take far longer than a step of the budget.
const FLOAT_DIGITS_MAX: usize = 20;

#[derive(Clone, Copy)]
pub(super) struct Directive {
    pub(super) verb: char,
    /// The minimum number of characters.
    pub(super) width: usize,
    pub(super) precision: Option<usize>,
    /// The flag `-`.
    pub(super) is_left_aligned: bool,
    /// The flag `0`.
    pub(super) has_zeros: bool,
    pub(super) has_plus: bool,
    pub(super) has_space: bool,
    /// The flag `#`.
    pub(super) is_alternate: bool,
}

impl Directive {
    /// `%v`.
    pub(super) const PLAIN: Self = Self {
        verb: 'v',
        width: 0,
        precision: None,
        is_left_aligned: false,
        has_zeros: false,
        has_plus: false,
        has_space: false,
        is_alternate: false,
    };

    pub(super) fn write(&self, value: &Value, out: &mut Output) -> Result<(), Reason> {
        value.check_present()?;
        match (value, self.verb) {
            (Value::Nil, 'v' | 'T') => self.pad("<nil>", out),
            (_, 'T') => self.pad(value.kind(), out),
            (Value::Truth(truth), 'v' | 't') => self.pad(&truth.to_string(), out),
            (Value::Text(text), 'v' | 's' | 'q' | 'x' | 'X') => self.text(text, out),
            (Value::Number(number), 'v' | 'd' | 'b' | 'o' | 'O' | 'x' | 'X') => {
                self.integer(*number, out)
            }
            (Value::Number(number), 'c' | 'q' | 'U') => self.character(*number, out),
            (Value::Float(number), 'v' | 'e' | 'E' | 'f' | 'F' | 'g' | 'G') => {
                self.float(*number, out)
            }
            (Value::List(list), _) => self.each("[", list.iter().map(|it| (None, it)), "]", out),
            (Value::Map(map), _) => {
                let entries = map.iter().map(|(key, it)| (Some(Value::Text(key.clone())), it));
                self.each("map[", entries, "]", out)
            }
            (Value::Record(record), verb) => {
                let key = |name: &str| (self.has_plus && verb == 'v').then(|| name.into());
                self.each("{", record.fields.iter().map(|(name, it)| (key(name), it)), "}", out)
            }
            (_, verb) => {
                out.push(&format!("%!{verb}("))?;
                Self { verb: 'v', ..*self }.write_with_kind(value, out)?;
                out.push(")")
            }
        }
    }

    pub(super) fn write_with_kind(&self, value: &Value, out: &mut Output) -> Result<(), Reason> {
        if *value != Value::Nil {
            out.push(value.kind())?;
            out.push("=")?;
        }
        self.write(value, out)
    }

    fn each<'a>(
        &self,
        begin: &str,
        entries: impl Iterator<Item = (Option<Value>, &'a Value)>,
        end: &str,
        out: &mut Output,
    ) -> Result<(), Reason> {
        out.push(begin)?;
        for (at, (key, value)) in entries.enumerate() {
            out.push(if at > 0 { " " } else { "" })?;
            if let Some(key) = key {
                self.write(&key, out)?;
                out.push(":")?;
            }
            self.write(value, out)?;
        }
        out.push(end)
    }

    fn pad(&self, text: &str, out: &mut Output) -> Result<(), Reason> {
        let gap = self.width - text.chars().take(self.width).count();
        let (before, after) = if self.is_left_aligned { (0, gap) } else { (gap, 0) };
        out.repeat(if self.has_zeros { "0" } else { " " }, before)?;
        out.push(text)?;
        out.repeat(" ", after)
    }

    fn text(&self, text: &str, out: &mut Output) -> Result<(), Reason> {
        if matches!(self.verb, 'x' | 'X') {
            let prefix = if self.is_alternate { "0x" } else { "" };
            let gap = if self.has_space { format!(" {prefix}") } else { String::new() };
            let bytes = text.bytes().take(self.precision.unwrap_or(usize::MAX));
            let mut digits = String::new();
            for byte in bytes {
                digits.push_str(if digits.is_empty() { prefix } else { &gap });
                let halves = [byte >> 4, byte & 15].map(|half| char::from_digit(half.into(), 16));
                digits.extend(halves.into_iter().flatten());
            }
            return self.pad(&self.in_case(digits), out);
        }
        let end = self.precision.and_then(|precision| text.char_indices().nth(precision));
        let text = end.map_or(text, |(end, _)| &text[..end]);
        let needs_escapes = |it: char| it == '`' || it.is_ascii_control() && it != '\t';
        match (self.verb, self.is_alternate) {
            ('q', true) if !text.contains(needs_escapes) => self.pad(&format!("`{text}`"), out),
            ('q', _) | ('v', true) => self.pad(&escape::quoted(text, '"', self.has_plus), out),
            _ => self.pad(text, out),
        }
    }

    fn character(&self, number: i64, out: &mut Output) -> Result<(), Reason> {
        let character = u32::try_from(number).ok().and_then(char::from_u32);
        let character = character.unwrap_or(char::REPLACEMENT_CHARACTER).to_string();
        match self.verb {
            'c' => self.pad(&character, out),
            'q' => self.pad(&escape::quoted(&character, '\'', self.has_plus), out),
            _ => self.pad(&format!("U+{number:04X}"), out),
        }
    }

    fn integer(&self, number: i64, out: &mut Output) -> Result<(), Reason> {
        let size = number.unsigned_abs();
        let (prefix, digits) = match self.verb {
            'b' => ("0b", format!("{size:b}")),
            'o' => ("0", format!("{size:o}")),
            'O' => ("0o", format!("{size:o}")),
            'x' | 'X' => ("0x", format!("{size:x}")),
            _ => ("", size.to_string()),
        };
        let prefix = if self.is_alternate || self.verb == 'O' { prefix } else { "" };
        let sign = self.sign(number < 0);
        let filled = if self.has_zeros { self.width.saturating_sub(sign.len()) } else { 0 };
        let zeros = self.precision.unwrap_or(filled).saturating_sub(digits.len());
        out.check(zeros)?;
        let text = self.in_case([sign, prefix, &"0".repeat(zeros), &digits].concat());
        Self { has_zeros: false, ..*self }.pad(&text, out)
    }

    fn float(&self, number: f64, out: &mut Output) -> Result<(), Reason> {
        if self.precision.is_some_and(|precision| precision > FLOAT_DIGITS_MAX) {
            return Err(Reason::TooLong(FLOAT_DIGITS_MAX));
        }
        let (size, decimals) = (number.abs(), self.precision.unwrap_or(6));
        let digits = match self.verb {
            'f' | 'F' => format!("{size:.decimals$}"),
            'e' | 'E' => with_long_exponent(&format!("{size:.decimals$e}")),
            _ => self.shortest(size),
        };
        let sign = self.sign(number.is_sign_negative());
        let filled = if self.has_zeros { self.width.saturating_sub(sign.len()) } else { 0 };
        out.check(filled)?;
        let zeros = "0".repeat(filled.saturating_sub(digits.len()));
        self.pad(&self.in_case([sign, &zeros, &digits].concat()), out)
    }

    /// Returns the digits for `%g` and `%v`, which have an exponent only if it is large.
    fn shortest(&self, size: f64) -> String {
        let digits = self.precision.map(|precision| precision.max(1));
        let rounded = digits.and_then(|digits| format!("{size:.*e}", digits - 1).parse().ok());
        let size: f64 = rounded.unwrap_or(size);
        let exponent_min = digits.map_or(6, |digits| i32::try_from(digits).unwrap_or(i32::MAX));
        if size == 0.0 || (1e-4..10_f64.powi(exponent_min)).contains(&size) {
            return size.to_string();
        }
        with_long_exponent(&format!("{size:e}"))
    }

    fn sign(&self, is_negative: bool) -> &'static str {
        match (is_negative, self.has_plus && self.verb != 'v', self.has_space) {
            (true, ..) => "-",
            (_, true, _) => "+",
            (.., true) => " ",
            _ => "",
        }
    }

    fn in_case(&self, mut text: String) -> String {
        if matches!(self.verb, 'X' | 'E' | 'G') {
            text.make_ascii_uppercase();
        }
        text
    }
}

/// Gives the exponent of a number a sign and at least two digits.
fn with_long_exponent(number: &str) -> String {
    let (digits, exponent) = number.split_once('e').unwrap_or((number, "0"));
    match exponent.strip_prefix('-') {
        Some(exponent) => format!("{digits}e-{exponent:0>2}"),
        None => format!("{digits}e+{exponent:0>2}"),
    }
}
