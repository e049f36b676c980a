//! Numbers, texts, times and collections, and the small messages that many objects contain.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use prost_types::{Duration, Timestamp};
use protocol::wire::{self, generic_resource::Resource};
use serde::Serialize;
use serde_json::Value;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::fields::{Fields, InvalidJson, Json, JsonObject, take_variant};

const NANOS_PER_SECOND: i64 = 1_000_000_000;

fn append(out: &mut Vec<u8>, value: &(impl Serialize + ?Sized)) {
    serde_json::to_writer(out, value).expect("a vector takes any value");
}

macro_rules! scalars {
    ($($type:ty: $what:literal, $read:expr;)*) => {$(
        impl Json for $type {
            fn read(&mut self, value: &Value) -> Result<(), InvalidJson> {
                let read: fn(&Value) -> Option<Self> = $read;
                *self = read(value).ok_or_else(|| InvalidJson::expected($what))?;
                Ok(())
            }

            fn write(&mut self, out: &mut Vec<u8>) {
                append(out, self);
            }

            fn is_empty(&self) -> bool {
                *self == Self::default()
            }
        }
    )*};
}

scalars! {
    bool: "true or false", Value::as_bool;
    i32: "an integer of 32 bits", |value| value.as_i64()?.try_into().ok();
    i64: "an integer", Value::as_i64;
    u32: "an integer from 0 to 4294967295", |value| value.as_u64()?.try_into().ok();
    u64: "an integer that is not negative", Value::as_u64;
    f32: "a number", |value| Some(value.as_f64()? as f32).filter(|number| number.is_finite());
    String: "a string", |value| value.as_str().map(str::to_owned);
}

impl Json for Bytes {
    fn read(&mut self, value: &Value) -> Result<(), InvalidJson> {
        // Go skips line breaks, which the program `base64` writes.
        let text = value.as_str().map(|text| text.replace(['\r', '\n'], ""));
        let bytes = text.and_then(|text| STANDARD.decode(text).ok());
        *self = bytes.ok_or_else(|| InvalidJson::expected("a string in base64"))?.into();
        Ok(())
    }

    fn write(&mut self, out: &mut Vec<u8>) {
        append(out, &STANDARD.encode(self));
    }

    fn is_empty(&self) -> bool {
        Self::is_empty(self)
    }
}

impl Json for Duration {
    fn read(&mut self, value: &Value) -> Result<(), InvalidJson> {
        let nanos = value.as_i64().ok_or_else(|| InvalidJson::expected("nanoseconds"))?;
        *self =
            Self { seconds: nanos / NANOS_PER_SECOND, nanos: (nanos % NANOS_PER_SECOND) as i32 };
        Ok(())
    }

    fn write(&mut self, out: &mut Vec<u8>) {
        append(
            out,
            &self.seconds.saturating_mul(NANOS_PER_SECOND).saturating_add(self.nanos.into()),
        );
    }

    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Json for Timestamp {
    fn read(&mut self, value: &Value) -> Result<(), InvalidJson> {
        let time = value.as_str().and_then(|text| OffsetDateTime::parse(text, &Rfc3339).ok());
        let time = time.ok_or_else(|| InvalidJson::expected("a time in RFC 3339"))?;
        *self = Self { seconds: time.unix_timestamp(), nanos: time.nanosecond().cast_signed() };
        Ok(())
    }

    fn write(&mut self, out: &mut Vec<u8>) {
        let time = OffsetDateTime::from_unix_timestamp(self.seconds).ok();
        let time = time.and_then(|time| time.replace_nanosecond(self.nanos.cast_unsigned()).ok());
        let time = time.filter(|time| time.year() >= 0).unwrap_or(OffsetDateTime::UNIX_EPOCH);
        out.push(b'"');
        time.format_into(out, &Rfc3339).expect("the year has four digits");
        out.push(b'"');
    }
}

impl<T: Json> Json for Option<T> {
    fn read(&mut self, value: &Value) -> Result<(), InvalidJson> {
        self.get_or_insert_default().read(value)
    }

