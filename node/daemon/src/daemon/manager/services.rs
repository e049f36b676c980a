//! The gRPC services of a manager, and the layers in front of them. It also opens the store of image blobs that
//! they serve.

use std::sync::{Arc, OnceLock};

use actors_runtime::supervision::Address;
use actors_security::{access::logic::ApiListener, ca::logic::Subject};
use actors_state::{raft::RaftNode, store::Store};
use node_api::service::{
    self, Access, ApiLayer, BackupService, CaService, Control, Diagnostics, Membership, Proxy,
    Services, Watch,
};
use node_docker_api::ImageService;
use node_images::BlobStore;
use node_transport::{
    identity::{CommittedView, RootSigner},
    remote::{LeaderConnections, MemberAddresses},
};
use protocol::{
    id::NodeId,
    swarm::{
        backups_server::BackupsServer, cluster_images_server::ClusterImagesServer,
        http_routes_server::HttpRoutesServer, images_server::ImagesServer,
        local_manager_server::LocalManagerServer, problems_server::ProblemsServer,
    },
};
use tonic::service::Routes;

use super::{
    ManagerRuntime, NodeContext,
    backup_storage::{backup_storage, identity_reader},
};
use crate::state_directory::IMAGES;

pub(super) fn committed_view(store: &Store) -> CommittedView {
    let store = store.clone();
    Arc::new(move || store.view())
}

/// Returns a view for what starts before the store. It is empty until the first value is set.
pub(super) fn later_view() -> (Arc<OnceLock<CommittedView>>, CommittedView) {
    let later = Arc::<OnceLock<CommittedView>>::default();
    (later.clone(), Arc::new(move || later.get().map(|view| view()).unwrap_or_default()))
}

/// Bundles what a service needs for reading: the store, and the raft actor for linearizable reads and its status.
fn raft_reader(store: &Store, raft: &Address<RaftNode>) -> service::RaftReader {
    service::RaftReader { store: store.clone(), reads: raft.recipient(), status: raft.recipient() }
}

/// Opens this manager's store of image blobs, and creates the part that copies blobs between managers.
pub(super) fn image_copies(
    node: &NodeContext,
    store: &Store,
    raft: &Address<RaftNode>,
    directory: &MemberAddresses,
) -> anyhow::Result<service::ImageCopies> {
    let blobs = BlobStore::open(node.state.path().join(IMAGES), node.configuration.image_quota);
    let tls = node.credentials.client_config()?;
    let clock = node.context.environment.clock.clone();
    Ok(service::ImageCopies::new(blobs, raft_reader(store, raft), directory.clone(), tls, clock))
}

/// The gRPC services on each listener of a manager.
pub(super) struct ListenerRoutes {
    pub(super) socket: Routes,
    pub(super) port: Routes,
}

fn backup_service(
    node: &NodeContext,
    services: &Services,
    end: service::ShutdownSignal,
) -> BackupService {
    let clock = node.context.environment.clock.clone();
    BackupService::new(services.leadership.clone(), identity_reader(node), clock, end)
}

impl ManagerRuntime {
    /// Returns all gRPC services of the control socket and of the remote API, as tonic's `Routes`. To `services`,
    /// it adds those that need the files or the engine of this node.
    pub(super) fn routes(
        &self,
        node: &NodeContext,
        services: &Services,
        end: service::ShutdownSignal,
    ) -> ListenerRoutes {
        let backups =
            backup_service(node, services, end.clone()).with_blobs(self.images.blobs.clone());
        let cluster_images = ClusterImagesServer::new(service::ImageCalls::new(
            services.control.clone(),
            self.images.clone(),
            end,
        ));
        let local = LocalManagerServer::new(service::LocalManagerService {
            description: node.manager_description.subscribe(),
            store: self.store.clone(),
            backups: backups.clone(),
            directory: self.directory.clone(),
            tls: self.tls.clone(),
        });
        let http = HttpRoutesServer::new(service::HttpRouteCalls::new(
            services.control.clone(),
            node.dispatcher_handle.exec_broker().node_calls(),
        ));
        let problems = ProblemsServer::new(service::ProblemCalls::new(
            services.control.clone(),
            self.peers.problems.clone(),
            node.dispatcher_handle.raft_group().clone(),
            Arc::new(node_webhooks::WebhookClient),
        ));
        let backups = BackupsServer::new(backups);
        let images = ImagesServer::new(ImageService::new(node.configuration.engine_addr.clone()));

        let complete = |routes: Routes| {
            routes
                .add_service(backups.clone())
                .add_service(images.clone())
                .add_service(cluster_images.clone())
                .add_service(http.clone())
                .add_service(local.clone())
                .add_service(problems.clone())
        };
        ListenerRoutes {
            socket: complete(services.socket_routes()),
            port: complete(services.remote_routes()),
        }
    }

    /// Returns the layers that check calls and forward them to the leader: for the control socket
    /// and for the remote API.
    pub(super) fn api_layers(
        &self,
        node: &NodeContext,
        own: &Subject,
        end: &service::ShutdownSignal,
    ) -> [ApiLayer; 2] {
        let connections = LeaderConnections::with_tls(self.tls.clone());
        let proxy = Proxy::new(
            self.directory.clone(),
            connections,
            node.timing.leader_wait_timeout(),
            end.clone(),
        );
        [ApiListener::Socket, ApiListener::Network].map(|listener| {
            let (view, clock) =
                (committed_view(&self.store), node.context.environment.clock.clone());
            let access = Access { listener, own: own.clone(), view, clock };
            ApiLayer::with_audit(access, Some(proxy.clone()), node.links.audit.clone())
        })
    }

    /// Creates the services of this manager.
    pub(super) fn services(
        &self,
        node: &NodeContext,
        node_id: NodeId,
        end: service::ShutdownSignal,
    ) -> Services {
        let (context, handle) = (&node.context, node.dispatcher_handle.clone());
        let (store, raft) = (&self.store, &self.raft);
        let clock = context.environment.clock.clone();
        let leadership = raft_reader(store, raft);
        Services {
            control: Control::new(leadership.clone(), clock)
                .with_signer(RootSigner::new(node.credentials.clone())),
            watch: Watch::new(store.clone(), raft.recipient(), end.clone()),
            certificates: CaService::new(leadership.clone(), node_id.clone(), end.clone()),
            monitor: service::MonitorService::new(
                leadership.clone(),
                handle.exec_broker().node_calls(),
                node.restarts.clone(),
            ),
            diagnostics: Diagnostics::new(context.registry.clone()),
            raft: service::Raft::new(self.directory.clone(), raft.recipient()),
            membership: Membership::new(
                store.clone(),
                self.directory.clone(),
                self.tls.clone(),
                raft.recipient(),
                raft.recipient(),
            ),
            log_broker: service::LogBroker::new(handle.log_broker().clone(), end.clone()),
            ingress: service::IngressService::new(handle.route_broker().clone(), end.clone()),
            networks: service::NetworkService::new(handle.network_broker().clone(), end.clone()),
            exec: service::ExecService::new(handle.exec_broker().clone(), end.clone()),
            dispatcher: service::Dispatcher::new(handle, node_id, self.directory.clone(), end),
            leadership,
            backup_storage: Some(backup_storage(node)),
        }
    }
}
