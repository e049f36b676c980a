//! Tests of the client against a plugin on a Unix socket.

use actors_runtime::csi::{ControllerRequest, ControllerResponse};
use protocol::{
    csi::{
        controller_server::{Controller, ControllerServer},
        identity_server::{Identity, IdentityServer},
        node_server::{Node, NodeServer},
        plugin_capability::service::Type,
        *,
    },
    wire::{Topology, TopologyRequirement},
};
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Request, transport::Server};

use super::*;

#[test]
fn plugins_have_a_name_and_an_absolute_socket() {
    let plugin = CsiPlugin { name: "nfs".into(), socket: "/run/a=b.sock".into() };
    for text in ["nfs=/run/a=b.sock", "nfs=unix:///run/a=b.sock"] {
        assert_eq!(text.parse(), Ok(plugin.clone()));
    }
    for text in ["", "nfs", "nfs=", "=/run/a.sock", "nfs=a.sock", "nfs=tcp://a:1"] {
        assert_eq!(text.parse::<CsiPlugin>(), Err(InvalidCsiPlugin), "{text}");
    }
}

/// A plugin with all optional calls. It creates a volume in the topologies that it is asked for.
#[derive(Clone, Copy)]
struct ScriptedPlugin {
    /// The call that fails, and how.
    failure: Option<(&'static str, Code)>,
    has_topology: bool,
}

type Answer<T> = Result<Response<T>, Status>;

impl ScriptedPlugin {
    fn answer<T: Default>(self, method: &str) -> Answer<T> {
        match self.failure.filter(|(failing, _)| *failing == method) {
            Some((_, code)) => Err(Status::new(code, "no")),
            None => Ok(Response::new(T::default())),
        }
    }

