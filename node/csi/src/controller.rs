//! The controller service of a plugin, which the leader calls.

use std::collections::BTreeMap;

use actors_runtime::csi::{ControllerRequest, ControllerResponse, CsiController, PluginError};
use futures_util::future::LocalBoxFuture;
use protocol::csi::{
    self, ControllerGetCapabilitiesRequest, GetPluginCapabilitiesRequest,
    controller_client::ControllerClient, controller_service_capability::rpc,
    identity_client::IdentityClient, plugin_capability::service,
};
use tonic::transport::Channel;

use super::{CsiPlugin, RESPONSE_BYTES_MAX};

impl CsiController for CsiPlugin {
    fn call(
        &self,
        mut request: ControllerRequest,
    ) -> LocalBoxFuture<'static, Result<ControllerResponse, PluginError>> {
        let plugin = self.clone();
        Box::pin(async move {
            let channel = plugin.connect().await?;
            let services = plugin.services(channel.clone()).await?;
            if let ControllerRequest::Create(create) = &mut request
                && !services.contains(&service::Type::VolumeAccessibilityConstraints)
                && create.accessibility_requirements.take().is_some()
            {
                // Every node can reach the volumes of such a plugin, which meets any requirement.
                let (plugin, volume) = (&plugin.name, &create.name);
                tracing::warn!(plugin, volume, "CSI plugin has no topology, requirements not sent");
            }
            if services.contains(&service::Type::ControllerService)
                && plugin.supports(channel.clone(), &request).await?
            {
                return plugin.send(channel, request).await;
            }
            Ok(match request {
                // The volume exists already, and the operator has given its ID as the name.
                ControllerRequest::Create(create) => ControllerResponse::Created(csi::Volume {
                    volume_id: create.name,
                    volume_context: create.parameters,
                    ..csi::Volume::default()
                }),
                ControllerRequest::Publish(_) => ControllerResponse::Published(BTreeMap::new()),
                ControllerRequest::Unpublish(_) => ControllerResponse::Unpublished,
                ControllerRequest::Delete(_) => ControllerResponse::Deleted,
            })
        })
    }
}

impl CsiPlugin {
    /// Returns the optional parts that the plugin has.
    async fn services(&self, channel: Channel) -> Result<Vec<service::Type>, PluginError> {
        let mut identity = IdentityClient::new(channel);
        let call = identity.get_plugin_capabilities(GetPluginCapabilitiesRequest {});
        let capabilities = self.response("GetPluginCapabilities", call).await?.capabilities;
        Ok(capabilities.iter().filter_map(|one| one.service).map(|one| one.r#type()).collect())
    }

    /// Whether the controller service has the call for a request.
    async fn supports(
        &self,
        channel: Channel,
        request: &ControllerRequest,
    ) -> Result<bool, PluginError> {
        let needed = match request {
            ControllerRequest::Create(_) | ControllerRequest::Delete(_) => {
                rpc::Type::CreateDeleteVolume
            }
            ControllerRequest::Publish(_) | ControllerRequest::Unpublish(_) => {
                rpc::Type::PublishUnpublishVolume
            }
        };
        let mut client = ControllerClient::new(channel);
        let call = client.controller_get_capabilities(ControllerGetCapabilitiesRequest {});
        let capabilities = self.response("ControllerGetCapabilities", call).await?.capabilities;
        Ok(capabilities.iter().filter_map(|one| one.rpc).any(|rpc| rpc.r#type() == needed))
    }

    async fn send(
        &self,
        channel: Channel,
        request: ControllerRequest,
    ) -> Result<ControllerResponse, PluginError> {
        let mut client =
            ControllerClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
        Ok(match request {
            ControllerRequest::Create(request) => {
                let created = self.response("CreateVolume", client.create_volume(request)).await?;
                let volume = created.volume.filter(|volume| !volume.volume_id.is_empty());
                let missing = || self.failure("CreateVolume", "the response has no volume ID");
                ControllerResponse::Created(
                    volume.ok_or_else(missing).map_err(PluginError::Temporary)?,
                )
            }
            ControllerRequest::Publish(request) => {
                let call = client.controller_publish_volume(request);
                let published = self.response("ControllerPublishVolume", call).await?;
                ControllerResponse::Published(published.publish_context)
            }
            ControllerRequest::Unpublish(request) => {
                let call = client.controller_unpublish_volume(request);
                self.removal("ControllerUnpublishVolume", call).await?;
                ControllerResponse::Unpublished
            }
            ControllerRequest::Delete(request) => {
                self.removal("DeleteVolume", client.delete_volume(request)).await?;
                ControllerResponse::Deleted
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use protocol::csi::identity_server::{Identity, IdentityServer};
    use tokio::net::UnixListener;
    use tokio_stream::wrappers::UnixListenerStream;
    use tonic::{Request, Response, Status, transport::Server};

    use super::*;

    /// A plugin that only has a node service.
    struct NodeOnly;

    #[tonic::async_trait]
    impl Identity for NodeOnly {
        async fn get_plugin_capabilities(
            &self,
            _: Request<GetPluginCapabilitiesRequest>,
        ) -> Result<Response<csi::GetPluginCapabilitiesResponse>, Status> {
            Ok(Response::new(Default::default()))
        }
    }

    #[tokio::test]
    async fn plugin_without_a_controller_service_needs_no_call_once_it_is_reachable() {
        let folder = tempfile::tempdir().unwrap();
        let plugin = CsiPlugin { name: "shares".into(), socket: folder.path().join("s.sock") };
        let create = csi::CreateVolumeRequest { name: "data".into(), ..Default::default() };
        let create = ControllerRequest::Create(create);
        let error = plugin.call(create.clone()).await.unwrap_err().to_string();
        assert!(error.starts_with("CSI plugin shares is not reachable at /"), "{error}");
        let incoming = UnixListenerStream::new(UnixListener::bind(&plugin.socket).unwrap());
        let server = Server::builder().add_service(IdentityServer::new(NodeOnly));
        let calls = async {
            let volume = csi::Volume { volume_id: "data".into(), ..Default::default() };
            assert_eq!(plugin.call(create).await, Ok(ControllerResponse::Created(volume)));
            let publish = plugin.call(ControllerRequest::Publish(Default::default()));
            assert_eq!(publish.await, Ok(ControllerResponse::Published(BTreeMap::new())));
        };
        tokio::select! {
            biased;
            () = calls => {}
            ended = server.serve_with_incoming(incoming) => panic!("{ended:?}"),
        }
    }
}
