//! Snapshots as streams of objects, for the disk and for other managers. A snapshot is never in
//! memory twice, and is never encoded or decoded in one piece.

use std::{fmt::Display, sync::Arc};

use bytes::Bytes;
use prost::{
    DecodeError, Message,
    encoding::{WireType, decode_key, decode_varint},
};
use protocol::{
    objects::{Interner, Kind, Object, nested},
    wire::{self, StoreAction, StoreActionKind},
};

use super::{Changes, View, apply::share};

/// An object of a snapshot that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The bytes do not decode to an object.
    #[error("object {position} of the snapshot is damaged: {reason}")]
    Damaged {
        /// The position of the object in the stream, from 0.
        position: u64,
        /// The error of the decoder.
        reason: String,
    },
    /// A newer version wrote the object.
    #[error("object {position} of the snapshot is of a kind that this version does not know")]
    UnknownKind {
        /// The position of the object in the stream, from 0.
        position: u64,
    },
}

impl View {
    /// Every object, encoded one by one while the stream is read.
    pub fn encode(&self) -> impl Iterator<Item = Bytes> + Send + use<> {
        let create = StoreActionKind::StoreActionCreate;
        let missed =
            |object: &Object| injected_bug!(SnapshotMissesKind) && object.kind() == Kind::Config;
        let objects = self.objects().filter(move |object| !missed(object));
        objects.map(move |object| {
            let mut bytes = Vec::new();
            object.encode_action(create, &mut bytes);
            bytes.into()
        })
    }
}

macro_rules! fields {
    ($($tag:literal $kind:ident,)*) => {
        /// The kinds, in the order of their fields in a `StoreSnapshot`.
        const KINDS: [Kind; 10] = [$(Kind::$kind,)*];

        /// An object as a field of a `StoreSnapshot`.
        fn to_field(object: &Object) -> Vec<u8> {
            let mut bytes = Vec::new();
            match object {
                $(Object::$kind(object) => nested($tag, &mut bytes, |out| object.encode(out)),)*
            }
            bytes
        }

        /// An object from a field of a `StoreSnapshot`; `None` for an unknown kind.
        fn from_field(tag: u32, bytes: &[u8]) -> Option<Result<Object, DecodeError>> {
            match tag {
                $($tag => Some(wire::$kind::decode(bytes).map(|object| {
                    Object::$kind(Arc::new(object.into()))
                })),)*
                _ => None,
            }
        }
    };
}

fields! {
    1 Node,
    2 Service,
    3 Network,
    4 Task,
    5 Cluster,
    6 Secret,
    7 Resource,
    8 Extension,
    9 Config,
    10 Volume,
}

impl View {
    /// Every object as a field of a `StoreSnapshot`, the form in which managers send it to each
    /// other. Objects are encoded one by one while the stream is read.
    pub fn encode_fields(&self) -> impl Iterator<Item = Vec<u8>> + Send + use<> {
        let view = self.clone();
        KINDS.into_iter().flat_map(move |kind| view.all(kind)).map(|object| to_field(&object))
    }
}

/// Builds a view from the objects of a snapshot, one by one.
#[derive(Debug, Default)]
pub struct ViewBuilder {
    view: View,
    interner: Interner,
    read: u64,
}

impl ViewBuilder {
    /// Adds the next object.
    pub fn add(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        let position = self.read;
        let action = StoreAction::decode(bytes).map_err(|error| self.damaged(&error))?;
        let target = action.target.ok_or(SnapshotError::UnknownKind { position })?;
        self.put(Object::from_target(target));
        Ok(())
    }

    /// Adds the next object of a `StoreSnapshot` from another manager and removes it from `rest`.
    pub fn add_field(&mut self, rest: &mut &[u8]) -> Result<(), SnapshotError> {
        let (tag, bytes) = take_field(rest).ok_or_else(|| self.damaged(&"it is no field"))?;
        let unknown = SnapshotError::UnknownKind { position: self.read };
        let object = from_field(tag, bytes).ok_or(unknown)?;
        self.put(object.map_err(|error| self.damaged(&error))?);
        Ok(())
    }

    /// Adds all objects of a `StoreSnapshot`.
    pub fn add_fields(&mut self, objects: &wire::StoreSnapshot) -> Result<(), SnapshotError> {
        let encoded = objects.encode_to_vec();
        let mut rest = &encoded[..];

        while !rest.is_empty() {
            self.add_field(&mut rest)?;
        }
        Ok(())
    }

    fn damaged(&self, reason: &dyn Display) -> SnapshotError {
        SnapshotError::Damaged { position: self.read, reason: reason.to_string() }
    }

    fn put(&mut self, object: Object) {
        let object = share(object, &mut self.interner);
        let moment = Arc::make_mut(&mut self.view.moment);
        moment.tables.put(&object, &mut Changes::default());
        self.read += 1;
    }

    /// Returns the view, with the index of the last entry that the snapshot covers.
    pub fn finish(self, index: u64) -> View {
        let Self { mut view, .. } = self;
        Arc::make_mut(&mut view.moment).index = index;
        view
    }
}

/// Takes the next field and its tag. All fields of a snapshot are messages.
fn take_field<'b>(rest: &mut &'b [u8]) -> Option<(u32, &'b [u8])> {
    let (tag, wire_type) = decode_key(rest).ok()?;
    let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
    let (field, behind) = rest.split_at_checked(length)?;
    *rest = behind;
    (wire_type == WireType::LengthDelimited).then_some((tag, field))
}