    /// Serves while `calls` runs.
    async fn serve<T>(self, calls: impl AsyncFnOnce(&CsiPlugin) -> T) -> T {
        let folder = tempfile::tempdir().unwrap();
        let plugin = CsiPlugin { name: "disks".into(), socket: folder.path().join("s.sock") };
        let incoming = UnixListenerStream::new(UnixListener::bind(&plugin.socket).unwrap());
        let server = Server::builder()
            .add_service(IdentityServer::new(self))
            .add_service(ControllerServer::new(self))
            .add_service(NodeServer::new(self));
        tokio::select! {
            biased;
            result = Box::pin(calls(&plugin)) => result,
            ended = Box::pin(server.serve_with_incoming(incoming)) => panic!("{ended:?}"),
        }
    }
}

#[tonic::async_trait]
impl Identity for ScriptedPlugin {
    async fn get_plugin_capabilities(
        &self,
        _: Request<GetPluginCapabilitiesRequest>,
    ) -> Answer<GetPluginCapabilitiesResponse> {
        let topology = self.has_topology.then_some(Type::VolumeAccessibilityConstraints);
        let services = topology.into_iter().chain([Type::ControllerService]);
        let services = services.map(|one| Some(plugin_capability::Service { r#type: one.into() }));
        let capabilities = services.map(|service| PluginCapability { service }).collect();
        Ok(Response::new(GetPluginCapabilitiesResponse { capabilities }))
    }
}

#[tonic::async_trait]
impl Controller for ScriptedPlugin {
    async fn controller_get_capabilities(
        &self,
        _: Request<ControllerGetCapabilitiesRequest>,
    ) -> Answer<ControllerGetCapabilitiesResponse> {
        let calls = [1, 2].map(|r#type| Some(controller_service_capability::Rpc { r#type }));
        let capabilities = calls.map(|rpc| ControllerServiceCapability { rpc }).into();
        Ok(Response::new(ControllerGetCapabilitiesResponse { capabilities }))
    }

    async fn create_volume(
        &self,
        request: Request<CreateVolumeRequest>,
    ) -> Answer<CreateVolumeResponse> {
        self.answer::<()>("CreateVolume")?;
        let asked = request.into_inner().accessibility_requirements.unwrap_or_default();
        let (volume_id, accessible_topology) = ("made".into(), asked.requisite);
        let volume = Some(Volume { volume_id, accessible_topology, ..Default::default() });
        Ok(Response::new(CreateVolumeResponse { volume }))
    }

    async fn delete_volume(&self, _: Request<DeleteVolumeRequest>) -> Answer<DeleteVolumeResponse> {
        self.answer("DeleteVolume")
    }

    async fn controller_publish_volume(
        &self,
        _: Request<ControllerPublishVolumeRequest>,
    ) -> Answer<ControllerPublishVolumeResponse> {
        self.answer("ControllerPublishVolume")
    }

    async fn controller_unpublish_volume(
        &self,
        _: Request<ControllerUnpublishVolumeRequest>,
    ) -> Answer<ControllerUnpublishVolumeResponse> {
        self.answer("ControllerUnpublishVolume")
    }
}

#[tonic::async_trait]
impl Node for ScriptedPlugin {
    async fn node_get_capabilities(
        &self,
        _: Request<NodeGetCapabilitiesRequest>,
    ) -> Answer<NodeGetCapabilitiesResponse> {
        let rpc = Some(node_service_capability::Rpc { r#type: 1 });
        let capabilities = vec![NodeServiceCapability { rpc }];
        Ok(Response::new(NodeGetCapabilitiesResponse { capabilities }))
    }

    async fn node_get_info(&self, _: Request<NodeGetInfoRequest>) -> Answer<NodeGetInfoResponse> {
        self.answer("NodeGetInfo")
    }

    async fn node_stage_volume(
        &self,
        _: Request<NodeStageVolumeRequest>,
    ) -> Answer<NodeStageVolumeResponse> {
        self.answer("NodeStageVolume")
    }

    async fn node_unstage_volume(
        &self,
        _: Request<NodeUnstageVolumeRequest>,
    ) -> Answer<NodeUnstageVolumeResponse> {
        self.answer("NodeUnstageVolume")
    }

    async fn node_publish_volume(
        &self,
        _: Request<NodePublishVolumeRequest>,
    ) -> Answer<NodePublishVolumeResponse> {
        self.answer("NodePublishVolume")
    }

    async fn node_unpublish_volume(
        &self,
        _: Request<NodeUnpublishVolumeRequest>,
    ) -> Answer<NodeUnpublishVolumeResponse> {
        self.answer("NodeUnpublishVolume")
    }
}

/// Runs the operation that contains a call.
async fn operate(plugin: &CsiPlugin, method: &str) -> Result<(), PluginError> {
    let paths = ["/staged".as_ref(), "/published".as_ref()];
    let request = match method {
        "CreateVolume" => ControllerRequest::Create(Default::default()),
        "DeleteVolume" => ControllerRequest::Delete(Default::default()),
        "ControllerPublishVolume" => ControllerRequest::Publish(Default::default()),
        "ControllerUnpublishVolume" => ControllerRequest::Unpublish(Default::default()),
        "NodeStageVolume" | "NodePublishVolume" => {
            return plugin.publish(Default::default(), BTreeMap::new(), paths).await;
        }
        _ => return plugin.unpublish("made".into(), paths).await,
    };
    plugin.call(request).await.map(drop)
}

#[tokio::test]
async fn error_code_decides_whether_a_call_is_done_repeated_or_refused() {
    use Code::{
        Aborted, AlreadyExists, FailedPrecondition, InvalidArgument, NotFound, OutOfRange,
        PermissionDenied, ResourceExhausted, Unimplemented,
    };
    let additions =
        ["CreateVolume", "ControllerPublishVolume", "NodeStageVolume", "NodePublishVolume"];
    let removals =
        ["DeleteVolume", "ControllerUnpublishVolume", "NodeUnstageVolume", "NodeUnpublishVolume"];
    let refused = [InvalidArgument, AlreadyExists, OutOfRange, Unimplemented];
    let temporary = [NotFound, Aborted, FailedPrecondition, ResourceExhausted, PermissionDenied];
    for method in additions.into_iter().chain(removals) {
        for code in refused.into_iter().chain(temporary) {
            let text = format!("{method} of CSI plugin disks failed: {code:?}: no");
            let expected = if code == NotFound && removals.contains(&method) {
                Ok(())
            } else if refused.contains(&code) {
                Err(PluginError::Refused(text))
            } else {
                Err(PluginError::Temporary(text))
            };
            let plugin = ScriptedPlugin { failure: Some((method, code)), has_topology: false };
            assert_eq!(plugin.serve(async |plugin| operate(plugin, method).await).await, expected);
        }
    }
}

#[tokio::test]
async fn only_a_plugin_with_the_capability_gets_a_topology() {
    for has_topology in [false, true] {
        let requisite = vec![Topology { segments: [("zone".into(), "a".into())].into() }];
        let accessibility_requirements = Some(TopologyRequirement { requisite, preferred: vec![] });
        let request = CreateVolumeRequest { accessibility_requirements, ..Default::default() };
        let create =
            async |plugin: &CsiPlugin| plugin.call(ControllerRequest::Create(request)).await;
        let created = ScriptedPlugin { failure: None, has_topology }.serve(create).await;
        let Ok(ControllerResponse::Created(volume)) = created else { panic!("{created:?}") };
        assert_eq!(volume.accessible_topology.len(), usize::from(has_topology));
    }
}
