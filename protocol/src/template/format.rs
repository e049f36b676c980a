//! Templates that format the output of a command, as Docker's `--format` does.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Deserializer};

use super::{
    Error, PayloadValues, budget::Budget, error::Reason, evaluate::evaluate, function::Dialect,
    parser::parse, syntax::Template, value::Value,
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

    /// Returns the expansion with `data`, such as a `&serde_json::Value`, as the value of `.`.
    pub fn render<'de>(&self, data: impl Deserializer<'de>) -> Result<String, Error> {
        let data =
            FormatData::deserialize(data).map_err(|_| Error::parsing("", 0, Reason::Data))?;
        let mut budget = Budget::FORMAT;
        evaluate(&self.0, &data.into(), &PayloadValues::default(), &mut budget)
    }
}

#[derive(Deserialize)]
#[serde(untagged)]
enum FormatData {
    Text(String),
    Map(BTreeMap<String, Self>),
    List(Vec<Self>),
    Truth(bool),
    Number(i64),
    LargeNumber(u64),
    Float(f64),
    Nil,
}

impl From<FormatData> for Value {
    fn from(data: FormatData) -> Self {
        match data {
            FormatData::Text(text) => Self::Text(text.into()),
            FormatData::Map(map) => Self::Map(Arc::new(
                map.into_iter().map(|(key, entry)| (key.into(), entry.into())).collect(),
            )),
            FormatData::List(list) => Self::List(list.into_iter().map(Self::from).collect()),
            FormatData::Truth(truth) => Self::Truth(truth),
            FormatData::Number(number) => Self::Number(number),
            // A float would lose digits.
            FormatData::LargeNumber(number) => Self::Text(number.to_string().into()),
            FormatData::Float(number) => Self::Float(number),
            FormatData::Nil => Self::Nil,
        }
    }
}
