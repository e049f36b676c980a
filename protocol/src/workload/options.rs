//! A setting with options. As a text, it is its main value or a mapping in YAML.

use std::{collections::BTreeMap, time::Duration};

use saphyr_parser::{Event, Parser};

use crate::{duration, wire::ServiceSpec};

/// The options of one setting by their keys, as users wrote them.
pub(super) type Values = BTreeMap<String, String>;

const VALUE_BYTES_MAX: usize = 256;

/// Limits the work of the YAML parser. A mapping with every option of a setting has fewer events.
const YAML_EVENTS_MAX: usize = 64;

const NOT_A_MAPPING: &str =
    "must be a value, or a mapping such as {KEY: \"VALUE\"} that has each key once";

/// One option of a setting.
#[derive(Debug)]
pub struct SettingOption {
    /// The key of the option in a mapping.
    pub key: &'static str,
    /// The flag that sets the option, without dashes in front.
    pub flag: &'static str,
    /// The help text of the flag.
    pub help: &'static str,
    pub(super) is_valid: fn(&str) -> bool,
    /// The error for a value that is not valid.
    pub(super) error: &'static str,
}

/// A setting with options. Errors continue a sentence that begins with the name of the setting.
#[derive(Debug)]
pub struct OptionGroup {
    /// The first option is the main one: it is required, and its flag names the setting.
    pub options: &'static [SettingOption],
    /// The heading above the flags of the setting in the help.
    pub heading: &'static str,
    /// The error for a key that no option has.
    pub(super) unknown_key: &'static str,
    pub(super) values: fn(&ServiceSpec) -> &Values,
    pub(super) values_mut: fn(&mut ServiceSpec) -> &mut Values,
}

impl OptionGroup {
    /// The name of the setting.
    pub const fn name(&self) -> &'static str {
        self.main_option().flag
    }

    const fn main_option(&self) -> &'static SettingOption {
        &self.options[0]
    }

    fn option(&self, key: &str) -> Option<&SettingOption> {
        self.options.iter().find(|option| option.key == key)
    }

    /// Returns the whole setting as a text that can be shown and parsed again: the main value
    /// alone, or a YAML mapping if further options are set. `None` if the setting is not set.
    pub fn text(&self, spec: &ServiceSpec) -> Option<String> {
        let values = (self.values)(spec);
        let main_value = values.get(self.main_option().key)?;
        if values.len() == 1 {
            return Some(main_value.clone());
        }

        let mut entries = Vec::new();
        for option in self.options {
            if let Some(value) = values.get(option.key) {
                entries.push(format!("{}: {value:?}", option.key));
            }
        }
        // For example `{cron: "@daily", timezone: "Asia/Tokyo"}`.
        Some(format!("{{{}}}", entries.join(", ")))
    }

    /// Replaces the whole setting. The text is the value of the main option, or a YAML mapping.
    pub fn set_text(&self, spec: &mut ServiceSpec, text: &str) -> Result<(), &'static str> {
        let is_mapping = text.contains([':', '{']);
        let values = if is_mapping {
            parse_mapping(text).ok_or(NOT_A_MAPPING)?
        } else {
            Values::from([(self.main_option().key.to_owned(), text.trim().to_owned())])
        };

        self.set_values(spec, values)
    }

    /// Replaces the whole setting by the options with these keys and values.
    pub fn set_pairs(
        &self,
        spec: &mut ServiceSpec,
        pairs: Vec<(String, String)>,
    ) -> Result<(), &'static str> {
        self.set_values(spec, Values::from_iter(pairs))
    }

    /// Checks `values` and replaces the whole setting by them, leaving out the options whose value is
    /// `none` or `default`. After an error, the spec is unchanged.
    fn set_values(&self, spec: &mut ServiceSpec, mut values: Values) -> Result<(), &'static str> {
        // An unknown key stays whatever its value is, so that the check reports it.
        values.retain(|key, text| !is_removal(text) || self.option(key).is_none());
        self.check_values(&values)?;

        *(self.values_mut)(spec) = values;
        Ok(())
    }

    /// Changes one option. Removing the main option removes the whole setting.
    pub fn set_option(
        &self,
        spec: &mut ServiceSpec,
        option: &SettingOption,
        text: &str,
    ) -> Result<(), &'static str> {
        let values = (self.values_mut)(spec);
        let is_main = option.flag == self.name();

        if !is_removal(text) {
            let value = text.trim();
            option.check(value)?;
            values.insert(option.key.to_owned(), value.to_owned());
        } else if is_main {
            values.clear();
        } else {
            values.remove(option.key);
        }
        Ok(())
    }

    /// Checks that the options in a spec are known and valid, and include the main one.
    pub fn check(&self, spec: &ServiceSpec) -> Result<(), &'static str> {
        self.check_values((self.values)(spec))
    }

    /// Checks that all options are known and valid, and include the main option. No options at all are
    /// valid too: the setting is then not set.
    fn check_values(&self, values: &Values) -> Result<(), &'static str> {
        for (key, text) in values {
            let option = self.option(key).ok_or(self.unknown_key)?;
            option.check(text)?;
        }

        let main = self.main_option();
        let lacks_main = !values.is_empty() && !values.contains_key(main.key);
        if lacks_main { Err(main.error) } else { Ok(()) }
    }
}

impl SettingOption {
    /// Checks a value. Values are stored and shown as written, so they must be short and printable.
    fn check(&self, text: &str) -> Result<(), &'static str> {
        let is_printable = |byte: u8| byte == b' ' || byte.is_ascii_graphic();
        let is_plain = text.len() <= VALUE_BYTES_MAX && text.bytes().all(is_printable);

        if is_plain && (self.is_valid)(text) { Ok(()) } else { Err(self.error) }
    }
}

/// Whether a value asks to remove its option.
fn is_removal(text: &str) -> bool {
    ["none", "default"].contains(&text)
}

/// Parses one flat YAML mapping; `None` if it is empty or nested, or repeats a key.
fn parse_mapping(text: &str) -> Option<Values> {
    let mut events = Vec::new();
    for parsed in Parser::new_from_str(text).take(YAML_EVENTS_MAX) {
        let (event, _position) = parsed.ok()?;
        events.push(event);
    }

    let [_stream_start, _document_start, document @ .., _document_end, Event::StreamEnd] =
        &events[..]
    else {
        return None;
    };
    let [Event::MappingStart(..), entries @ .., Event::MappingEnd] = document else { return None };

    let mut values = Values::new();
    for entry in entries.chunks(2) {
        let [Event::Scalar(key, ..), Event::Scalar(value, ..)] = entry else { return None };
        let is_repeated = values.insert(key.to_string(), value.to_string()).is_some();
        if is_repeated {
            return None;
        }
    }
    if values.is_empty() { None } else { Some(values) }
}

/// Decodes one stored option; `None` if it is not set or not valid.
pub(super) fn read<T>(values: &Values, key: &str, parse: fn(&str) -> Option<T>) -> Option<T> {
    parse(values.get(key)?)
}

/// Parses a duration such as `90s` or `5m`. It must be a whole number of seconds, and at least one.
pub(super) fn parse_period(text: &str) -> Option<Duration> {
    let nanos = u64::try_from(duration::nanoseconds(text)?).ok()?;
    let period = Duration::from_nanos(nanos);

    let is_valid = period.subsec_nanos() == 0 && !period.is_zero();
    is_valid.then_some(period)
}
