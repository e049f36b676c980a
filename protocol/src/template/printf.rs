//! Writes values as Go's package `fmt` does. A directive that does not fit its argument is no
//! error there: it writes a remark such as `%!d(string=3)`.

use super::{
    budget::{Budget, Output},
    directive::Directive,
    error::Reason,
    value::Value,
};

/// Writes a value in its default form.
pub(super) fn show(value: &Value, out: &mut Output) -> Result<(), Reason> {
    Directive::PLAIN.write(value, out)
}

/// Writes values, with a space between two that are not texts.
pub(super) fn print(values: &[Value], out: &mut Output) -> Result<(), Reason> {
    let mut was_text = true;
    for value in values {
        let is_text = matches!(value, Value::Text(_));
        out.push(if was_text || is_text { "" } else { " " })?;
        show(value, out)?;
        was_text = is_text;
    }
    Ok(())
}

pub(super) fn println(values: &[Value], out: &mut Output) -> Result<(), Reason> {
    for (at, value) in values.iter().enumerate() {
        out.push(if at > 0 { " " } else { "" })?;
        show(value, out)?;
    }
    out.push("\n")
}

pub(super) fn printf(
    format: &str,
    values: &[Value],
    budget: &mut Budget,
    out: &mut Output,
) -> Result<(), Reason> {
    let mut reader = Reader { rest: format, values, next: 0, has_index: false };
    while let Some((text, rest)) = reader.rest.split_once('%') {
        out.push(text)?;
        reader.rest = rest;
        budget.spend(1, 0)?;
        match reader.directive(out)? {
            None => out.push("%!(NOVERB)")?,
            Some(Directive { verb: '%', .. }) => out.push("%")?,
            Some(directive) => match reader.argument() {
                Some(value) => {
                    budget.spend(value.steps(), 0)?;
                    directive.write(value, out)?;
                }
                None if reader.has_index => out.push(&format!("%!{}(BADINDEX)", directive.verb))?,
                None => out.push(&format!("%!{}(MISSING)", directive.verb))?,
            },
        }
    }
    out.push(reader.rest)?;
    let extra = values.get(reader.next..).filter(|_| !reader.has_index).unwrap_or_default();
    for (at, value) in extra.iter().enumerate() {
        budget.spend(value.steps(), 0)?;
        out.push(if at == 0 { "%!(EXTRA " } else { ", " })?;
        Directive::PLAIN.write_with_kind(value, out)?;
    }
    out.push(if extra.is_empty() { "" } else { ")" })
}

/// Reads the directives of a format, and the arguments that they use.
struct Reader<'a> {
    rest: &'a str,
    values: &'a [Value],
    /// The position of the next argument.
    next: usize,
    /// Whether a directive has chosen its argument, as `%[2]s` does.
    has_index: bool,
}

impl<'a> Reader<'a> {
    /// Reads what follows a `%`. Returns `None` if the format ends before a verb.
    fn directive(&mut self, out: &mut Output) -> Result<Option<Directive>, Reason> {
        let flags = self.take_while(|character| "+-# 0".contains(character));
        let width = self.count("%!(BADWIDTH)", out)?;
        let mut precision = None;
        if self.take(".") {
            precision = usize::try_from(self.count("%!(BADPREC)", out)?.unwrap_or(0)).ok();
        }
        self.index();
        let Some(verb) = self.rest.chars().next() else { return Ok(None) };
        self.rest = &self.rest[verb.len_utf8()..];
        let is_left_aligned = flags.contains('-') || width.is_some_and(i64::is_negative);
        Ok(Some(Directive {
            verb,
            width: usize::try_from(width.unwrap_or(0).unsigned_abs()).unwrap_or(usize::MAX),
            precision,
            is_left_aligned,
            has_zeros: flags.contains('0') && !is_left_aligned,
            has_plus: flags.contains('+'),
            has_space: flags.contains(' '),
            is_alternate: flags.contains('#'),
        }))
    }

    /// Reads a width or a precision: digits, or `*` for the next argument.
    fn count(&mut self, remark: &str, out: &mut Output) -> Result<Option<i64>, Reason> {
        self.index();
        if !self.take("*") {
            return Ok(self.digits());
        }
        let count = self.argument().and_then(|value| value.number().ok());
        out.push(if count.is_none() { remark } else { "" })?;
        Ok(count)
    }

    fn index(&mut self) {
        if self.take("[") {
            let number = self.digits().filter(|_| self.take("]"));
            let at = number.and_then(|number| usize::try_from(number - 1).ok());
            (self.next, self.has_index) = (at.unwrap_or(usize::MAX), true);
        }
    }

    fn argument(&mut self) -> Option<&'a Value> {
        self.values.get(self.next).inspect(|_| self.next += 1)
    }

    fn digits(&mut self) -> Option<i64> {
        let digits = self.take_while(|character| character.is_ascii_digit());
        (!digits.is_empty()).then(|| digits.parse().unwrap_or(i64::MAX))
    }

    fn take(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).inspect(|rest| self.rest = rest).is_some()
    }

    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let length = self.rest.len() - self.rest.trim_start_matches(belongs).len();
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }
}
