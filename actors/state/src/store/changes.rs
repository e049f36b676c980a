//! The difference between two views: every written object before and after.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

use protocol::{
    id::{
        ClusterId, ConfigId, ExtensionId, Id, NetworkId, NodeId, ResourceId, SecretId, ServiceId,
        TaskId, VolumeId,
    },
    objects::{
        Cluster, Config, Extension, Kind, Network, Node, Object, Resource, Secret, Service, Task,
        Volume,
    },
};

/// One object before and after a change. A created object has no `before`, a removed one no `after`.
#[derive(Clone, Debug, PartialEq)]
pub struct ObjectChange<T> {
    /// The object before the change.
    pub before: Option<Arc<T>>,
    /// The object after the change.
    pub after: Option<Arc<T>>,
    /// Whether several transactions wrote the object. A reader of views may then have seen a state
    /// that is neither `before` nor `after`.
    pub is_merged: bool,
}

impl<T> ObjectChange<T> {
    /// Whether the object exists on one side only.
    pub fn is_creation_or_removal(&self) -> bool {
        self.before.is_none() || self.after.is_none()
    }

    /// The object after the change, or before it if it was removed.
    pub fn latest(&self) -> Option<&Arc<T>> {
        self.after.as_ref().or(self.before.as_ref())
    }

    /// Whether a part of an object may have changed. True for every merged change, whatever the part,
    /// because it may have changed and changed back. False for an object that was created or removed.
    pub fn may_have_changed<'c, P: PartialEq>(&'c self, part: impl Fn(&'c T) -> P) -> bool {
        let both = self.before.as_deref().zip(self.after.as_deref());
        both.is_some_and(|(before, after)| self.is_merged || part(before) != part(after))
    }
}

/// Selects the objects before or after a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Before,
    After,
}

macro_rules! changes {
    ($($kind:ident, $id:ident, $table:ident;)*) => {
        /// All objects that were written between two views, by kind and ID.
        #[derive(Clone, Debug, Default, PartialEq)]
        #[allow(missing_docs, reason = "the names say it")]
        pub struct Changes {
            $(pub $table: BTreeMap<$id, ObjectChange<$kind>>,)*
        }

        impl Changes {
            /// The number of written objects.
            pub fn len(&self) -> usize {
                0 $(+ self.$table.len())*
            }

            /// Records one write. Several writes to one object become one change, from the first
            /// `before` to the last `after`. An object that was created and removed again is left out.
            pub(super) fn record(&mut self, before: Option<Object>, after: Option<Object>) {
                match (before, after) {
                    $(
                        (Some(Object::$kind(before)), Some(Object::$kind(after))) => {
                            let id = before.id.clone();
                            merge_change(self.$table.entry(id), written(Some(before), Some(after)));
                        }
                        (Some(Object::$kind(before)), None) => {
                            let id = before.id.clone();
                            merge_change(self.$table.entry(id), written(Some(before), None));
                        }
                        (None, Some(Object::$kind(after))) => {
                            let id = after.id.clone();
                            merge_change(self.$table.entry(id), written(None, Some(after)));
                        }
                    )*
                    (None, None) => {}
                    (Some(before), Some(after)) => {
                        unreachable!("{:?} became {:?}", before.kind(), after.kind())
                    }
                }
            }

            /// Returns the kind and ID of every written object, and the object on one side if it
            /// exists there.
            pub(super) fn side(&self, side: Side) -> Vec<(Kind, Id, Option<Object>)> {
                let mut objects = Vec::with_capacity(self.len());
                $(for (id, touched) in &self.$table {
                    let object = match side {
                        Side::Before => &touched.before,
                        Side::After => &touched.after,
                    };
                    let object = object.clone().map(Object::$kind);
                    objects.push((Kind::$kind, id.as_id().clone(), object));
                })*
                objects
            }

            /// Whether an object of this kind and ID was written.
            pub fn contains(&self, kind: Kind, id: &str) -> bool {
                match kind {
                    $(Kind::$kind => self.$table.contains_key(&$id::from(id)),)*
                }
            }

            /// A written object before the change, if it existed.
            pub fn before(&self, kind: Kind, id: &str) -> Option<Object> {
                match kind {
                    $(Kind::$kind => {
                        self.$table.get(&$id::from(id))?.before.clone().map(Object::$kind)
                    })*
                }
            }

            /// Every written object with its version before and after.
            #[cfg(any(test, feature = "testing"))]
            pub fn versions(&self) -> Vec<(Kind, protocol::id::Id, Option<u64>, Option<u64>)> {
                let mut versions = Vec::new();
                $(for (id, ObjectChange { before, after, .. }) in &self.$table {
                    let before = before.as_ref().map(|object| object.meta.version);
                    let after = after.as_ref().map(|object| object.meta.version);
                    versions.push((Kind::$kind, id.as_id().clone(), before, after));
                })*
                versions
            }

            /// Adds the changes that follow these.
            pub fn then(&mut self, next: &Self) {
                $(for (id, change) in &next.$table {
                    let entry = self.$table.entry(id.clone());
                    let is_merged = change.is_merged || matches!(entry, Entry::Occupied(_));
                    merge_change(entry, ObjectChange { is_merged, ..change.clone() });
                })*
            }
        }
    };
}

changes! {
    Cluster, ClusterId, clusters;
    Config, ConfigId, configs;
    Extension, ExtensionId, extensions;
    Network, NetworkId, networks;
    Node, NodeId, nodes;
    Resource, ResourceId, resources;
    Secret, SecretId, secrets;
    Service, ServiceId, services;
    Task, TaskId, tasks;
    Volume, VolumeId, volumes;
}

impl Changes {
    /// Whether nothing was written.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A write of one transaction.
fn written<T>(before: Option<Arc<T>>, after: Option<Arc<T>>) -> ObjectChange<T> {
    ObjectChange { before, after, is_merged: false }
}

fn merge_change<I: Ord, T>(entry: Entry<'_, I, ObjectChange<T>>, next: ObjectChange<T>) {
    match entry {
        Entry::Occupied(first) if first.get().before.is_none() && next.after.is_none() => {
            first.remove();
        }
        Entry::Occupied(first) => {
            let first = first.into_mut();
            (first.after, first.is_merged) = (next.after, next.is_merged);
        }
        Entry::Vacant(free) => {
            free.insert(next);
        }
    }
}
