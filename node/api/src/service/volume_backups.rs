//! `swarm.v1.VolumeBackups`: carries the archives of local volumes between nodes and the client that has the backup.

use futures_util::StreamExt;
use protocol::swarm::{
    GroupPlacement, Handover, HandoverPlan, HandoverRequest, ListGroupsRequest,
    RestoreGroupRequest, RestoreGroupResponse, SaveGroupRequest, VolumeCatalog, VolumePart,
    volume_backups_server::VolumeBackups,
};
use tonic::{Request, Response, Status, Streaming};

use super::{
    control::checked,
    local_volumes::LocalVolumeService,
    server_probe,
    status::stopping,
    streams::{ResponseStream, messages},
};

#[tonic::async_trait]
impl VolumeBackups for LocalVolumeService {
    type SaveGroupStream = ResponseStream<VolumePart>;

    async fn list_groups(
        &self,
        request: Request<ListGroupsRequest>,
    ) -> Result<Response<VolumeCatalog>, Status> {
        Ok(Response::new(self.calls().await?.list_groups(request.into_inner())))
    }

    async fn save_group(
        &self,
        request: Request<SaveGroupRequest>,
    ) -> Result<Response<Self::SaveGroupStream>, Status> {
        let calls = self.calls().await?;
        self.respond(|parts| calls.save_group(request.into_inner(), parts)).await
    }

    async fn place_group(
        &self,
        request: Request<RestoreGroupRequest>,
    ) -> Result<Response<GroupPlacement>, Status> {
        checked(self.calls().await?.place_group(request.into_inner()).await).map(Response::new)
    }

    async fn plan_handover(
        &self,
        request: Request<HandoverRequest>,
    ) -> Result<Response<HandoverPlan>, Status> {
        let calls = self.calls().await?;
        let mut plan = checked(calls.plan_handover(request.get_ref()))?;

        if let Some(address) = calls.own_address_of(&request.get_ref().node_id)
            && server_probe::answers(address).await
        {
            plan.answering_address = address.to_string();
        }
        Ok(Response::new(plan))
    }

    async fn hand_over(
        &self,
        request: Request<HandoverRequest>,
    ) -> Result<Response<Handover>, Status> {
        checked(self.calls().await?.hand_over(request.into_inner()).await).map(Response::new)
    }

    /// Restores the group that the first message describes. A shutdown of this manager cancels the restore.
    async fn restore_group(
        &self,
        request: Request<Streaming<RestoreGroupRequest>>,
    ) -> Result<Response<RestoreGroupResponse>, Status> {
        let calls = self.calls().await?;
        let mut requests = messages(request);
        let restore = async {
            let first = requests.next().await.unwrap_or_default();
            let archives = requests.map(|request| request.part.unwrap_or_default());
            calls.restore_group(first, archives.boxed()).await
        };

        tokio::select! {
            biased;
            () = self.exec.end.clone() => Err(stopping()),
            result = restore => checked(result).map(Response::new),
        }
    }
}