    fn write(&mut self, out: &mut Vec<u8>) {
        match self {
            Some(value) => value.write(out),
            None => out.extend_from_slice(b"null"),
        }
    }

    fn is_empty(&self) -> bool {
        self.is_none()
    }
}

/// Reads an item of a collection, in which `null` is the empty value.
fn item<T: Json>(value: &Value) -> Result<T, InvalidJson> {
    if value.is_null() { Ok(T::default()) } else { super::read(value) }
}

impl<T: Json> Json for Vec<T> {
    fn read(&mut self, value: &Value) -> Result<(), InvalidJson> {
        let items = value.as_array().ok_or_else(|| InvalidJson::expected("an array"))?;
        if items.iter().any(Value::is_null) {
            return Err(InvalidJson::expected("an array without null"));
        }
        *self = items.iter().map(item).collect::<Result<_, _>>()?;
        Ok(())
    }

    fn write(&mut self, out: &mut Vec<u8>) {
        out.push(b'[');
        for (position, item) in self.iter_mut().enumerate() {
            if position > 0 {
                out.push(b',');
            }
            item.write(out);
        }
        out.push(b']');
    }

    fn is_empty(&self) -> bool {
        Self::is_empty(self)
    }
}

impl Json for BTreeMap<String, String> {
    fn read(&mut self, value: &Value) -> Result<(), InvalidJson> {
        let pairs = value.as_object().ok_or_else(|| InvalidJson::expected("an object"))?;
        let pairs = pairs.iter().map(|(key, value)| Ok((key.clone(), item(value)?)));
        *self = pairs.collect::<Result<_, _>>()?;
        Ok(())
    }

    fn write(&mut self, out: &mut Vec<u8>) {
        append(out, self);
    }

    fn is_empty(&self) -> bool {
        Self::is_empty(self)
    }
}

impl Fields<'_> {
    /// Bytes that Docker has as a string, such as PEM.
    pub(super) fn text(&mut self, key: &'static str, bytes: &mut Bytes) {
        let mut text = String::from_utf8_lossy(bytes).into_owned();
        self.field(key, &mut text);
        *bytes = text.into();
    }
}

impl JsonObject for wire::Version {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("Index", &mut self.index);
    }
}

impl JsonObject for wire::Meta {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.always("Version", self.version.get_or_insert_default());
        f.field("CreatedAt", &mut self.created_at);
        f.field("UpdatedAt", &mut self.updated_at);
    }
}

impl JsonObject for wire::Annotations {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.nonzero("Name", &mut self.name);
        f.always("Labels", &mut self.labels);
    }
}

impl JsonObject for wire::Driver {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("Name", &mut self.name);
        f.field("Options", &mut self.options);
    }
}

impl JsonObject for wire::Platform {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("Architecture", &mut self.architecture);
        f.field("OS", &mut self.os);
    }
}

impl JsonObject for wire::Resources {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("NanoCPUs", &mut self.nano_cpus);
        f.field("MemoryBytes", &mut self.memory_bytes);
        f.field("GenericResources", &mut self.generic);
    }
}

impl JsonObject for wire::GenericResource {
    fn fields(&mut self, f: &mut Fields<'_>) {
        let mut named = take_variant!(self.resource, Resource::NamedResourceSpec);
        let mut discrete = take_variant!(self.resource, Resource::DiscreteResourceSpec);
        f.optional("NamedResourceSpec", &mut named, |named, f| {
            f.field("Kind", &mut named.kind);
            f.field("Value", &mut named.value);
        });
        f.optional("DiscreteResourceSpec", &mut discrete, |discrete, f| {
            f.field("Kind", &mut discrete.kind);
            f.field("Value", &mut discrete.value);
        });
        if named.is_some() == discrete.is_some() {
            f.fail("a generic resource needs either NamedResourceSpec or DiscreteResourceSpec");
        }
        let named = named.map(Resource::NamedResourceSpec);
        self.resource = named.or(discrete.map(Resource::DiscreteResourceSpec));
    }
}

impl JsonObject for wire::Topology {
    fn fields(&mut self, f: &mut Fields<'_>) {
        f.field("Segments", &mut self.segments);
    }
}
