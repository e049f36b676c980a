//! Transactions: sets of writes that are committed together or not at all.

use std::{ops::Deref, sync::Arc};

use prost::encoding;
use prost_types::Timestamp;
use protocol::{
    id::Id,
    objects::{Kind, Meta, Object, nested},
    wire,
};

use super::{Changes, Error, View, view::ViewData};

/// How many objects one transaction should write at most. Writers split larger work.
pub const CHANGES_PER_TRANSACTION: usize = 200;

/// The largest encoded log entry, 1.5 MiB. The store refuses larger transactions.
pub const TRANSACTION_BYTES_MAX: usize = 3 << 19;

/// A transaction. Its reads include the writes of in-flight transactions and its own.
#[derive(Debug)]
pub struct Transaction {
    view: View,
    writes: Vec<ObjectWrite>,
    changes: Changes,
    /// Its log index and time, if they are known from the start.
    place: Option<(u64, Timestamp)>,
}

/// One write, as the log entry contains it.
#[derive(Clone, Debug)]
pub(crate) struct ObjectWrite {
    pub(crate) kind: wire::StoreActionKind,
    pub(crate) object: Object,
}

/// A transaction with its log index.
#[derive(Clone, Debug)]
pub struct SealedTransaction {
    /// The store after the transaction.
    pub view: View,
    /// The changes of the transaction.
    pub changes: Changes,
    pub(super) writes: Vec<ObjectWrite>,
}

impl SealedTransaction {
    /// The actions of the log entry.
    pub fn actions(&self) -> Vec<wire::StoreAction> {
        self.writes.iter().map(|write| write.object.to_action(write.kind)).collect()
    }

    /// Encodes the log entry: a request with this ID and the actions.
    pub fn encode(&self, id: u64) -> Vec<u8> {
        let mut request = Vec::new();
        encoding::uint64::encode(1, &id, &mut request);
        for ObjectWrite { kind, object } in &self.writes {
            nested(2, &mut request, |out| object.encode_action(*kind, out));
        }
        // Raft keeps it until the next snapshot.
        request.shrink_to_fit();
        request
    }
}

impl Deref for Transaction {
    type Target = View;

    fn deref(&self) -> &View {
        &self.view
    }
}

impl Transaction {
    /// Begins a transaction on a shared view. Writes copy what they change.
    pub fn begin(head: &View) -> Self {
        let view = head.clone();
        Self { view, writes: Vec::new(), changes: Changes::default(), place: None }
    }

    /// Begins a transaction with a known log index on a view that it owns. If the view is not
    /// shared, writes change it in place.
    pub(super) fn on(head: View, index: u64, now: Timestamp) -> Self {
        let place = Some((index, now));
        Self { view: head, writes: Vec::new(), changes: Changes::default(), place }
    }

    /// Reverts all writes and returns the view from before the transaction.
    pub(super) fn rollback(mut self) -> View {
        self.view.revert(self.view.index(), &self.changes);
        self.view
    }

    /// Whether nothing was written.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// The number of writes.
    pub fn len(&self) -> usize {
        self.writes.len()
    }

    /// Adds an object. Its version is ignored.
    pub fn create(&mut self, object: impl Into<Object>) -> Result<(), Error> {
        let mut object = self.in_storable_form(object.into());
        if let Object::Task(task) = &mut object {
            Arc::make_mut(task).created_index = self.view.index() + 1;
        }
        let object = self.with_version(object, 0);
        self.tables_and_changes(|moment, changes| moment.tables.create(&object, changes))?;
        self.writes.push(ObjectWrite { kind: wire::StoreActionKind::StoreActionCreate, object });
        Ok(())
    }

    /// Replaces an object. Its version must be the stored one, or the one from before this transaction.
    pub fn update(&mut self, object: impl Into<Object>) -> Result<(), Error> {
        let object = self.in_storable_form(object.into());
        let stored = self.view.get(object.kind(), object.id()).ok_or(Error::NotExist)?;
        let version = object.meta().version;
        if stored.meta().version != version && self.version_before(&object) != Some(version) {
            return Err(Error::OutOfSequence);
        }
        let object = self.with_version(object, version);
        self.tables_and_changes(|moment, changes| moment.tables.replace(&object, changes))?;
        self.writes.push(ObjectWrite { kind: wire::StoreActionKind::StoreActionUpdate, object });
        Ok(())
    }

    /// Removes an object.
    pub fn remove(&mut self, kind: Kind, id: &Id) -> Result<(), Error> {
        let object =
            self.tables_and_changes(|moment, changes| moment.tables.remove(kind, id, changes))?;
        self.writes.push(ObjectWrite { kind: wire::StoreActionKind::StoreActionRemove, object });
        Ok(())
    }

    /// Leaves out the typed facts of specs while a manager runs the previous release. As the leader, it would keep an empty
    /// message in their place, and take that for a change at the next deployment.
    fn in_storable_form(&self, mut object: Object) -> Object {
        if let Object::Service(service) = &mut object
            && !self.is_upgraded()
        {
            Arc::make_mut(service).edit_all_specs(wire::ServiceSpec::forget_facts);
        }
        object
    }

    /// Sets the version and the times of this transaction if they are known, and `version` otherwise.
    fn with_version(&self, object: Object, version: u64) -> Object {
        let meta = match self.place {
            Some((index, now)) => next_meta(object.meta(), index, now),
            None => Meta { version, ..*object.meta() },
        };
        object.with_meta(meta)
    }

    /// The version that an object had before this transaction wrote it, or 0 if the transaction
    /// created it. A second write may carry that version.
    fn version_before(&self, object: &Object) -> Option<u64> {
        let (kind, id) = (object.kind(), object.id());
        let written = self.changes.contains(kind, id.as_str());
        let before = || self.changes.before(kind, id.as_str());
        written.then(|| before().map_or(0, |before| before.meta().version))
    }

    fn tables_and_changes<T>(&mut self, write: impl FnOnce(&mut ViewData, &mut Changes) -> T) -> T {
        write(Arc::make_mut(&mut self.view.moment), &mut self.changes)
    }

    /// Assigns the log index. It becomes the version of every written object, so versions only increase.
    pub fn seal(self, index: u64, now: Timestamp) -> SealedTransaction {
        let Self { mut view, mut writes, mut changes, place } = self;
        let moment = Arc::make_mut(&mut view.moment);
        moment.index = index;
        if place == Some((index, now)) {
            return SealedTransaction { view, changes, writes };
        }
        for ObjectWrite { kind, object } in &mut writes {
            if *kind == wire::StoreActionKind::StoreActionRemove {
                continue;
            }
            *object = object.clone().with_meta(next_meta(object.meta(), index, now));
            // A later write of this transaction may have replaced or removed it.
            if moment.tables.get(object.kind(), object.id()).is_some() {
                moment.tables.put(object, &mut changes);
            }
        }
        SealedTransaction { view, changes, writes }
    }
}

/// The metadata of an object that the entry with this index writes.
fn next_meta(before: &Meta, index: u64, now: Timestamp) -> Meta {
    let version = if injected_bug!(VersionNotRising) { 1 } else { index };
    let created_at = before.created_at.or(Some(now));
    Meta { version, created_at, updated_at: Some(now) }
}
