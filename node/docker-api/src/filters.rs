//! The parameter `filters`, and the times in queries.

use std::collections::BTreeMap;

use prost_types::Timestamp;
use serde_json::Value;

use crate::error::{Error, Result};

type Labels = BTreeMap<String, String>;

/// The wanted values by key. One value of each key must match, and all labels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Filters(BTreeMap<String, Vec<String>>);

impl Filters {
    /// Parses both forms: `{"name":["a"]}` and `{"name":{"a":true}}`.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let values = |value: Value| match value {
            Value::Array(items) => items.iter().map(|it| Some(it.as_str()?.to_owned())).collect(),
            Value::Object(set) => Some(set.into_iter().map(|(value, _)| value).collect()),
            Value::Null => Some(Vec::new()),
            Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
        };
        let keys = serde_json::from_str(if text.is_empty() { "null" } else { text }).ok();
        let filters = keys.and_then(|keys: Option<BTreeMap<String, Value>>| {
            keys.into_iter().flatten().map(|(key, value)| Some((key, values(value)?))).collect()
        });
        let invalid =
            || Error::invalid("invalid filter: expected JSON such as {\"name\":[\"web\"]}");
        filters.map(Self).ok_or_else(invalid)
    }

    /// Refuses all other keys.
    pub(crate) fn only(self, keys: &[&str]) -> Result<Self> {
        match self.0.keys().find(|key| !keys.contains(&key.as_str())) {
            Some(key) => Err(Error::invalid(format!("invalid filter '{key}'"))),
            None => Ok(self),
        }
    }

    pub(crate) fn get(&self, key: &str) -> Vec<String> {
        self.0.get(key).cloned().unwrap_or_default()
    }

    /// Adds values to a key, and returns all filters as the JSON of the parameter `filters`.
    pub(crate) fn extended(
        mut self,
        key: &str,
        values: impl IntoIterator<Item = String>,
    ) -> String {
        self.0.entry(key.to_owned()).or_default().extend(values);
        Value::from_iter(self.0).to_string()
    }

    /// Whether a key has no values, or one that `fits`.
    pub(crate) fn accepts(&self, key: &str, fits: impl Fn(&str) -> bool) -> bool {
        let values = self.0.get(key).map_or(&[][..], Vec::as_slice);
        values.is_empty() || values.iter().any(|value| fits(value))
    }

    /// Converts the values of a key that names a variant of an enum.
    pub(crate) fn named<T: Into<i32>>(
        &self,
        key: &str,
        variant: fn(&str) -> Option<T>,
    ) -> Result<Vec<i32>> {
        let number = |name: &String| {
            let invalid = || Error::invalid(format!("invalid {key} filter: '{name}'"));
            variant(&name.to_uppercase()).map(Into::into).ok_or_else(invalid)
        };
        self.get(key).iter().map(number).collect()
    }

    /// Returns the labels of a key as managers take them: an empty value matches any.
    pub(crate) fn labels(&self, key: &str) -> Labels {
        let split = |label: &String| {
            let (name, value) = label.split_once('=').unwrap_or((label, ""));
            (name.to_owned(), value.to_owned())
        };
        self.get(key).iter().map(split).collect()
    }

    /// Whether an object has all labels of a key.
    pub(crate) fn has_labels(&self, key: &str, labels: &Labels) -> bool {
        self.0.get(key).into_iter().flatten().all(|label| match label.split_once('=') {
            Some((name, value)) => labels.get(name).is_some_and(|found| found == value),
            None => labels.contains_key(label),
        })
    }

    /// Whether the value of a key, which is true or false, is as `is_so`.
    pub(crate) fn accepts_flag(&self, key: &str, is_so: bool) -> bool {
        self.accepts(key, |value| ["1", "true"].contains(&value) == is_so)
    }

    /// Whether a text contains a value of a key. `^` and `$` tie it to the start and the end.
    pub(crate) fn accepts_part(&self, key: &str, text: &str) -> bool {
        let text = format!("^{text}$");
        self.accepts(key, |part| text.contains(part))
    }

    /// Returns the parameter without a key.
    pub(crate) fn text_without(mut self, key: &str) -> String {
        self.0.remove(key);
        serde_json::to_string(&self.0).expect("lists of strings")
    }
}

/// Parses seconds since 1970, with an optional fraction.
pub(crate) fn timestamp(text: &str) -> Result<Timestamp> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_fraction = fraction.bytes().all(|digit| digit.is_ascii_digit());
    let nanos = is_fraction.then(|| format!("{fraction:0<9.9}").parse().ok()).flatten();
    let time = seconds.parse().ok().zip(nanos).map(|(seconds, nanos)| Timestamp { seconds, nanos });
    time.ok_or_else(|| {
        Error::invalid(format!("invalid time {text:?}: expected seconds since 1970"))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn both_forms_of_filters_mean_the_same() {
        let listed = Filters::parse(r#"{"name":["a","b"],"label":["k=v","l"]}"#).unwrap();
        let set = r#"{"name":{"a":true,"b":false},"label":{"k=v":true,"l":true}}"#;
        assert_eq!(Filters::parse(set).unwrap(), listed);
        assert!(listed.accepts_part("name", "cab") && !listed.accepts_part("name", "c"));
        let labels = [("k".into(), "v".into()), ("l".into(), "any".into())].into();
        assert!(listed.has_labels("label", &labels) && !listed.has_labels("label", &Labels::new()));
        assert_eq!(listed.only(&["name"]).unwrap_err().message, "invalid filter 'label'");
        for wrong in ["{", "[]", r#"{"name":"a"}"#, r#"{"name":[1]}"#] {
            Filters::parse(wrong).expect_err(wrong);
        }
    }

    #[test]
    fn time_has_seconds_and_a_fraction() {
        let parsed = |text| timestamp(text).ok().map(|time| (time.seconds, time.nanos));
        assert_eq!(parsed("12"), Some((12, 0)));
        assert_eq!(parsed("12.5"), Some((12, 500_000_000)));
        assert_eq!(parsed("12.0000000019"), Some((12, 1)));
        assert_eq!(["", "1h", "1.-5", "1.ä"].map(parsed), [None; 4]);
    }

    proptest! {
        #[test]
        fn no_filter_or_time_panics(text in "[0-9.{}\":,a\\[\\]é]{0,16}") {
            prop_assert!(timestamp(&text).map_or(true, |time| (0..1_000_000_000).contains(&time.nanos)));
            prop_assert!(Filters::parse(&text).map_or_else(|it| it.status == 400, |_| true));
        }
    }
}
