//! `docker.swarmkit.v1.Raft`: passes messages of other managers to the raft actor.

use actors_runtime::supervision::Recipient;
use actors_state::raft::{MemberRemoved, MessageAction, ProcessMessage};
use node_transport::remote::{ADDRESS, ChunkAssembler, MemberAddresses, Peer};
use protocol::{
    error_code::ErrorCode,
    raftpb,
    wire::{
        ProcessRaftMessageRequest, ProcessRaftMessageResponse, ResolveAddressRequest,
        ResolveAddressResponse, StreamRaftMessageRequest, StreamRaftMessageResponse, raft_server,
    },
};
use tonic::{Request, Response, Status, Streaming};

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

    async fn process_message(
        &self,
        caller: &Caller,
        message: raftpb::Message,
    ) -> Result<(), Status> {
        let Caller { peer: caller, address } = caller;
        let group = self.directory.group().status();
        let from = message.from.unwrap_or_default();
        let named = caller.certificate.as_ref().map(|shown| shown.subject.node_id.as_str());
        match group.classify_message(&message, named) {
            MessageAction::Process => {
                if let Some(node_id) = named {
                    self.directory.record_advertised(from, node_id, address.as_deref());
                }
                self.directory.record_source_ip(from, caller.address.ip());
            }
            MessageAction::Ignore => return Ok(()),
            MessageAction::Reject => {
                let text = format!("the messages of member {from:x} are not this node's to send");
                return Err(Status::permission_denied(text));
            }
        }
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
