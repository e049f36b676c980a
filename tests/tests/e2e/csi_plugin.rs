//! A CSI plugin whose volumes are folders. It refuses and records every call that the specification
//! forbids. It publishes a volume as a link, so that a failed test leaves no mount behind.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::{fs::symlink, net},
    path::{Path, PathBuf},
    sync::Arc,
};

use futures_util::stream;
use protocol::csi::{
    controller_server::{Controller, ControllerServer},
    identity_server::{Identity, IdentityServer},
    node_server::{Node, NodeServer},
    *,
};
use tempfile::TempDir;
use tokio::{
    net::UnixListener,
    runtime::{Builder, Runtime},
    sync::watch,
};
use tonic::{Request, Response, Status, transport::Server};

/// The value of the secret `password`, which every call that has secrets must contain.
pub(crate) const PASSWORD: &str = "open-sesame";

/// The storage system behind the plugins of all nodes.
pub(crate) struct Storage {
    folder: TempDir,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    /// What holds, such as `staged id-data w1`.
    facts: BTreeSet<String>,
    violations: Vec<String>,
}

/// The plugin of one node. Dropping it ends it with its connections, and leaves its socket.
pub(crate) struct RunningPlugin {
    _runtime: Runtime,
}

#[derive(Clone)]
struct Plugin {
    storage: Arc<Storage>,
    node: String,
}

impl Storage {
    pub(crate) fn new() -> Arc<Self> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        Arc::new(Self { folder, state: watch::Sender::default() })
    }

    fn socket(&self, node: &str) -> PathBuf {
        self.folder.path().join(format!("{node}.sock"))
    }

    /// The value of `--csi-plugin` for a node.
    pub(crate) fn flag(&self, node: &str) -> String {
        format!("folders={}", self.socket(node).display())
    }

    /// The data of a volume.
    pub(crate) fn data(&self, name: &str) -> PathBuf {
        self.folder.path().join(format!("id-{name}"))
    }

    /// What holds now. Panics if a call was forbidden.
    pub(crate) fn facts(&self) -> Vec<String> {
        let state = self.state.borrow();
        assert_eq!(state.violations, [""; 0]);
        state.facts.iter().cloned().collect()
    }

    /// Starts the plugin of a node.
    pub(crate) fn serve(self: &Arc<Self>, node: &str) -> RunningPlugin {
        fs::remove_file(self.socket(node)).ok();
        let listener = net::UnixListener::bind(self.socket(node)).expect("a free path");
        listener.set_nonblocking(true).expect("a socket");
        let plugin = Plugin { storage: self.clone(), node: node.to_owned() };
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        runtime.spawn(async move {
            let listener = UnixListener::from_std(listener).expect("a socket");
            let incoming = stream::poll_fn(move |context| {
                listener.poll_accept(context).map_ok(|(stream, _)| stream).map(Some)
            });
            Server::builder()
                .add_service(IdentityServer::new(plugin.clone()))
                .add_service(ControllerServer::new(plugin.clone()))
                .add_service(NodeServer::new(plugin))
                .serve_with_incoming(incoming)
                .await
        });
        RunningPlugin { _runtime: runtime }
    }
}

type Answer<T> = Result<Response<T>, Status>;

impl Plugin {
    fn require(&self, holds: bool, rule: &str) -> Result<(), Status> {
        if holds {
            return Ok(());
        }
        let violation = format!("{}: {rule}", self.node);
        self.storage.state.send_modify(|state| state.violations.push(violation));
        Err(Status::failed_precondition(rule))
    }

    /// The facts that begin with a text.
    fn facts(&self, start: &str) -> Vec<String> {
        let state = self.storage.state.borrow();
        state.facts.iter().filter(|fact| fact.starts_with(start)).cloned().collect()
    }

    fn holds(&self, fact: &str, volume: &str, node: &str) -> bool {
        !self.facts(&format!("{fact} {volume} {node}")).is_empty()
    }

    fn set(&self, fact: &str, volume: &str, node: &str, holds: bool) {
        let fact = format!("{fact} {volume} {node}");
        self.storage.state.send_modify(|state| {
            state.facts.remove(&fact);
            state.facts.extend(holds.then_some(fact));
        });
    }

    fn log_in(&self, secrets: &BTreeMap<String, String>) -> Result<(), Status> {
        self.require(secrets.get("password").is_some_and(|one| one == PASSWORD), "the password")
    }
}

fn pair(key: &str, value: &str) -> BTreeMap<String, String> {
    [(key.to_owned(), value.to_owned())].into()
}

#[tonic::async_trait]
impl Identity for Plugin {
    async fn get_plugin_capabilities(
        &self,
        _: Request<GetPluginCapabilitiesRequest>,
    ) -> Answer<GetPluginCapabilitiesResponse> {
        // 5 is a service that the client does not know.
        let capability =
            |r#type| PluginCapability { service: Some(plugin_capability::Service { r#type }) };
        Ok(Response::new(GetPluginCapabilitiesResponse {
            capabilities: [5, 1].map(capability).into(),
        }))
    }
}

