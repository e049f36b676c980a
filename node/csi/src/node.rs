//! The node service of a plugin, which the agent calls.

use std::{collections::BTreeMap, path::Path};

use actors_runtime::csi::PluginError;
use protocol::{
    csi::{
        self, NodeGetCapabilitiesRequest, NodeGetInfoRequest, NodeGetInfoResponse,
        node_client::NodeClient, node_service_capability::rpc,
    },
    wire::{NodeCsiInfo, VolumeAssignment, volume_access_mode::Sharing},
};
use tonic::{Code, Response, transport::Channel};

use super::{CsiPlugin, RESPONSE_BYTES_MAX};

impl CsiPlugin {
    /// Connects to the node service. Also returns whether the plugin stages volumes.
    async fn node_service(&self) -> Result<(NodeClient<Channel>, bool), PluginError> {
        let mut client =
            NodeClient::new(self.connect().await?).max_decoding_message_size(RESPONSE_BYTES_MAX);
        let call = client.node_get_capabilities(NodeGetCapabilitiesRequest {});
        let capabilities = self.response("NodeGetCapabilities", call).await?.capabilities;
        let mut calls = capabilities.iter().filter_map(|capability| capability.rpc);
        Ok((client, calls.any(|call| call.r#type() == rpc::Type::StageUnstageVolume)))
    }

    /// Returns what the plugin knows about this node. One that need not tell nodes apart gets
    /// `node_id` as its ID of the node.
    pub async fn node_info(&self, node_id: &str) -> Result<NodeCsiInfo, PluginError> {
        let (mut client, _) = self.node_service().await?;
        let call = async {
            client.node_get_info(NodeGetInfoRequest {}).await.or_else(|status| {
                let info = NodeGetInfoResponse { node_id: node_id.into(), ..Default::default() };
                (status.code() == Code::Unimplemented).then(|| Response::new(info)).ok_or(status)
            })
        };
        let info = self.response("NodeGetInfo", call).await?;
        if info.node_id.is_empty() {
            let error = self.failure("NodeGetInfo", "the response has no node ID");
            return Err(PluginError::Temporary(error));
        }
        Ok(NodeCsiInfo {
            plugin_name: self.name.clone(),
            node_id: info.node_id,
            max_volumes_per_node: info.max_volumes_per_node,
            accessible_topology: info.accessible_topology,
        })
    }

    /// Stages a volume in the directory `staged` if the plugin needs that, and publishes it at
    /// `published`.
    pub async fn publish(
        &self,
        volume: VolumeAssignment,
        secrets: BTreeMap<String, String>,
        [staged, published]: [&Path; 2],
    ) -> Result<(), PluginError> {
        let (mut client, is_staging) = self.node_service().await?;
        let access = volume.access_mode.as_ref();
        let request = csi::NodePublishVolumeRequest {
            volume_id: volume.volume_id,
            publish_context: volume.publish_context,
            staging_target_path: if is_staging { text(staged) } else { String::new() },
            target_path: text(published),
            volume_capability: Some(csi::capability(access)),
            readonly: access.is_some_and(|access| access.sharing() == Sharing::ReadOnly),
            secrets,
            volume_context: volume.volume_context,
        };
        if is_staging {
            let same = request.clone();
            let call = client.node_stage_volume(csi::NodeStageVolumeRequest {
                volume_id: same.volume_id,
                publish_context: same.publish_context,
                staging_target_path: same.staging_target_path,
                volume_capability: same.volume_capability,
                secrets: same.secrets,
                volume_context: same.volume_context,
            });
            self.response("NodeStageVolume", call).await?;
        }
        self.response("NodePublishVolume", client.node_publish_volume(request)).await.map(drop)
    }

    /// Undoes `publish`, however far that has come.
    pub async fn unpublish(
        &self,
        volume_id: String,
        [staged, published]: [&Path; 2],
    ) -> Result<(), PluginError> {
        let (mut client, is_staging) = self.node_service().await?;
        let call = client.node_unpublish_volume(csi::NodeUnpublishVolumeRequest {
            volume_id: volume_id.clone(),
            target_path: text(published),
        });
        self.removal("NodeUnpublishVolume", call).await?;
        if is_staging {
            let staging_target_path = text(staged);
            let request = csi::NodeUnstageVolumeRequest { volume_id, staging_target_path };
            self.removal("NodeUnstageVolume", client.node_unstage_volume(request)).await?;
        }
        Ok(())
    }
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
