//! The list of the fields of an object, which either reads or writes them.

use std::fmt;

use prost_types::Duration;
use serde_json::{Map, Value};

/// A value of a request has the wrong type or content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InvalidJson {
    /// The keys that lead to a value of the wrong type, innermost first; none for other errors.
    keys: Option<Vec<&'static str>>,
    text: String,
}

impl InvalidJson {
    pub(super) fn expected(what: &str) -> Self {
        Self { keys: Some(Vec::new()), text: format!("expected {what}") }
    }

    fn within(mut self, key: &'static str) -> Self {
        self.keys.iter_mut().for_each(|keys| keys.push(key));
        self
    }
}

impl fmt::Display for InvalidJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(keys) = &self.keys else { return f.write_str(&self.text) };
        let path = Vec::from_iter(keys.iter().rev().copied()).join(".");
        write!(f, "invalid JSON: {path}{}{}", if path.is_empty() { "" } else { ": " }, self.text)
    }
}

/// Something with a form in Docker's JSON.
pub(crate) trait Json: Default {
    /// Takes the parts that the JSON has, and keeps the others.
    fn read(&mut self, value: &Value) -> Result<(), InvalidJson>;

    /// Appends the JSON. The value is not usable afterwards.
    fn write(&mut self, out: &mut Vec<u8>);

    /// Whether Go's `omitempty` leaves it out.
    fn is_empty(&self) -> bool {
        false
    }
}

/// Something whose JSON is an object.
pub(crate) trait JsonObject: Default {
    /// Names each field once.
    fn fields(&mut self, f: &mut Fields<'_>);
}

impl<T: JsonObject> Json for T {
    fn read(&mut self, value: &Value) -> Result<(), InvalidJson> {
        read_object(value, |f| self.fields(f))
    }

