//! `swarm.v1.LocalVolumes`, `VolumeData`, `VolumeMoves` and `SentFolders`: lists, compares, removes, moves, exports and
//! imports the volumes on the disks of nodes, and warns of missing data. It also changes bindings,
//! which tie a volume to the node that has its data.

use actors_manager::{
    control::{Error, logic::node},
    local_volumes::VolumeCalls,
};
use actors_sessions::node_calls::{NodeCallError, NodeCalls};
use futures_util::{StreamExt, TryFutureExt, stream};
use protocol::{
    local_volume::REMOVAL_WARNING_KEY,
    swarm::{
        ArchivePart, BindVolumeRequest, CancelMoveRequest, CompareFolderRequest,
        CompareFolderResponse, ExportVolumeRequest, FollowMoveRequest, ImportVolumeRequest,
        ListLocalVolumesRequest, ListLocalVolumesResponse, ListVolumeWarningsRequest,
        ListVolumeWarningsResponse, MoveProgress, RemoveLocalVolumeRequest,
        RemoveLocalVolumeResponse, VolumeChange, local_volumes_server::LocalVolumes,
        sent_folders_server::SentFolders, volume_data_server::VolumeData,
        volume_moves_server::VolumeMoves,
    },
};
use rand::rngs::StdRng;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming, metadata::MetadataValue};

use super::{
    Control,
    access::reach,
    control::checked,
    exec::{ExecService, status},
    status::{control_error, stopping},
    streams::{ResponseStream, messages, sent_by, until_shutdown},
};

/// How many messages of a move or an export may wait for the client.
const QUEUED_MESSAGES_MAX: usize = 4;

/// Serves the calls about the volumes of nodes.
#[derive(Clone)]
pub(super) struct LocalVolumeService {
    pub(super) control: Control,
    pub(super) exec: ExecService,
}

impl LocalVolumeService {
    /// Returns the operations on volumes for one call. Fails unless this manager is the leader.
    pub(super) async fn calls(&self) -> Result<VolumeCalls, Status> {
        self.control.read().await?;

        Ok(VolumeCalls {
            store: self.control.store(),
            broker: self.exec.handle.clone(),
            now: self.control.now(),
            random: rand::make_rng::<StdRng>().into(),
        })
    }

    pub(super) fn node_calls(&self) -> NodeCalls {
        self.exec.handle.node_calls()
    }

    /// Responds with the messages that `work` sends, and then with its error if it fails. The
    /// response drives the work, so the work ends when the client leaves.
    pub(super) async fn respond<T: Send + 'static, F>(
        &self,
        work: impl FnOnce(mpsc::Sender<T>) -> F,
    ) -> Result<Response<ResponseStream<T>>, Status>
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        let (sender, receiver) = mpsc::channel(QUEUED_MESSAGES_MAX);
        let responses = sent_by(work(sender).map_err(|error| control_error(&error)), receiver);
        let mut responses = until_shutdown(responses, self.exec.end.clone()).into_inner().fuse();

        // The first item is awaited here, so that an immediate error becomes the status of the
        // call. Except for moves, the audit log records no error within the stream.
        let first = responses.next().await.transpose()?;
        Ok(Response::new(stream::iter(first.map(Ok)).chain(responses).boxed()))
    }
}

/// Responds with the message that describes a change of a volume.
fn changed(result: Result<String, Error>) -> Result<Response<VolumeChange>, Status> {
    Ok(Response::new(VolumeChange { message: checked(result)? }))
}

#[tonic::async_trait]
impl LocalVolumes for LocalVolumeService {
    /// Lists the volumes of one node, which must exist, or of all nodes if `node_id` is empty.
    async fn list_local_volumes(
        &self,
        request: Request<ListLocalVolumesRequest>,
    ) -> Result<Response<ListLocalVolumesResponse>, Status> {
        let calls = self.calls().await?;
        let reach = reach(&calls.store.view(), request.extensions().get());
        let request = request.into_inner();
        if !request.searched_names.is_empty() {
            return calls.search(request.searched_names).await.map(Response::new).map_err(status);
        }

        let node_id = request.node_id.clone();
        let view = calls.store.view();
        let mut listed = calls.list(request).await.map_err(status)?;
        if let Some(reach) = reach {
            reach.narrow_volumes(&mut listed);
            listed.volumes.iter_mut().for_each(|volume| reach.hide_foreign_users(volume));
        }

        // The ID of a removed node stays valid while volumes are bound to that node.
        if !node_id.is_empty() && listed.volumes.is_empty() {
            checked(node::get(&view, &node_id))?;
        }
        Ok(Response::new(listed))
    }

    /// Has a node delete a volume. The outer result is the leader's check of the request, and the
    /// inner result is the outcome of asking the node.
    async fn remove_local_volume(
        &self,
        request: Request<RemoveLocalVolumeRequest>,
    ) -> Result<Response<RemoveLocalVolumeResponse>, Status> {
        let calls = self.calls().await?;
        let request = request.into_inner();
        checked(node::get(&calls.store.view(), &request.node_id))?;

        match checked(calls.remove(request).await)? {
            Ok(warning) => Ok(removal_response(warning)),
            // The node may have deleted the volume already. The code is not `Unavailable`, because
            // clients would repeat the call, and could delete a new volume with the same name.
            Err(NodeCallError::Broker(error)) => Err(Status::aborted(error.to_string())),
            Err(error) => Err(Status::failed_precondition(error.to_string())),
        }
    }
}

