//! Sends one raft message in a call of its own, which every manager accepts.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::stream;
use protocol::{
    raftpb::{self, MessageType},
    wire::{ProcessRaftMessageRequest, raft_client::RaftClient},
};
use tokio::time::timeout;
use tonic::{Code, Request, Status, metadata::AsciiMetadataValue, transport::Channel};

use super::{ADDRESS, chunks::chunks};

/// The time limit for sending one chunk.
pub(super) const CHUNK_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a member may take to process a snapshot after its last chunk.
const SNAPSHOT_READ_TIMEOUT: Duration = Duration::from_secs(120);

/// The result of sending one message.
pub(super) type SendResult = Result<(), Status>;

/// Sends one message and waits until the member has accepted it.
pub(super) async fn send_message(
    channel: Channel,
    message: raftpb::Message,
    address: Option<AsciiMetadataValue>,
) -> SendResult {
    match send_stream(channel.clone(), message.clone(), address).await {
        Err(status) if status.code() == Code::Unimplemented => send_unary(channel, &message).await,
        outcome => outcome,
    }
}

/// Sends one message in as many chunks as it needs. It fails only when no chunk was sent within the time
/// limit.
async fn send_stream(
    channel: Channel,
    message: raftpb::Message,
    address: Option<AsciiMetadataValue>,
) -> SendResult {
    let (is_snapshot, parts) = (message.r#type() == MessageType::MsgSnap, chunks(message));
    let (all, gone) = (parts.len(), Arc::new(AtomicUsize::new(0)));
    let counter = gone.clone();
    let parts = stream::iter(parts.inspect(move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
    }));
    let mut member = RaftClient::new(channel);
    let mut call = pin!(member.stream_raft_message(request_from(address, parts)));
    loop {
        let before = gone.load(Ordering::Relaxed);
        let within =
            if is_snapshot && before == all { SNAPSHOT_READ_TIMEOUT } else { CHUNK_TIMEOUT };
        match timeout(within, &mut call).await {
            Ok(answered) => return answered.map(drop),
            Err(_) if gone.load(Ordering::Relaxed) == before => return Err(timeout_status()),
            Err(_) => {}
        }
    }
}

/// Sends one message to a member that does not support streams.
async fn send_unary(channel: Channel, message: &raftpb::Message) -> SendResult {
    let mut member = RaftClient::new(channel);
    let request = ProcessRaftMessageRequest { message: Some(message.clone()) };
    let answered = timeout(CHUNK_TIMEOUT, member.process_raft_message(request)).await;
    answered.map_err(|_| timeout_status()).and_then(|answered| answered.map(drop))
}

pub(super) fn timeout_status() -> Status {
    Status::deadline_exceeded("it took too long")
}

/// Returns a request that names the advertised address of this manager.
pub(super) fn request_from<T>(address: Option<AsciiMetadataValue>, body: T) -> Request<T> {
    let mut request = Request::new(body);
    if let Some(address) = address {
        request.metadata_mut().insert(ADDRESS, address);
    }
    request
}
