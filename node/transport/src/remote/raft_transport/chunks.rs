//! Raft messages as requests: a large snapshot is sent in several chunks, any other message in one.

use bytes::{Bytes, BytesMut};
use protocol::{
    raftpb::{self, MessageType},
    wire::StreamRaftMessageRequest,
};

/// Snapshot data in one chunk. A chunk with all other fields must fit into a request of at most 4 MiB.
const CHUNK_BYTES: usize = 3 << 20;

/// Splits a message into chunks. Only a large snapshot needs more than one.
pub(super) fn chunks(
    message: raftpb::Message,
) -> impl ExactSizeIterator<Item = StreamRaftMessageRequest> {
    let (frame, mut data) = split(message);
    let count = data.len().div_ceil(CHUNK_BYTES).max(1);
    (0..count).map(move |_| {
        let part = data.split_to(data.len().min(CHUNK_BYTES));
        let mut message = frame.clone();
        if let Some(snapshot) = message.snapshot.as_mut() {
            snapshot.data = Some(part);
        }
        StreamRaftMessageRequest { message: Some(message) }
    })
}

/// Separates the snapshot data from a message.
fn split(mut message: raftpb::Message) -> (raftpb::Message, Bytes) {
    let snapshot = message.snapshot.as_mut();
    let data = snapshot.and_then(|snapshot| snapshot.data.take());
    (message, data.unwrap_or_default())
}

/// Assembles a message from its chunks.
#[derive(Default)]
pub struct ChunkAssembler {
    frame: Option<raftpb::Message>,
    data: BytesMut,
}

/// Why chunks do not form a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChunkError {
    /// The request contains no message.
    #[error("the request holds no raft message")]
    Empty,
    /// A message that is not a snapshot has several chunks.
    #[error("only a snapshot may come in parts")]
    NoSnapshot,
    /// The chunks belong to different snapshots.
    #[error("a part of another snapshot came in between")]
    Mixed,
    /// The snapshot is larger than this manager accepts.
    #[error("the snapshot is larger than {} GiB", SNAPSHOT_BYTES_MAX >> 30)]
    TooLarge,
}

/// The largest accepted snapshot. A cluster with ten million tasks needs about half of it.
const SNAPSHOT_BYTES_MAX: usize = 8 << 30;

impl ChunkAssembler {
    /// Adds the next chunk.
    pub fn add(&mut self, part: Option<raftpb::Message>) -> Result<(), ChunkError> {
        let (part, data) = split(part.ok_or(ChunkError::Empty)?);
        match &self.frame {
            None => self.frame = Some(part),
            Some(first) => {
                let is_snapshot = |message: &raftpb::Message| {
                    message.r#type() == MessageType::MsgSnap && message.snapshot.is_some()
                };
                if !is_snapshot(first) || !is_snapshot(&part) {
                    return Err(ChunkError::NoSnapshot);
                }
                if (first.index, first.from, first.term) != (part.index, part.from, part.term) {
                    return Err(ChunkError::Mixed);
                }
            }
        }
        if self.data.len() + data.len() > SNAPSHOT_BYTES_MAX {
            return Err(ChunkError::TooLarge);
        }
        self.data.extend_from_slice(&data);
        Ok(())
    }

    /// Returns the message after the last chunk.
    pub fn finish(self) -> Result<raftpb::Message, ChunkError> {
        let mut message = self.frame.ok_or(ChunkError::Empty)?;
        if let Some(snapshot) = message.snapshot.as_mut() {
            snapshot.data = Some(self.data.freeze());
        }
        Ok(message)
    }
}
