//! `docker.swarmkit.v1.Raft` and `swarm.v1.Replication`: pass messages of other managers to the raft actor.

use actors_runtime::supervision::{Recipient, TrySendError};
use actors_state::raft::{MemberRemoved, MessageAction, ProcessMessage};
use futures_util::{StreamExt, stream};
use node_transport::remote::{ADDRESS, ChunkAssembler, MemberAddresses, Peer};
use protocol::{
    error_code::ErrorCode,
    raftpb,
    swarm::replication_server,
    wire::{
        ProcessRaftMessageRequest, ProcessRaftMessageResponse, ResolveAddressRequest,
        ResolveAddressResponse, StreamRaftMessageRequest, StreamRaftMessageResponse, raft_server,
    },
};
use tonic::{Request, Response, Status, Streaming};

use super::{
    ShutdownSignal,
    streams::{ResponseStream, until_shutdown},
};

/// How much one stream may have in the mailbox of raft, besides one message.
const UNCONFIRMED_BYTES_MAX: usize = 8 << 20;

/// Passes messages to the raft actor of this process.
#[derive(Clone)]
pub struct Raft {
    directory: MemberAddresses,
    peer: Recipient<ProcessMessage>,
}

impl Raft {
    /// Sends messages to `peer`, and records the addresses of their senders in `directory`.
    pub fn new(directory: MemberAddresses, peer: Recipient<ProcessMessage>) -> Self {
        Self { directory, peer }
    }

    /// Whether raft gets a message of this caller. Records the address of the caller.
    fn admit(&self, caller: &Caller, message: &raftpb::Message) -> Result<bool, Status> {
        let Caller { peer: caller, address } = caller;
        let group = self.directory.group().status();
        let from = message.from.unwrap_or_default();
        let named = caller.certificate.as_ref().map(|shown| shown.subject.node_id.as_str());
        match group.classify_message(message, named) {
            MessageAction::Process => {
                if let Some(node_id) = named {
                    self.directory.record_advertised(from, node_id, address.as_deref());
                }
                self.directory.record_source_ip(from, caller.address.ip());
                Ok(true)
            }
            MessageAction::Ignore => Ok(false),
            MessageAction::Reject => {
                let text = format!("the messages of member {from:x} are not this node's to send");
                Err(Status::permission_denied(text))
            }
        }
    }

    /// Passes the messages of a stream to raft, usually without waiting for replies, which would wake this
    /// thread once more for each message. A reply is awaited to slow the sender down if the mailbox is full
    /// or has too many bytes, and to pass on raft's refusal if the sender may have been removed.
    async fn process_stream(
        self,
        caller: Caller,
        mut requests: Streaming<ProcessRaftMessageRequest>,
    ) -> Result<(), Status> {
        let mut unconfirmed_bytes = 0;
        while let Some(ProcessRaftMessageRequest { message }) = requests.message().await? {
            let Some(message) = message else { continue };
            unconfirmed_bytes += prost::Message::encoded_len(&message);

            let may_be_removed = self.directory.group().status().member(message.from()).is_none();
            if unconfirmed_bytes > UNCONFIRMED_BYTES_MAX || may_be_removed {
                unconfirmed_bytes = 0;
                self.process_message(&caller, message).await?;
            } else if self.admit(&caller, &message)?
                && let Err(TrySendError::Full(back) | TrySendError::Closed(back)) =
                    self.peer.try_send(ProcessMessage(message))
            {
                self.process_message(&caller, back.0).await?;
            }
        }
        Ok(())
    }

    async fn process_message(
        &self,
        caller: &Caller,
        message: raftpb::Message,
    ) -> Result<(), Status> {
        if !self.admit(caller, &message)? {
            return Ok(());
        }
        let from = message.from();
        match self.peer.send(ProcessMessage(message)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(removed @ MemberRemoved)) => {
                self.directory.remove(from);
                Err(ErrorCode::MemberRemoved.add_to(Status::not_found(removed.to_string())))
            }
            Err(_) => Err(Status::unavailable("raft does not run here at the moment")),
        }
    }
}

/// The manager that calls.
struct Caller {
    /// Known for every network connection.
    peer: Peer,
    /// The address that it advertises.
    address: Option<String>,
}

fn caller<T>(request: &Request<T>) -> Result<Caller, Status> {
    let peer = request.extensions().get::<Peer>().cloned();
    let peer = peer.ok_or_else(|| Status::permission_denied("Permission denied: no peer info"))?;
    let address = request.metadata().get(ADDRESS).and_then(|address| address.to_str().ok());
    Ok(Caller { peer, address: address.map(str::to_owned) })
}

#[tonic::async_trait]
impl raft_server::Raft for Raft {
    async fn process_raft_message(
        &self,
        request: Request<ProcessRaftMessageRequest>,
    ) -> Result<Response<ProcessRaftMessageResponse>, Status> {
        let caller = caller(&request)?;
        if let Some(message) = request.into_inner().message {
            self.process_message(&caller, message).await?;
        }
        Ok(Response::new(ProcessRaftMessageResponse {}))
    }

    async fn resolve_address(
        &self,
        request: Request<ResolveAddressRequest>,
    ) -> Result<Response<ResolveAddressResponse>, Status> {
        let raft_id = request.into_inner().raft_id;
        let addr = self.directory.address(raft_id);
        let unknown = || Status::not_found("raft: member unknown");
        Ok(Response::new(ResolveAddressResponse { addr: addr.ok_or_else(unknown)? }))
    }

    async fn stream_raft_message(
        &self,
        request: Request<Streaming<StreamRaftMessageRequest>>,
    ) -> Result<Response<StreamRaftMessageResponse>, Status> {
        let caller = caller(&request)?;
        let (mut parts, mut assembly) = (request.into_inner(), ChunkAssembler::default());
        let unfit = |error| Status::invalid_argument(format!("{error}"));
        while let Some(part) = parts.message().await? {
            assembly.add(part.message).map_err(unfit)?;
        }
        let message = assembly.finish().map_err(unfit)?;
        self.process_message(&caller, message).await?;
        Ok(Response::new(StreamRaftMessageResponse {}))
    }
}

/// Serves the streams of other managers until `end`.
pub(super) struct Replication {
    pub(super) raft: Raft,
    pub(super) end: ShutdownSignal,
}

#[tonic::async_trait]
impl replication_server::Replication for Replication {
    type SendStream = ResponseStream<ProcessRaftMessageResponse>;

    async fn send(
        &self,
        request: Request<Streaming<ProcessRaftMessageRequest>>,
    ) -> Result<Response<Self::SendStream>, Status> {
        let processed = self.raft.clone().process_stream(caller(&request)?, request.into_inner());
        let failure = stream::once(processed).filter_map(|ended| async { ended.err().map(Err) });
        Ok(until_shutdown(failure.boxed(), self.end.clone()))
    }
}
