//! `docker.swarmkit.v1.Dispatcher`: passes the calls of agents to this manager's dispatcher, which
//! runs only while the manager leads.

mod task_list;

use actix::Message;
use actors_runtime::supervision::{Address, Closed};
use actors_sessions::dispatcher::{
    self, CheckSession, DispatcherHandle, Error, OpenAssignments, OpenSession, UpdateTaskStatus,
    UpdateVolumeStatus,
};
use futures_util::{StreamExt, stream};
use node_transport::{managers::session_peers::SessionPeers, remote::MemberAddresses};
use prost::Message as _;
use protocol::{
    error_code::ErrorCode,
    id::{NodeId, SessionId},
    wire::{
        AssignmentsMessage, AssignmentsRequest, HeartbeatRequest, HeartbeatResponse,
        SessionMessage, SessionRequest, TasksMessage, TasksRequest, UpdateTaskStatusRequest,
        UpdateTaskStatusResponse, UpdateVolumeStatusRequest, UpdateVolumeStatusResponse,
        dispatcher_server,
    },
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use self::task_list::TaskList;
use super::{
    ShutdownSignal,
    access::{LocalAddress, calling_address, calling_node},
    streams::ResponseStream,
};

/// The largest encoded description of a node. It is stored with the node and sent in lists of nodes.
const DESCRIPTION_BYTES_MAX: usize = 256 << 10;

/// The status text of streams that end because the dispatcher or the manager stops.
const DISCONNECT: &str = "node must disconnect";

/// Passes the calls of agents to the dispatcher.
#[derive(Clone)]
pub struct Dispatcher {
    pub(super) handle: DispatcherHandle,
    places: SessionPeers,
    /// Resolves when the daemon ends. Sessions have no other end.
    end: ShutdownSignal,
}

impl Dispatcher {
    /// Calls fail while `handle` has no dispatcher. `own` is this node, and `directory` has the
    /// addresses of the other managers. All streams end with `end`.
    pub fn new(
        handle: DispatcherHandle,
        own: NodeId,
        directory: MemberAddresses,
        end: ShutdownSignal,
    ) -> Self {
        Self { handle, places: SessionPeers::new(own, directory), end }
    }

    pub(super) fn dispatcher(&self) -> Result<Address<dispatcher::Dispatcher>, Status> {
        self.handle.dispatcher().ok_or_else(|| refused(&Error::Stopped))
    }

    /// Returns the messages of the dispatcher, followed by the status with which they ended.
    fn stream<T: Send + 'static>(
        &self,
        dispatcher: Address<dispatcher::Dispatcher>,
        of: CheckSession,
        messages: mpsc::Receiver<T>,
    ) -> ResponseStream<T> {
        let messages = ReceiverStream::new(messages).map(Ok);
        let why = async move {
            Err(match dispatcher.send(of).await {
                Ok(Err(error)) => refused(&error),
                // The dispatcher has stopped, or the node has opened the stream again.
                Ok(Ok(())) | Err(Closed) => Status::aborted(DISCONNECT),
            })
        };
        let all = messages.chain(stream::once(why)).take_until(self.end.clone());
        all.chain(stream::once(async { Err(Status::aborted(DISCONNECT)) })).boxed()
    }

    async fn assigned(
        &self,
        node: NodeId,
        session: SessionId,
    ) -> Result<ResponseStream<AssignmentsMessage>, Status> {
        let dispatcher = self.dispatcher()?;
        let of = CheckSession { node: node.clone(), session: session.clone() };
        let messages = ask(&dispatcher, OpenAssignments { node, session }).await?;
        Ok(self.stream(dispatcher, of, messages))
    }
}

async fn ask<M, T>(dispatcher: &Address<dispatcher::Dispatcher>, message: M) -> Result<T, Status>
where
    dispatcher::Dispatcher: actix::Handler<M>,
    M: Message<Result = Result<T, Error>> + Send + 'static,
    T: Send + 'static,
{
    let answer = dispatcher.send(message).await.unwrap_or(Err(Error::Stopped));
    answer.map_err(|error| refused(&error))
}