/// Clients accept 16 KiB of metadata, and a warning contains host names, which can be longer.
const WARNING_CHARS_MAX: usize = 2000;

fn removal_response(warning: Option<String>) -> Response<RemoveLocalVolumeResponse> {
    let mut response = Response::new(RemoveLocalVolumeResponse {});
    if let Some(warning) = warning {
        let shortened: String = warning.chars().take(WARNING_CHARS_MAX).collect();
        let value = MetadataValue::from_bytes(shortened.as_bytes());
        response.metadata_mut().insert_bin(REMOVAL_WARNING_KEY, value);
    }
    response
}

#[tonic::async_trait]
impl VolumeData for LocalVolumeService {
    type MoveVolumeStream = ResponseStream<MoveProgress>;
    type ExportVolumeStream = ResponseStream<ArchivePart>;

    /// Returns warnings about tasks of a service whose local volumes do not have the data that a user would expect
    /// from the spec. Such a volume exists separately on each node.
    async fn list_volume_warnings(
        &self,
        request: Request<ListVolumeWarningsRequest>,
    ) -> Result<Response<ListVolumeWarningsResponse>, Status> {
        let warnings = self.calls().await?.warnings(&request.into_inner().service_id).await;
        checked(warnings).map(Response::new)
    }

    /// Moves the data of a volume to another node, and streams the progress to the client.
    async fn move_volume(
        &self,
        request: Request<BindVolumeRequest>,
    ) -> Result<Response<Self::MoveVolumeStream>, Status> {
        let calls = self.calls().await?;
        self.respond(|progress| calls.move_volume(request.into_inner(), progress)).await
    }

    /// Binds a volume to the copy that a node already has, without moving any data.
    async fn use_volume(
        &self,
        request: Request<BindVolumeRequest>,
    ) -> Result<Response<VolumeChange>, Status> {
        changed(self.calls().await?.use_copy(request.into_inner()).await)
    }

    /// Removes the bindings of a volume to a node, without deleting any data.
    async fn release_volume(
        &self,
        request: Request<BindVolumeRequest>,
    ) -> Result<Response<VolumeChange>, Status> {
        changed(self.calls().await?.release(request.into_inner()).await)
    }

    /// Streams the content of a volume as a tar archive, which `import_volume` accepts.
    async fn export_volume(
        &self,
        request: Request<ExportVolumeRequest>,
    ) -> Result<Response<Self::ExportVolumeStream>, Status> {
        let calls = self.calls().await?;
        self.respond(|parts| calls.export(request.into_inner(), parts)).await
    }

    /// Fills a volume from the archive that the client streams. A shutdown of this manager cancels
    /// the import.
    async fn import_volume(
        &self,
        request: Request<Streaming<ImportVolumeRequest>>,
    ) -> Result<Response<VolumeChange>, Status> {
        let calls = self.calls().await?;
        let mut requests = messages(request);
        let import = async {
            // The first message names the volume, and the others carry the archive.
            let first = requests.next().await.unwrap_or_default();
            let archive = requests.map(|request| request.part.unwrap_or_default());
            calls.import(first, archive.boxed()).await
        };

        tokio::select! {
            biased;
            () = self.exec.end.clone() => Err(stopping()),
            result = import => changed(result),
        }
    }
}

#[tonic::async_trait]
impl VolumeMoves for LocalVolumeService {
    type FollowMoveStream = ResponseStream<MoveProgress>;

    /// Streams the progress of a stored move. The move does not depend on this call.
    async fn follow_move(
        &self,
        request: Request<FollowMoveRequest>,
    ) -> Result<Response<Self::FollowMoveStream>, Status> {
        let calls = self.calls().await?;
        self.respond(|progress| calls.follow_move(request.into_inner().move_id, progress)).await
    }

    /// Ends a move that has not committed.
    async fn cancel_move(
        &self,
        request: Request<CancelMoveRequest>,
    ) -> Result<Response<VolumeChange>, Status> {
        changed(self.calls().await?.cancel_move(request.into_inner()).await)
    }
}

#[tonic::async_trait]
impl SentFolders for LocalVolumeService {
    async fn compare_folder(
        &self,
        request: Request<CompareFolderRequest>,
    ) -> Result<Response<CompareFolderResponse>, Status> {
        let comparison = self.calls().await?.compare_folder(request.into_inner()).await;
        Ok(Response::new(checked(comparison)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_warning_fits_into_the_metadata() {
        let response = removal_response(Some("€".repeat(100_000)));

        let warning = response.metadata().get_bin(REMOVAL_WARNING_KEY).unwrap();
        assert!(warning.as_encoded_bytes().len() < 12 * 1024);
    }
}
