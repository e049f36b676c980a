//! The snapshot for members that are too far behind for entries. It is encoded in slices, so that
//! other actors can run, and kept while a member needs it.

use std::{cell::Cell, collections::VecDeque, mem};

use bytes::Bytes;
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint},
};
use protocol::wire::{ClusterSnapshot, snapshot};
use raft::eraftpb::{Snapshot, SnapshotMetadata};

use crate::store::View;

/// The number of bytes that are encoded before other actors run.
const ENCODED_BYTES: usize = 64 << 10;

/// The number of bytes that are copied before other actors run.
const COPIED_BYTES: usize = 1 << 20;

/// The number of ticks without a request after which the snapshot is dropped. For a member that
/// waits for it, raft-rs requests it in every tick.
const IDLE_TICKS: u32 = 20;

/// SwarmKit's `Snapshot` with an encoded store.
#[derive(Clone, PartialEq, Message)]
pub(super) struct WireSnapshot {
    #[prost(enumeration = "snapshot::Version", tag = "1")]
    pub(super) version: i32,
    #[prost(message, optional, tag = "2")]
    pub(super) membership: Option<ClusterSnapshot>,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) store: Bytes,
}

/// The snapshot for other members. All of them get the same one.
#[derive(Default)]
pub(in crate::raft) struct SnapshotSender {
    stage: SenderStage,
    /// Whether the snapshot was requested since the last tick, successfully or not.
    asked: Cell<bool>,
    /// Whether the current snapshot is unusable for the member of the last request.
    outdated: Cell<bool>,
    idle_ticks: u32,
    /// Whether the next slice is scheduled, even if the snapshot was dropped since.
    pub(in crate::raft) is_scheduled: bool,
}

#[derive(Default)]
enum SenderStage {
    #[default]
    Nothing,
    Encoding(EncodingSnapshot),
    Joining(ConcatenatingSnapshot),
    Ready(Snapshot),
}

/// The objects are being encoded in pieces.
struct EncodingSnapshot {
    about: SnapshotMetadata,
    membership: ClusterSnapshot,
    objects: Box<dyn Iterator<Item = Vec<u8>>>,
    pieces: VecDeque<Vec<u8>>,
}

/// The pieces are being concatenated. Each one is freed as soon as it is copied.
struct ConcatenatingSnapshot {
    about: SnapshotMetadata,
    pieces: VecDeque<Vec<u8>>,
    whole: Vec<u8>,
}

impl SnapshotSender {
    /// Returns the snapshot, if it is complete and the member can use it: the snapshot lists the
    /// member, and the log, which is compacted up to `cut`, contains the entries after it.
    pub(in crate::raft) fn snapshot_for(&self, to: u64, cut: u64) -> Option<Snapshot> {
        self.asked.set(true);
        let about = self.metadata()?;
        let members = about.get_conf_state();
        let helps = about.get_index() >= cut
            && (members.get_voters().contains(&to) || members.get_learners().contains(&to));
        self.outdated.set(!helps);
        match &self.stage {
            SenderStage::Ready(snapshot) if helps => Some(snapshot.clone()),
            SenderStage::Ready(_)
            | SenderStage::Nothing
            | SenderStage::Encoding(_)
            | SenderStage::Joining(_) => None,
        }
    }

    fn metadata(&self) -> Option<&SnapshotMetadata> {
        match &self.stage {
            SenderStage::Nothing => None,
            SenderStage::Encoding(encoding) => Some(&encoding.about),
            SenderStage::Joining(joining) => Some(&joining.about),
            SenderStage::Ready(snapshot) => Some(snapshot.get_metadata()),
        }
    }

    /// Returns the last entry that the current snapshot covers. Members will need those after it.
    pub(in crate::raft) fn index(&self) -> Option<u64> {
        self.metadata().map(SnapshotMetadata::get_index)
    }

    /// Whether a snapshot must be encoded.
    pub(in crate::raft) fn is_requested(&self) -> bool {
        self.asked.get() && (matches!(self.stage, SenderStage::Nothing) || self.outdated.get())
    }

    /// Starts to encode a snapshot, which replaces the current one.
    pub(in crate::raft) fn begin(
        &mut self,
        about: SnapshotMetadata,
        members: ClusterSnapshot,
        view: &View,
    ) {
        self.outdated.set(false);
        self.stage = SenderStage::Encoding(EncodingSnapshot {
            about,
            membership: members,
            objects: Box::new(view.encode_fields()),
            pieces: VecDeque::new(),
        });
    }

    /// Processes the next slice. Returns whether more slices follow.
    pub(in crate::raft) fn advance(&mut self) -> bool {
        self.stage = match mem::take(&mut self.stage) {
            SenderStage::Encoding(encoding) => encoding.advance(),
            SenderStage::Joining(joining) => joining.advance(),
            done @ (SenderStage::Nothing | SenderStage::Ready(_)) => done,
        };
        matches!(self.stage, SenderStage::Encoding(_) | SenderStage::Joining(_))
    }

    /// Handles a tick. Drops a snapshot that no member needs any more.
    pub(in crate::raft) fn tick(&mut self, is_on_its_way: bool) {
        let needed = self.asked.replace(false) || is_on_its_way;
        self.idle_ticks = if needed { 0 } else { self.idle_ticks.saturating_add(1) };
        if self.idle_ticks > IDLE_TICKS {
            self.clear();
        }
    }

    /// Drops the snapshot, because this member does not lead.
    pub(in crate::raft) fn clear(&mut self) {
        *self = Self { is_scheduled: self.is_scheduled, ..Self::default() };
    }
}

impl EncodingSnapshot {
    fn advance(mut self) -> SenderStage {
        let mut piece = Vec::new();
        while piece.len() < ENCODED_BYTES {
            let Some(field) = self.objects.next() else {
                self.pieces.push_back(piece);
                return SenderStage::Joining(self.join());
            };
            piece.extend_from_slice(&field);
        }
        self.pieces.push_back(piece);
        SenderStage::Encoding(self)
    }

    fn join(self) -> ConcatenatingSnapshot {
        let Self { about, membership, pieces, .. } = self;
        let store_bytes: usize = pieces.iter().map(Vec::len).sum();
        let membership = Some(membership);
        let mut tx = WireSnapshot { membership, ..WireSnapshot::default() }.encode_to_vec();
        encode_key(3, WireType::LengthDelimited, &mut tx);
        encode_varint(store_bytes as u64, &mut tx);
        let mut whole = Vec::with_capacity(tx.len() + store_bytes);
        whole.extend(tx);
        ConcatenatingSnapshot { about, pieces, whole }
    }
}

impl ConcatenatingSnapshot {
    fn advance(mut self) -> SenderStage {
        let mut copied = 0;
        while copied < COPIED_BYTES {
            let Some(piece) = self.pieces.pop_front() else {
                let mut snapshot = Snapshot::default();
                snapshot.set_metadata(self.about);
                snapshot.set_data(self.whole.into());
                return SenderStage::Ready(snapshot);
            };
            self.whole.extend_from_slice(&piece);
            copied += piece.len();
        }
        SenderStage::Joining(self)
    }
}