    fn write(&mut self, out: &mut Vec<u8>) {
        write_object(out, |f| self.fields(f));
    }
}

fn read_object(value: &Value, list: impl FnOnce(&mut Fields<'_>)) -> Result<(), InvalidJson> {
    let object = value.as_object().ok_or_else(|| InvalidJson::expected("an object"))?;
    let mut error = None;
    list(&mut Fields::Read { object, error: &mut error });
    error.map_or(Ok(()), Err)
}

fn write_object(out: &mut Vec<u8>, list: impl FnOnce(&mut Fields<'_>)) {
    out.push(b'{');
    list(&mut Fields::Write(out));
    out.push(b'}');
}

/// The names of the values of an enum, by their numbers.
pub(crate) struct EnumNames {
    /// What Docker's error calls it.
    pub(super) kind: &'static str,
    pub(super) names: &'static [&'static str],
}

/// The fields of one object.
pub(crate) enum Fields<'a> {
    /// Sets the fields that the JSON has, and keeps the first error.
    Read { object: &'a Map<String, Value>, error: &'a mut Option<InvalidJson> },
    /// Appends the fields.
    Write(&'a mut Vec<u8>),
}

impl Fields<'_> {
    pub(super) fn is_read(&self) -> bool {
        matches!(self, Self::Read { .. })
    }

    /// Refuses the request.
    pub(super) fn fail(&mut self, text: impl Into<String>) {
        if let Self::Read { error, .. } = self {
            error.get_or_insert(InvalidJson { keys: None, text: text.into() });
        }
    }

    /// Whether the request has a key whose value is not `null`.
    pub(super) fn has(&self, key: &str) -> bool {
        matches!(self, Self::Read { object, .. } if find(object, key).is_some())
    }

    /// A field that is left out if it is empty.
    pub(crate) fn field(&mut self, key: &'static str, value: &mut impl Json) {
        if self.is_read() || !value.is_empty() {
            self.always(key, value);
        }
    }

    /// A field that is also written if it is empty.
    pub(crate) fn always(&mut self, key: &'static str, value: &mut impl Json) {
        match self {
            Self::Read { object, error } => {
                if let Some(Err(invalid)) = find(object, key).map(|found| value.read(found)) {
                    error.get_or_insert(invalid.within(key));
                }
            }
            Self::Write(out) => value.write(begin(out, key)),
        }
    }

    /// A field that only responses have.
    pub(super) fn shown(&mut self, key: &'static str, text: &'static str) {
        if let Self::Write(out) = self {
            let out = begin(out, key);
            out.push(b'"');
            out.extend_from_slice(text.as_bytes());
            out.push(b'"');
        }
    }

    /// A field whose empty value in a request keeps the present one.
    pub(super) fn nonzero<T: Json>(&mut self, key: &'static str, value: &mut T) {
        if !self.is_read() {
            return self.field(key, value);
        }
        let mut found = T::default();
        self.always(key, &mut found);
        if !found.is_empty() {
            *value = found;
        }
    }

    /// A duration for which Docker does not distinguish zero from unset.
    pub(super) fn duration(&mut self, key: &'static str, value: &mut Option<Duration>) {
        let mut duration = value.unwrap_or_default();
        self.nonzero(key, &mut duration);
        *value = Some(duration).filter(|duration| !duration.is_empty());
    }

    /// An enum. A request without it, or with an empty name, keeps the present value.
    pub(crate) fn named(&mut self, key: &'static str, value: &mut i32, names: &EnumNames) {
        if !self.is_read() {
            let name = usize::try_from(*value).ok().and_then(|number| names.names.get(number));
            return self.shown(key, name.unwrap_or(&"unknown"));
        }
        let mut name = String::new();
        self.always(key, &mut name);
        match (0..).zip(names.names).find(|(_, known)| known.eq_ignore_ascii_case(&name)) {
            Some((number, _)) => *value = number,
            None if name.is_empty() => {}
            None => self.fail(format!("invalid {}: {name:?}", names.kind)),
        }
    }

    /// An object that is no message of its own.
    pub(super) fn nested(&mut self, key: &'static str, list: impl FnOnce(&mut Fields<'_>)) {
        match self {
            Self::Read { object, error } => {
                if let Some(Err(invalid)) = find(object, key).map(|found| read_object(found, list))
                {
                    error.get_or_insert(invalid.within(key));
                }
            }
            Self::Write(out) => write_object(begin(out, key), list),
        }
    }

    /// A message that may be unset, with other fields than its own list has.
    pub(super) fn optional<T: Default>(
        &mut self,
        key: &'static str,
        value: &mut Option<T>,
        list: impl FnOnce(&mut T, &mut Fields<'_>),
    ) {
        if self.is_read() || value.is_some() {
            self.nested(key, |f| list(value.get_or_insert_default(), f));
        }
    }

    /// A message whose fields Go embeds in this object.
    pub(super) fn embed(&mut self, value: &mut Option<impl JsonObject>) {
        value.get_or_insert_default().fields(self);
    }
}

fn find<'v>(object: &'v Map<String, Value>, key: &str) -> Option<&'v Value> {
    let folded = || Some(object.iter().find(|(other, _)| other.eq_ignore_ascii_case(key))?.1);
    object.get(key).or_else(folded).filter(|value| !value.is_null())
}

/// Appends a key, which needs no escapes.
fn begin<'o>(out: &'o mut Vec<u8>, key: &str) -> &'o mut Vec<u8> {
    if out.last() != Some(&b'{') {
        out.push(b',');
    }
    out.push(b'"');
    out.extend_from_slice(key.as_bytes());
    out.extend_from_slice(b"\":");
    out
}

/// Takes one variant out of a `oneof`, as an `Option` of its content.
macro_rules! take_variant {
    ($oneof:expr, $variant:path) => {
        match $oneof.take() {
            Some($variant(content)) => Some(content),
            other => {
                $oneof = other;
                None
            }
        }
    };
}

pub(super) use take_variant;
