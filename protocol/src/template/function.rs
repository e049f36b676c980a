//! The functions that templates can call.

use std::cmp::Ordering;

use super::{
    PayloadValues,
    budget::{Budget, Output},
    command_functions::COMMAND,
    error::Reason,
    escape, payload, printf,
    value::Value,
};

/// Where a template stands. That decides which functions it has beside those of Go.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Dialect {
    /// A field of a container spec.
    Spec,
    /// The content of a secret or config.
    Payload,
    /// The output format of a command.
    Command,
}

impl Dialect {
    pub(super) fn function(self, name: &str) -> Option<&'static Function> {
        let tables: &[&[Function]] = match self {
            Self::Spec => &[GO, TASK],
            Self::Payload => &[GO, TASK, PAYLOAD],
            Self::Command => &[GO, COMMAND],
        };
        tables.iter().copied().flatten().find(|function| function.name == name)
    }
}

#[derive(Debug)]
pub(super) struct Function {
    pub(super) name: &'static str,
    pub(super) body: Body,
}

#[derive(Debug)]
pub(super) enum Body {
    /// Returns the first argument with this truth, or else the last one. The arguments after it
    /// are not evaluated.
    FirstThatIs(bool),
    /// Returns a value.
    Value(fn(&mut Call<'_>) -> Result<Value, Reason>),
    /// Writes the text that is the result.
    Text(fn(&Call<'_>, &mut Output) -> Result<(), Reason>),
}

/// What a function gets.
pub(super) struct Call<'a> {
    pub(super) name: &'static str,
    pub(super) arguments: &'a [Value],
    pub(super) payloads: &'a PayloadValues,
    pub(super) budget: &'a mut Budget,
}

const GO: &[Function] = &[
    Function { name: "and", body: Body::FirstThatIs(false) },
    Function { name: "or", body: Body::FirstThatIs(true) },
    Function::value("not", |call| Ok(Value::Truth(!call.only()?.is_true()))),
    Function::value("eq", equals_any),
    Function::value("ne", |call| {
        let [left, right] = call.exactly("2")?;
        Ok(Value::Truth(!equals(call, left, right)?))
    }),
    Function::value("lt", |call| compare(call, Ordering::is_lt)),
    Function::value("le", |call| compare(call, Ordering::is_le)),
    Function::value("gt", |call| compare(call, Ordering::is_gt)),
    Function::value("ge", |call| compare(call, Ordering::is_ge)),
    Function::value("len", |call| length(call.only()?).map(Value::from)),
    Function::value("index", index),
    Function::value("slice", slice),
    Function::text("print", |call, out| printf::print(call.arguments, out)),
    Function::text("println", |call, out| printf::println(call.arguments, out)),
    Function::value("printf", |call| {
        let (format, arguments) = call.first_and_rest()?;
        let mut out = call.budget.output();
        printf::printf(format.text()?, arguments, call.budget, &mut out)?;
        Ok(out.into_text().as_str().into())
    }),
    Function::text("urlquery", |call, out| escaped(call, escape::query, out)),
    Function::text("html", |call, out| escaped(call, escape::html, out)),
    Function::text("js", |call, out| escaped(call, escape::javascript, out)),
];

/// SwarmKit's `join` takes the separator and then the texts.
const TASK: &[Function] = &[Function::text("join", |call, out| {
    let (separator, parts) = call.first_and_rest()?;
    let separator = separator.text()?;
    for (at, part) in parts.iter().enumerate() {
        out.push(if at > 0 { separator } else { "" })?;
        out.push(part.text()?)?;
    }
    Ok(())
})];

const PAYLOAD: &[Function] = &[
    Function::value("secret", |call| {
        payload::file(call.name, &call.payloads.secrets, call.only()?.text()?)
    }),
    Function::value("config", |call| {
        payload::file(call.name, &call.payloads.configs, call.only()?.text()?)
    }),
    Function::value("env", |call| {
        Ok(call.payloads.environment.get(call.only()?.text()?).map_or("", String::as_str).into())
    }),
];

impl Function {
    pub(super) const fn value(
        name: &'static str,
        body: fn(&mut Call<'_>) -> Result<Value, Reason>,
    ) -> Self {
        Self { name, body: Body::Value(body) }
    }

    pub(super) const fn text(
        name: &'static str,
        body: fn(&Call<'_>, &mut Output) -> Result<(), Reason>,
    ) -> Self {
        Self { name, body: Body::Text(body) }
    }

    pub(super) fn apply(&self, mut call: Call<'_>) -> Result<Value, Reason> {
        match self.body {
            Body::FirstThatIs(_) => {
                call.arguments.last().cloned().ok_or_else(|| call.wrong_count("at least 1"))
            }
            Body::Value(body) => body(&mut call),
            Body::Text(body) => {
                for argument in call.arguments {
                    call.budget.spend(argument.steps(), 0)?;
                }
                let mut out = call.budget.output();
                body(&call, &mut out)?;
                Ok(out.into_text().as_str().into())
            }
        }
    }
}

impl<'a> Call<'a> {
    fn wrong_count(&self, want: &'static str) -> Reason {
        Reason::ArgumentCount { function: self.name, want, got: self.arguments.len() }
    }

    /// `want` is `N` as text.
    pub(super) fn exactly<const N: usize>(
        &self,
        want: &'static str,
    ) -> Result<&'a [Value; N], Reason> {
        self.arguments.try_into().map_err(|_| self.wrong_count(want))
    }

    pub(super) fn only(&self) -> Result<&'a Value, Reason> {
        self.exactly("1").map(|[only]| only)
    }

    fn first_and_rest(&self) -> Result<(&'a Value, &'a [Value]), Reason> {
        self.arguments.split_first().ok_or_else(|| self.wrong_count("at least 1"))
    }

    /// Converts an argument to a position from `start` up to, but not including, `end`.
    pub(super) fn position(
        &self,
        value: &Value,
        start: usize,
        end: usize,
    ) -> Result<usize, Reason> {
        let index = value.number()?;
        let position = usize::try_from(index).ok().filter(|at| (start..end).contains(at));
        position.ok_or(Reason::OutOfRange { function: self.name, index })
    }
}

fn equals_any(call: &mut Call<'_>) -> Result<Value, Reason> {
    let [first, others @ ..] = call.arguments else { return Err(call.wrong_count("at least 2")) };
    if others.is_empty() {
        return Err(call.wrong_count("at least 2"));
    }
    for other in others {
        if equals(call, first, other)? {
            return Ok(Value::Truth(true));
        }
    }
    Ok(Value::Truth(false))
}

fn equals(call: &Call<'_>, left: &Value, right: &Value) -> Result<bool, Reason> {
    let is_nil = |value: &Value| matches!(value, Value::Nil | Value::Missing(_));
    match (left, right) {
        (Value::Truth(left), Value::Truth(right)) => Ok(left == right),
        _ if is_nil(left) || is_nil(right) => Ok(is_nil(left) && is_nil(right)),
        _ => order(call, left, right).map(Ordering::is_eq),
    }
}

fn compare(call: &Call<'_>, holds: fn(Ordering) -> bool) -> Result<Value, Reason> {
    let [left, right] = call.exactly("2")?;
    order(call, left, right).map(holds).map(Value::Truth)
}

fn order(call: &Call<'_>, left: &Value, right: &Value) -> Result<Ordering, Reason> {
    left.check_present().and(right.check_present())?;
    let order = match (left, right) {
        (Value::Text(left), Value::Text(right)) => Some(left.cmp(right)),
        (Value::Number(left), Value::Number(right)) => Some(left.cmp(right)),
        (Value::Float(left), Value::Float(right)) => left.partial_cmp(right),
        _ => None,
    };
    order.ok_or(Reason::Incomparable(call.name))
}

fn length(value: &Value) -> Result<usize, Reason> {
    match value {
        Value::Text(text) => Ok(text.len()),
        Value::List(list) => Ok(list.len()),
        Value::Map(map) => Ok(map.len()),
        Value::Nil => Ok(0),
        Value::Number(_)
        | Value::Float(_)
        | Value::Truth(_)
        | Value::Record(_)
        | Value::Missing(_) => Err(value.mismatch("string")),
    }
}

/// Returns the element for each key in turn. A missing entry is empty, unlike a missing field.
fn index(call: &mut Call<'_>) -> Result<Value, Reason> {
    let (first, keys) = call.first_and_rest()?;
    keys.iter().try_fold(first.clone(), |value, key| match (&value, key) {
        (Value::Map(map), _) => Ok(map.get(key.text()?).cloned().unwrap_or_else(|| "".into())),
        (Value::List(list), _) => Ok(list[call.position(key, 0, list.len())?].clone()),
        (Value::Text(text), Value::Number(_)) => {
            Ok(Value::Number(text.as_bytes()[call.position(key, 0, text.len())?].into()))
        }
        (Value::Nil | Value::Missing(_), Value::Text(_)) => Ok("".into()),
        _ => Err(value.mismatch("map[string]string")),
    })
}

/// Returns a part of a list, or of a text by the positions of bytes.
fn slice(call: &mut Call<'_>) -> Result<Value, Reason> {
    let (value, bounds) = call.first_and_rest()?;
    if bounds.len() > 2 {
        return Err(call.wrong_count("at most 3"));
    }
    let length = length(value)?;
    let start = bounds.first().map_or(Ok(0), |start| call.position(start, 0, length + 1))?;
    let end = bounds.get(1).map_or(Ok(length), |end| call.position(end, start, length + 1))?;
    if let Value::List(list) = value {
        call.budget.spend(end - start, 0)?;
        return Ok(Value::List(list[start..end].into()));
    }
    value.text()?.get(start..end).map(Value::from).ok_or(Reason::InsideCharacter)
}

fn escaped(call: &Call<'_>, escape: fn(&str) -> String, out: &mut Output) -> Result<(), Reason> {
    let mut plain = call.budget.output();
    printf::print(call.arguments, &mut plain)?;
    out.push(&escape(&plain.into_text()))
}
