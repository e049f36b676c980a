//! Receives a snapshot of the leader. It is decoded in slices before raft-rs gets the message; to
//! raft-rs, the message only seems to take longer.

use bytes::Bytes;
use prost::Message as _;
use protocol::raftpb;
use raft::eraftpb::{Snapshot, SnapshotMetadata};
use tokio::sync::oneshot;

use crate::{
    raft::{Error, log_id::LogId, membership::Membership, snapshot::sender::WireSnapshot},
    store::{View, ViewBuilder},
};

/// The number of bytes that are decoded before other actors run.
const READ_BYTES: usize = 64 << 10;

/// The maximum number of callers that wait for one snapshot, which may be sent repeatedly.
const WAITING_MAX: usize = 16;

/// The snapshot that is being decoded, and the last decoded one.
#[derive(Default)]
pub(in crate::raft) struct SnapshotReceiver {
    reading: Option<DecodingSnapshot>,
    read: Option<DecodedSnapshot>,
}

struct DecodingSnapshot {
    /// The received message without the snapshot's data.
    message: raftpb::Message,
    place: LogId,
    membership: Membership,
    store: Bytes,
    restore: ViewBuilder,
    waiting: Vec<oneshot::Sender<()>>,
}

/// A decoded snapshot that raft-rs may install.
pub(in crate::raft) struct DecodedSnapshot {
    place: LogId,
    pub(in crate::raft) view: View,
    pub(in crate::raft) membership: Membership,
}

/// The result of decoding a slice.
pub(in crate::raft) enum DecodeProgress {
    /// No snapshot is being decoded.
    Nothing,
    /// More slices follow.
    More,
    /// The snapshot is decoded: first raft-rs gets the message, then the callers are answered.
    Whole(Box<raftpb::Message>, Vec<oneshot::Sender<()>>),
}

/// Returns the last entry that the snapshot in a message covers, if there is a snapshot.
pub(in crate::raft) fn snapshot_log_id(message: &raftpb::Message) -> Option<LogId> {
    let about = message.snapshot.as_ref()?.metadata.as_ref()?;
    let (index, term) = (about.index.unwrap_or_default(), about.term.unwrap_or_default());
    (message.r#type() == raftpb::MessageType::MsgSnap && index > 0).then_some(LogId { index, term })
}

/// Removes the snapshot's data from a message and returns it.
pub(in crate::raft) fn take_data(message: &mut raftpb::Message) -> Bytes {
    let snapshot = message.snapshot.as_mut();
    snapshot.and_then(|snapshot| snapshot.data.take()).unwrap_or_default()
}

impl SnapshotReceiver {
    /// Adds a received snapshot. It replaces the one that is being decoded only if it is newer. The
    /// returned channel resolves when raft-rs has the snapshot or it is dropped.
    pub(in crate::raft) fn add(
        &mut self,
        mut message: raftpb::Message,
        place: LogId,
    ) -> Result<oneshot::Receiver<()>, Error> {
        let (sender, receiver) = oneshot::channel();
        let newer = |reading: &DecodingSnapshot| {
            (message.term, place.index) > (reading.message.term, reading.place.index)
        };
        if self.reading.as_ref().is_none_or(newer) {
            let envelope = WireSnapshot::decode(take_data(&mut message))
                .map_err(|error| damaged(&error.to_string()))?;
            if envelope.version != 0 {
                let version = envelope.version;
                return Err(damaged(&format!("its version {version} is unknown")));
            }
            self.reading = Some(DecodingSnapshot {
                message,
                place,
                membership: Membership::from_snapshot(envelope.membership.unwrap_or_default()),
                store: envelope.store,
                restore: ViewBuilder::default(),
                waiting: Vec::new(),
            });
        }
        let reading = self.reading.as_mut().filter(|reading| reading.waiting.len() < WAITING_MAX);
        if let Some(reading) = reading {
            reading.waiting.push(sender);
        }
        Ok(receiver)
    }

    pub(in crate::raft) fn is_decoding(&self) -> bool {
        self.reading.is_some()
    }

    /// Drops the decoded snapshot, if raft-rs has not installed it.
    pub(in crate::raft) fn drop_decoded(&mut self) {
        self.read = None;
    }

    /// Decodes the next slice.
    pub(in crate::raft) fn advance(&mut self) -> Result<DecodeProgress, Error> {
        let Some(mut reading) = self.reading.take() else { return Ok(DecodeProgress::Nothing) };
        let mut rest = &*reading.store;
        while !rest.is_empty() && reading.store.len() - rest.len() < READ_BYTES {
            reading.restore.add_field(&mut rest).map_err(|error| damaged(&error.to_string()))?;
        }
        let left = rest.len();
        let _ = reading.store.split_to(reading.store.len() - left);
        if left > 0 {
            self.reading = Some(reading);
            return Ok(DecodeProgress::More);
        }
        let DecodingSnapshot { message, place, membership, restore, waiting, .. } = reading;
        self.read = Some(DecodedSnapshot { place, view: restore.finish(place.index), membership });
        Ok(DecodeProgress::Whole(Box::new(message), waiting))
    }

    /// Adds a new member to the learners of a snapshot that was made before it joined, because
    /// raft-rs rejects a snapshot that does not list the member. SwarmKit's leaders send such
    /// snapshots (seen with Docker 20.10), followed by the entry that makes the member a voter.
    pub(in crate::raft) fn add_learner(&self, snapshot: &mut Snapshot, newcomer: u64) {
        let is_removed = |read: &DecodedSnapshot| read.membership.is_removed(newcomer);
        let members = snapshot.mut_metadata().mut_conf_state();
        let mut all = members.get_voters().iter().chain(members.get_learners());
        if all.all(|id| *id != newcomer) && !self.read.as_ref().is_some_and(is_removed) {
            members.mut_learners().push(newcomer);
        }
    }

    /// Returns the decoded snapshot, if it is the one that raft-rs installs.
    pub(in crate::raft) fn take(&mut self, about: &SnapshotMetadata) -> Option<DecodedSnapshot> {
        let wanted = LogId { index: about.get_index(), term: about.get_term() };
        self.read.take().filter(|read| read.place == wanted)
    }
}

fn damaged(reason: &str) -> Error {
    Error::InvalidSnapshot(reason.to_owned())
}