#[tonic::async_trait]
impl Controller for Plugin {
    async fn controller_get_capabilities(
        &self,
        _: Request<ControllerGetCapabilitiesRequest>,
    ) -> Answer<ControllerGetCapabilitiesResponse> {
        let capabilities = [1, 2].map(|r#type| ControllerServiceCapability {
            rpc: Some(controller_service_capability::Rpc { r#type }),
        });
        Ok(Response::new(ControllerGetCapabilitiesResponse { capabilities: capabilities.into() }))
    }

    async fn create_volume(
        &self,
        request: Request<CreateVolumeRequest>,
    ) -> Answer<CreateVolumeResponse> {
        let request = request.into_inner();
        self.log_in(&request.secrets)?;
        self.require(!request.volume_capabilities.is_empty(), "a volume has a capability")?;
        fs::create_dir_all(self.storage.data(&request.name))?;
        let volume = Volume {
            capacity_bytes: request.capacity_range.unwrap_or_default().required_bytes,
            volume_id: format!("id-{}", request.name),
            volume_context: pair("name", &request.name),
            accessible_topology: Vec::new(),
        };
        Ok(Response::new(CreateVolumeResponse { volume: Some(volume) }))
    }

    async fn delete_volume(
        &self,
        request: Request<DeleteVolumeRequest>,
    ) -> Answer<DeleteVolumeResponse> {
        let DeleteVolumeRequest { volume_id: id, secrets } = request.into_inner();
        self.log_in(&secrets)?;
        self.require(!self.holds("attached", &id, ""), "no node has a deleted volume")?;
        self.require(id.starts_with("id-"), "the ID is that of the plugin")?;
        fs::remove_dir_all(self.storage.folder.path().join(id)).ok();
        Ok(Response::new(DeleteVolumeResponse {}))
    }

    async fn controller_publish_volume(
        &self,
        request: Request<ControllerPublishVolumeRequest>,
    ) -> Answer<ControllerPublishVolumeResponse> {
        let ControllerPublishVolumeRequest { volume_id: id, node_id: node, secrets, .. } =
            request.into_inner();
        self.log_in(&secrets)?;
        let attached = self.facts(&format!("attached {id} "));
        self.require(attached.iter().all(|fact| fact.ends_with(&node)), "one node at a time")?;
        self.set("attached", &id, &node, true);
        Ok(Response::new(ControllerPublishVolumeResponse { publish_context: pair("for", &node) }))
    }

    async fn controller_unpublish_volume(
        &self,
        request: Request<ControllerUnpublishVolumeRequest>,
    ) -> Answer<ControllerUnpublishVolumeResponse> {
        let ControllerUnpublishVolumeRequest { volume_id: id, node_id: node, secrets } =
            request.into_inner();
        self.log_in(&secrets)?;
        self.require(!node.is_empty() && !self.holds("staged", &id, &node), "unstage comes first")?;
        self.set("attached", &id, &node, false);
        Ok(Response::new(ControllerUnpublishVolumeResponse {}))
    }
}

#[tonic::async_trait]
impl Node for Plugin {
    async fn node_get_capabilities(
        &self,
        _: Request<NodeGetCapabilitiesRequest>,
    ) -> Answer<NodeGetCapabilitiesResponse> {
        let rpc = Some(node_service_capability::Rpc { r#type: 1 });
        let capabilities = vec![NodeServiceCapability { rpc }];
        Ok(Response::new(NodeGetCapabilitiesResponse { capabilities }))
    }

    async fn node_get_info(&self, _: Request<NodeGetInfoRequest>) -> Answer<NodeGetInfoResponse> {
        Ok(Response::new(NodeGetInfoResponse { node_id: self.node.clone(), ..Default::default() }))
    }

    async fn node_stage_volume(
        &self,
        request: Request<NodeStageVolumeRequest>,
    ) -> Answer<NodeStageVolumeResponse> {
        let request = request.into_inner();
        let id = &request.volume_id;
        self.log_in(&request.secrets)?;
        self.require(self.holds("attached", id, &self.node), "the controller publishes first")?;
        self.require(request.publish_context == pair("for", &self.node), "the publish context")?;
        self.require(Path::new(&request.staging_target_path).is_dir(), "a staging directory")?;
        self.set("staged", id, &self.node, true);
        Ok(Response::new(NodeStageVolumeResponse {}))
    }

    async fn node_unstage_volume(
        &self,
        request: Request<NodeUnstageVolumeRequest>,
    ) -> Answer<NodeUnstageVolumeResponse> {
        let id = request.into_inner().volume_id;
        self.require(!self.holds("published", &id, &self.node), "unpublish comes first")?;
        self.set("staged", &id, &self.node, false);
        Ok(Response::new(NodeUnstageVolumeResponse {}))
    }

    async fn node_publish_volume(
        &self,
        request: Request<NodePublishVolumeRequest>,
    ) -> Answer<NodePublishVolumeResponse> {
        let request = request.into_inner();
        let id = &request.volume_id;
        self.log_in(&request.secrets)?;
        self.require(self.holds("staged", id, &self.node), "stage comes first")?;
        let name = request.volume_context.get("name");
        self.require(name.is_some() && request.volume_capability.is_some(), "the context")?;
        if fs::read_link(&request.target_path).is_err() {
            symlink(self.storage.folder.path().join(id), &request.target_path)?;
        }
        self.set("published", id, &self.node, true);
        Ok(Response::new(NodePublishVolumeResponse {}))
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<NodeUnpublishVolumeRequest>,
    ) -> Answer<NodeUnpublishVolumeResponse> {
        let NodeUnpublishVolumeRequest { volume_id: id, target_path } = request.into_inner();
        // The tasks of the tests have this file while they run.
        let is_used = Path::new(&target_path).join("busy").exists();
        self.require(!is_used, "the task stops first")?;
        fs::remove_file(target_path).ok();
        self.set("published", &id, &self.node, false);
        Ok(Response::new(NodeUnpublishVolumeResponse {}))
    }
}