/// Returns the status of a refused call.
fn refused(error: &Error) -> Status {
    let text = error.to_string();
    match error {
        Error::NotRegistered => Status::not_found(text),
        Error::SessionInvalid => Status::invalid_argument(text),
        Error::NodeNotFound => Status::unknown(text),
        Error::TooManyRegistrations(_) | Error::SessionInUse(_) => Status::unavailable(text),
        Error::Duplicate { .. } => Status::already_exists(text),
        Error::NotAssigned => ErrorCode::TaskNotAssigned.add_to(Status::permission_denied(text)),
        Error::Stopped => Status::aborted(text),
    }
}

#[tonic::async_trait]
impl dispatcher_server::Dispatcher for Dispatcher {
    type SessionStream = ResponseStream<SessionMessage>;
    type AssignmentsStream = ResponseStream<AssignmentsMessage>;
    type TasksStream = ResponseStream<TasksMessage>;

    async fn session(
        &self,
        request: Request<SessionRequest>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let (node, addr) = (calling_node(&request)?, calling_address(&request));
        let here = request.extensions().get::<LocalAddress>().map(|LocalAddress(here)| *here);
        let request = request.into_inner();
        if request.description.as_ref().is_some_and(|it| it.encoded_len() > DESCRIPTION_BYTES_MAX) {
            let text = format!("a node's description has {DESCRIPTION_BYTES_MAX} bytes at most");
            return Err(Status::invalid_argument(text));
        }
        let dispatcher = self.dispatcher()?;
        let opened = OpenSession { node: node.clone(), addr, request };
        let mut messages = ask(&dispatcher, opened).await?;
        // The first message contains the session ID, which is needed to find out why the stream ended.
        let first = messages.recv().await.ok_or_else(|| refused(&Error::SessionInvalid))?;
        let of = CheckSession { node, session: first.session_id.as_str().into() };
        let rest = self.stream(dispatcher, of, messages);
        let places = self.places.clone();
        let sent = stream::once(async { Ok(first) }).chain(rest);
        let sent =
            sent.map(move |message| message.map(|message| places.fill_addresses(*message, here)));
        Ok(Response::new(sent.boxed()))
    }

    async fn heartbeat(
        &self,
        request: Request<HeartbeatRequest>,
    ) -> Result<Response<HeartbeatResponse>, Status> {
        let node = calling_node(&request)?;
        let session = request.into_inner().session_id.into();
        let recorded = self.handle.heartbeat(&node, &session);
        let period = recorded.map_err(|error| refused(&error))?;
        let period = prost_types::Duration::try_from(period).ok();
        Ok(Response::new(HeartbeatResponse { period }))
    }

    async fn update_task_status(
        &self,
        request: Request<UpdateTaskStatusRequest>,
    ) -> Result<Response<UpdateTaskStatusResponse>, Status> {
        let node = calling_node(&request)?;
        let update = UpdateTaskStatus::new(node, request.into_inner());
        ask(&self.dispatcher()?, update).await?;
        Ok(Response::new(UpdateTaskStatusResponse {}))
    }

    async fn update_volume_status(
        &self,
        request: Request<UpdateVolumeStatusRequest>,
    ) -> Result<Response<UpdateVolumeStatusResponse>, Status> {
        let node = calling_node(&request)?;
        ask(&self.dispatcher()?, UpdateVolumeStatus { node, request: request.into_inner() })
            .await?;
        Ok(Response::new(UpdateVolumeStatusResponse {}))
    }

    async fn assignments(
        &self,
        request: Request<AssignmentsRequest>,
    ) -> Result<Response<Self::AssignmentsStream>, Status> {
        let node = calling_node(&request)?;
        let session = request.into_inner().session_id.into();
        self.assigned(node, session).await.map(Response::new)
    }

    async fn tasks(
        &self,
        request: Request<TasksRequest>,
    ) -> Result<Response<Self::TasksStream>, Status> {
        let node = calling_node(&request)?;
        let session = request.into_inner().session_id.into();
        let assigned = self.assigned(node, session).await?;
        let mut listing = TaskList::default();
        let lists = assigned.map(move |message| message.map(|message| listing.apply(message)));
        Ok(Response::new(lists.boxed()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_for_a_task_of_another_node_has_a_code() {
        assert_eq!(ErrorCode::of(&refused(&Error::NotAssigned)), Some(ErrorCode::TaskNotAssigned));
    }
}
