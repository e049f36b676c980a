//! `swarm.v1.LocalVolumes`: the leader asks agents through its exec broker.

use actors_manager::control::logic::node;
use actors_sessions::exec::{ExecBrokerHandle, QuestionError};
use protocol::swarm::{
    ListLocalVolumesRequest, ListLocalVolumesResponse, RemoveLocalVolumeRequest,
    RemoveLocalVolumeResponse, local_volumes_server::LocalVolumes,
};
use tonic::{Request, Response, Status};

use super::{Control, exec::status, status::control_error};

/// Lists and removes the volumes of nodes.
pub(super) struct LocalVolumeService {
    pub(super) control: Control,
    pub(super) broker: ExecBrokerHandle,
}

#[tonic::async_trait]
impl LocalVolumes for LocalVolumeService {
    async fn list_local_volumes(
        &self,
        request: Request<ListLocalVolumesRequest>,
    ) -> Result<Response<ListLocalVolumesResponse>, Status> {
        let (view, request) = (self.control.read().await?, request.into_inner());
        if !request.node_id.is_empty() {
            node::get(&view, &request.node_id).map_err(|error| control_error(&error))?;
        }
        self.broker.list_volumes(&view, request).await.map(Response::new).map_err(status)
    }

    async fn remove_local_volume(
        &self,
        request: Request<RemoveLocalVolumeRequest>,
    ) -> Result<Response<RemoveLocalVolumeResponse>, Status> {
        let (view, request) = (self.control.read().await?, request.into_inner());
        node::get(&view, &request.node_id).map_err(|error| control_error(&error))?;
        match self.broker.remove_volume(&view, request).await {
            Ok(()) => Ok(Response::new(RemoveLocalVolumeResponse {})),
            // Not the code of a manager that does not lead: a repeated call could delete a new volume.
            Err(QuestionError::Broker(error)) => Err(Status::aborted(error.to_string())),
            Err(error) => Err(Status::failed_precondition(error.to_string())),
        }
    }
}
