//! `docker.swarmkit.v1.Health`: whether a service of this manager is ready.

use protocol::wire::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus, health_server,
};
use tonic::{Request, Response, Status};

use super::RaftReader;

/// The name of the control API on the control socket.
const CONTROL: &str = "ControlAPI";

/// The name that other managers check on the port for other nodes.
pub(super) const RAFT: &str = "Raft";

/// Answers for the manager as a whole, and for the main service of a listener.
#[derive(Clone)]
pub enum Health {
    /// On the control socket: the control API is ready while raft has a leader.
    Control(RaftReader),
    /// On the port for other nodes: raft is always ready. A joining manager reports this before it
    /// can process messages, because the leader checks it first.
    Raft,
}

#[tonic::async_trait]
impl health_server::Health for Health {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let is_ready = match (request.into_inner().service.as_str(), self) {
            ("", _) | (RAFT, Self::Raft) => true,
            (CONTROL, Self::Control(leadership)) => leadership.has_leader().await,
            _ => return Err(Status::not_found("unknown service")),
        };
        let status = if is_ready { ServingStatus::Serving } else { ServingStatus::NotServing };
        Ok(Response::new(HealthCheckResponse { status: status.into() }))
    }
}
