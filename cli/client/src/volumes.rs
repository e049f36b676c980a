//! Finds cluster volumes and local volumes. Also provides the client for the data of local volumes.

use protocol::{
    local_volume::REMOVAL_WARNING_KEY,
    swarm::{
        ListLocalVolumesRequest, ListLocalVolumesResponse, LocalVolume, RemoveLocalVolumeRequest,
        local_volumes_client::LocalVolumesClient, volume_backups_client::VolumeBackupsClient,
        volume_data_client::VolumeDataClient, volume_moves_client::VolumeMovesClient,
    },
    wire::{ListVolumesRequest, Volume, list_volumes_request::Filters},
};
use tonic::{Code, Status, transport::Channel};

use crate::{Client, Error, connect::ANSWER_BYTES_MAX, resolve::NodeNames};

fn failed(status: Status) -> Error {
    Error::of_call("local volumes", status)
}

impl Client {
    pub async fn cluster_volumes(&mut self, filters: Filters) -> Result<Vec<Volume>, Error> {
        let request = ListVolumesRequest { filters: Some(filters) };
        Ok(self.control.list_volumes(request).await?.into_inner().volumes)
    }

    /// Finds a cluster volume by its ID, else by its name.
    pub async fn cluster_volume(&mut self, name: &str) -> Result<Option<Volume>, Error> {
        let request = protocol::wire::GetVolumeRequest { volume_id: name.to_owned() };
        match self.control.get_volume(request).await {
            Err(status) if status.code() == Code::NotFound => {}
            found => return Ok(found?.into_inner().volume),
        }
        let filters = Filters { names: vec![name.to_owned()], ..Filters::default() };
        Ok(self.cluster_volumes(filters).await?.pop())
    }

    /// Returns the local volumes of one node or of all, with a warning for each node that did not answer.
    pub async fn local_volumes(
        &mut self,
        node: Option<&str>,
    ) -> Result<ListLocalVolumesResponse, Error> {
        self.list_local_volumes(node, ListLocalVolumesRequest::default()).await
    }

    /// Returns the local volumes with their sizes and last writes, for which the nodes read their folders.
    pub async fn measured_local_volumes(
        &mut self,
        node: Option<&str>,
    ) -> Result<ListLocalVolumesResponse, Error> {
        let options = ListLocalVolumesRequest { with_usage: true, ..Default::default() };
        self.list_local_volumes(node, options).await
    }

    /// Returns the local volumes of all nodes. Those of sent folders have the paths that count as data.
    pub async fn local_volumes_with_data_paths(
        &mut self,
    ) -> Result<ListLocalVolumesResponse, Error> {
        let options = ListLocalVolumesRequest { with_data_paths: true, ..Default::default() };
        self.list_local_volumes(None, options).await
    }

    /// Returns the volumes that are still bound to a node which has been removed.
    pub async fn volumes_of_removed_node(
        &self,
        node_id: String,
    ) -> Result<Vec<LocalVolume>, Error> {
        let request = ListLocalVolumesRequest { node_id, ..Default::default() };
        match self.local_volumes_client().list_local_volumes(request).await {
            Ok(answer) => Ok(answer.into_inner().volumes),
            // Nothing is bound to the node, or the leader is Docker.
            Err(status) if [Code::NotFound, Code::Unimplemented].contains(&status.code()) => {
                Ok(Vec::new())
            }
            Err(status) => Err(failed(status)),
        }
    }

    async fn list_local_volumes(
        &mut self,
        node: Option<&str>,
        options: ListLocalVolumesRequest,
    ) -> Result<ListLocalVolumesResponse, Error> {
        let node_id = match node {
            Some(node) => self.node(node).await?.id,
            None => String::new(),
        };
        let mut client = self.local_volumes_client();
        let request = ListLocalVolumesRequest { node_id, ..options };
        match client.list_local_volumes(request).await {
            // SwarmKit's managers have cluster volumes only.
            Err(status) if status.code() == Code::Unimplemented && node.is_none() => {
                let warnings = vec![failed(status).to_string()];
                Ok(ListLocalVolumesResponse { warnings, ..Default::default() })
            }
            answer => Ok(answer.map_err(failed)?.into_inner()),
        }
    }

    /// Asks which of these volumes no node has.
    pub async fn search_local_volumes(
        &self,
        searched_names: Vec<String>,
    ) -> Result<ListLocalVolumesResponse, Error> {
        let request = ListLocalVolumesRequest { searched_names, ..Default::default() };
        let answer = self.local_volumes_client().list_local_volumes(request).await;
        Ok(answer.map_err(failed)?.into_inner())
    }

    /// Deletes a copy of a local volume. Returns warnings about the tasks that had their data there.
    pub async fn remove_local_volume(
        &self,
        request: RemoveLocalVolumeRequest,
    ) -> Result<Vec<String>, Error> {
        let answer = self.local_volumes_client().remove_local_volume(request).await;
        let response = answer.map_err(failed)?;

        let values = response.metadata().get_all_bin(REMOVAL_WARNING_KEY);
        let warnings = values.iter().filter_map(|value| value.to_bytes().ok());
        Ok(warnings.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).collect())
    }

    /// Returns a client that binds, moves, exports and imports local volumes.
    pub fn volume_data(&self) -> VolumeDataClient<Channel> {
        VolumeDataClient::new(self.channel.clone())
    }

    /// Returns a client that follows and cancels the moves of local volumes.
    pub fn volume_moves(&self) -> VolumeMovesClient<Channel> {
        VolumeMovesClient::new(self.channel.clone())
    }

    /// Returns a client that saves and restores the volumes of a backup.
    pub fn volume_backups(&self) -> VolumeBackupsClient<Channel> {
        VolumeBackupsClient::new(self.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    fn local_volumes_client(&self) -> LocalVolumesClient<Channel> {
        LocalVolumesClient::new(self.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Returns the names of the nodes that have these volumes.
    pub async fn volume_nodes(&mut self, cluster: &[Volume], local: &[LocalVolume]) -> NodeNames {
        let statuses = cluster.iter().flat_map(|volume| &volume.publish_status);
        let ids = statuses.map(|status| &*status.node_id);
        let mut names = NodeNames::default();
        names.request(self, ids.chain(local.iter().map(|volume| &*volume.node_id))).await;
        names
    }
}
