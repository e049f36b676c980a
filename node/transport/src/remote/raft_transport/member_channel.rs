//! One connection to a member. Appends and their responses use the stream of `swarm.v1.Replication`.
//!
//! Nothing confirms these messages: raft notices a loss by itself. All others stay single calls, so every
//! heartbeat checks that the member answers and still accepts this one.

use std::{future::pending, mem};

use futures_util::stream::poll_fn;
use protocol::{
    raftpb::{Message, MessageType},
    swarm::replication_client::ReplicationClient,
    wire::{ProcessRaftMessageRequest, ProcessRaftMessageResponse},
};
use tokio::{sync::mpsc, time::timeout};
use tonic::{Code, Status, Streaming, metadata::AsciiMetadataValue, transport::Channel};

use super::calls::{CHUNK_TIMEOUT, SendResult, request_from, send_message, timeout_status};

pub(super) struct MemberChannel {
    channel: Channel,
    /// The advertised address of this manager.
    address: Option<AsciiMetadataValue>,
    has_requested_stream: bool,
    /// Stays `None` if the member does not have the method, like Docker engines.
    stream: Option<AppendStream>,
}

struct AppendStream {
    requests: mpsc::Sender<ProcessRaftMessageRequest>,
    response: Streaming<ProcessRaftMessageResponse>,
}

impl MemberChannel {
    pub(super) fn new(channel: Channel, address: Option<AsciiMetadataValue>) -> Self {
        Self { channel, address, has_requested_stream: false, stream: None }
    }

    /// Sends a message. The stream opens after the first message for it that the member has accepted in a call.
    pub(super) async fn send(&mut self, message: Message) -> SendResult {
        let is_append = matches!(message.r#type(), MessageType::MsgApp | MessageType::MsgAppResp);
        if let Some(stream) = self.stream.as_mut().filter(|_| is_append) {
            let sent = stream.requests.send(ProcessRaftMessageRequest { message: Some(message) });
            let sent = timeout(CHUNK_TIMEOUT, sent).await.map_err(|_| timeout_status())?;
            return sent.map_err(|_| stream_ended());
        }
        self.call(message).await?;
        if is_append && !mem::replace(&mut self.has_requested_stream, true) {
            self.open_stream().await?;
        }
        Ok(())
    }

    /// Sends a message in a call of its own.
    pub(super) fn call(&self, message: Message) -> impl Future<Output = SendResult> + use<> {
        send_message(self.channel.clone(), message, self.address.clone())
    }

    /// Resolves when the member has ended the stream.
    pub(super) async fn stream_failure(&mut self) -> Status {
        let Some(stream) = &mut self.stream else { return pending().await };
        let status = stream.response.message().await.err().unwrap_or_else(stream_ended);
        self.stream = None;
        status
    }

    async fn open_stream(&mut self) -> SendResult {
        // Further messages wait in the queue of the member, where they are merged.
        let (requests, mut sent) = mpsc::channel(1);
        let request = request_from(self.address.clone(), poll_fn(move |cx| sent.poll_recv(cx)));
        let mut member = ReplicationClient::new(self.channel.clone());
        let opened = timeout(CHUNK_TIMEOUT, member.send(request)).await;
        match opened.map_err(|_| timeout_status())? {
            Ok(opened) => {
                self.stream = Some(AppendStream { requests, response: opened.into_inner() })
            }
            Err(status) if status.code() == Code::Unimplemented => {}
            Err(status) => return Err(status),
        }
        Ok(())
    }
}

fn stream_ended() -> Status {
    Status::unavailable("the stream has ended")
}
