//! `swarm.v1.Exec` and `ExecBroker`: exec sessions for clients, and for agents. Only the leader
//! answers.

use actors_sessions::exec::{Error, ExecBrokerHandle};
use actors_state::api::Caller;
use futures_util::{StreamExt, TryStreamExt};
use protocol::{
    error_code::ErrorCode,
    operator::resource_name,
    swarm::{
        ExecInput, ExecOffer, ExecOutput, ListenExecsRequest, exec_broker_server, exec_server,
    },
};
use tonic::{Request, Response, Status, Streaming};

use super::{
    ShutdownSignal,
    access::{caller, calling_node},
    status::stopping,
    streams::{ResponseStream, messages, until_shutdown},
};

/// The largest encoded message in a session. A larger one ends the session.
pub(super) const EXEC_BYTES_MAX: usize = 256 << 10;

/// Passes calls to this manager's exec broker, which runs only while the manager leads.
#[derive(Clone)]
pub struct ExecService {
    pub(super) handle: ExecBrokerHandle,
    pub(super) end: ShutdownSignal,
}

impl ExecService {
    /// Calls fail while `handle` has no exec broker. All calls end with `end`.
    pub fn new(handle: ExecBrokerHandle, end: ShutdownSignal) -> Self {
        Self { handle, end }
    }

    /// Waits for the answer of the broker, which waits for the first message of the caller.
    async fn opened<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, Status> {
        tokio::select! {
            biased;
            () = self.end.clone() => Err(stopping()),
            opened = call => opened.map_err(status),
        }
    }
}

/// Returns the status of a refused or interrupted call.
pub(super) fn status(error: Error) -> Status {
    let text = error.to_string();
    match error {
        Error::NoCommand | Error::NulCharacter | Error::CommandTooLarge(_) => {
            Status::invalid_argument(text)
        }
        Error::UnknownTask(_) | Error::UnknownSession => Status::not_found(text),
        Error::SwitchedOff
        | Error::NotRunning(..)
        | Error::NotKept(_)
        | Error::OutdatedData(_)
        | Error::NodeDown(_)
        | Error::EngineNode(_) => Status::failed_precondition(text),
        Error::NoAnswer(_) => Status::deadline_exceeded(text),
        Error::TooManySessions => Status::resource_exhausted(text),
        Error::AgentLost => Status::aborted(text),
        Error::Stopped => ErrorCode::NotLeader.add_to(Status::unavailable(text)),
    }
}

#[tonic::async_trait]
impl exec_server::Exec for ExecService {
    type RunStream = ResponseStream<ExecOutput>;

    async fn run(
        &self,
        request: Request<Streaming<ExecInput>>,
    ) -> Result<Response<Self::RunStream>, Status> {
        let caller = match caller(&request)? {
            Caller::Operator { name, .. } => resource_name(&name).into(),
            Caller::LocalNode(_) | Caller::Node { .. } | Caller::Expired(_) | Caller::Anonymous => {
                calling_node(&request)?
            }
        };
        let outputs = self.opened(self.handle.run(caller, messages(request))).await?;
        Ok(until_shutdown(outputs.map_err(status), self.end.clone()))
    }
}

#[tonic::async_trait]
impl exec_broker_server::ExecBroker for ExecService {
    type ListenExecsStream = ResponseStream<ExecOffer>;
    type AttachStream = ResponseStream<ExecInput>;

    async fn listen_execs(
        &self,
        request: Request<ListenExecsRequest>,
    ) -> Result<Response<Self::ListenExecsStream>, Status> {
        let offers = self.handle.listen(calling_node(&request)?).await.map_err(status)?;
        Ok(until_shutdown(offers.map_err(status), self.end.clone()))
    }

    async fn attach(
        &self,
        request: Request<Streaming<ExecOutput>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        let node = calling_node(&request)?;
        let inputs = self.opened(self.handle.attach_agent(node, messages(request))).await?;
        Ok(until_shutdown(inputs.map(Ok), self.end.clone()))
    }
}
