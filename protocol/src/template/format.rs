//! Templates that format the output of a command, as Docker's `--format` does.

use std::sync::Arc;

use serde_json::Value as Json;

use super::{
    Error, PayloadValues, budget::Budget, evaluate::evaluate, function::Dialect, parser::parse,
    syntax::Template, value::Value,
};

/// A template over JSON values. Beside the functions of Go it has `json`, `join LIST SEPARATOR`,
/// `split`, `upper`, `lower`, `title`, `pad` and `truncate`.
///
/// A key that an object lacks is empty for conditions, `range` and `index`. Printing it is an error.
#[derive(Debug)]
pub struct Format<'a>(Template<'a>);

impl<'a> Format<'a> {
    /// Checks the syntax of a template.
    pub fn parse(text: &'a str) -> Result<Self, Error> {
        let mut budget = Budget::FORMAT;
        parse(text, Dialect::Command, &mut budget).map(Self)
    }

    /// Returns the expansion with `data` as the value of `.`.
    pub fn render(&self, data: &Json) -> Result<String, Error> {
        let mut budget = Budget::FORMAT;
        evaluate(&self.0, &value(data), &PayloadValues::default(), &mut budget)
    }
}

fn value(data: &Json) -> Value {
    match data {
        Json::Null => Value::Nil,
        Json::Bool(truth) => Value::Truth(*truth),
        Json::Number(number) => match (number.as_i64(), number.as_f64()) {
            (Some(whole), _) => Value::Number(whole),
            (None, Some(float)) if number.is_f64() => Value::Float(float),
            // A float would lose digits.
            (None, _) => number.to_string().as_str().into(),
        },
        Json::String(text) => text.as_str().into(),
        Json::Array(list) => Value::List(list.iter().map(value).collect()),
        Json::Object(map) => Value::Map(Arc::new(
            map.iter().map(|(key, entry)| (key.as_str().into(), value(entry))).collect(),
        )),
    }
}
