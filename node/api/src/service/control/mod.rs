//! `docker.swarmkit.v1.Control`: the calls about the objects of a cluster.

mod configs;
mod delegated;
mod networks;
mod secrets;
mod volumes;

use std::sync::Arc;

use actors_manager::control::{
    Error, list,
    logic::{
        cluster, extension,
        node::{self, ManagerStatuses},
        resource,
        service::{self, UpdateKind},
        service_defaults, service_status, task, task_payloads,
    },
    validate::{self, ValidCluster, ValidService},
};
use actors_manager::stacks::logic::{data_record, service_harms::ServiceChange};
use actors_runtime::environment::Clock;
use actors_state::api::Caller;
use actors_state::store::{Store, Transaction, View};
use node_transport::identity::RootSigner;
use prost_types::Timestamp;
use protocol::random::os_random;
use protocol::{
    harm,
    id::{ExtensionId, ResourceId, ServiceId},
    release::ClientProgram,
    settings,
    wire::{self, control_server, update_service_request::Rollback},
};
use rollout::plan::consequences::Occasion;
use tonic::{Request, Response, Status};

use self::delegated::delegated_calls;
use super::{
    RaftReader,
    access::visible_part,
    listing::{TASK_FILTERS, all},
    status::{control_error, not_leader, transaction_error},
};

/// Serves the control API. Reads use a linearizable view, and each write is one transaction.
#[derive(Clone)]
pub struct Control {
    leadership: RaftReader,
    clock: Arc<dyn Clock>,
    signer: RootSigner,
    /// If it is set, reads have only what this caller reaches.
    reader: Option<Caller>,
}

type ControlResult<T> = Result<Response<T>, Status>;

impl Control {
    /// Only the leader answers.
    pub fn new(leadership: RaftReader, clock: Arc<dyn Clock>) -> Self {
        Self { leadership, clock, signer: RootSigner::default(), reader: None }
    }

    /// Uses a signer that external authorities know.
    pub fn with_signer(self, signer: RootSigner) -> Self {
        Self { signer, ..self }
    }

    pub(super) async fn read(&self) -> Result<View, Status> {
        let view = self.leadership.linearizable_view().await.map_err(not_leader)?;

        Ok(visible_part(view, self.reader.as_ref()))
    }

    /// Returns a service whose reads are limited to the projects of a request's caller.
    pub(super) fn seen_by<T>(&self, request: &Request<T>) -> Self {
        Self { reader: request.extensions().get().cloned(), ..self.clone() }
    }

    /// Returns the managers. Fails if raft does not know them, since an empty list would mean that
    /// there are none.
    async fn managers(&self) -> Result<ManagerStatuses, Status> {
        let status = self.leadership.status().await.map_err(not_leader)?;
        Ok(node::managers(&status))
    }

    /// Runs one transaction and returns the committed view after it.
    pub(super) async fn write(
        &self,
        change: impl FnOnce(&mut Transaction) -> Result<(), Error> + Send + 'static,
    ) -> Result<View, Status> {
        let store = &self.leadership.store;
        let start = tokio::time::Instant::now();
        store.transact(change).await.map_err(|error| transaction_error(&error))?;
        crate::metrics::latency::RAFT_COMMITS.observe(start.elapsed().as_secs_f64());
        Ok(store.view())
    }

    pub(super) fn store(&self) -> Store {
        self.leadership.store.clone()
    }

    pub(super) fn clock(&self) -> Arc<dyn Clock> {
        self.clock.clone()
    }

    pub(super) fn now(&self) -> Timestamp {
        self.clock.now()
    }
}

/// Converts an object and wraps it in a response.
fn answer<'a, T: 'a, W, R>(
    found: Result<&'a Arc<T>, Error>,
    shown: impl FnOnce(&'a T) -> W,
    place: impl FnOnce(Option<W>) -> R,
) -> ControlResult<R> {
    let found = found.map_err(|error| control_error(&error))?;
    Ok(Response::new(place(Some(shown(found)))))
}

/// Returns which program calls, so that an update can keep the settings that its client does not know.
pub(super) fn client_program<T>(request: &Request<T>) -> ClientProgram {
    let user_agent = request.metadata().get("user-agent").and_then(|value| value.to_str().ok());
    ClientProgram::of(user_agent.unwrap_or_default())
}

pub(super) fn checked<T>(verdict: Result<T, Error>) -> Result<T, Status> {
    verdict.map_err(|error| control_error(&error))
}

#[tonic::async_trait]
impl control_server::Control for Control {
    async fn get_cluster(
        &self,
        request: Request<wire::GetClusterRequest>,
    ) -> ControlResult<wire::GetClusterResponse> {
        let view = self.read().await?;
        let found = cluster::get(&view, &request.into_inner().cluster_id);
        answer(found, cluster::to_response, |cluster| wire::GetClusterResponse { cluster })
    }

    async fn list_clusters(
        &self,
        request: Request<wire::ListClustersRequest>,
    ) -> ControlResult<wire::ListClustersResponse> {
        let view = self.read().await?;
        let found = list::clusters(&view, request.get_ref());
        let clusters = all(found, cluster::to_response, "clusters", "name, id or label")?;
        Ok(Response::new(wire::ListClustersResponse { clusters }))
    }

    async fn update_cluster(
        &self,
        request: Request<wire::UpdateClusterRequest>,
    ) -> ControlResult<wire::UpdateClusterResponse> {
        let client = client_program(&request);
        let wire::UpdateClusterRequest { cluster_id: id, cluster_version, mut spec, rotation } =
            request.into_inner();
        let version = checked(validate::version(&id, cluster_version))?;
        let view = self.read().await?;
        let now = self.now();

        // A client must not reset the settings that it cannot know.
        if let (Ok(stored), Some(sent)) = (cluster::get(&view, &id), &mut spec) {
            settings::keep(settings::CLUSTER, &stored.spec, sent, client);
        }

        let valid = checked(ValidCluster::try_from(spec))?;
        let (updated, rotation) = (id.clone(), rotation.unwrap_or_default());
        let stored = checked(cluster::get(&view, &id))?;
        let valid = checked(valid.with_root_of(stored, &self.signer, &now).await)?;

        let change = move |transaction: &mut Transaction| {
            cluster::update(transaction, &id, version, valid, rotation, now, &mut os_random())
        };
        let view = self.write(change).await?;
        answer(cluster::get(&view, &updated), cluster::to_response, |cluster| {
            wire::UpdateClusterResponse { cluster }
        })
    }

    async fn get_node(
        &self,
        request: Request<wire::GetNodeRequest>,
    ) -> ControlResult<wire::GetNodeResponse> {
        let view = self.seen_by(&request).read().await?;
        let managers = self.managers().await?;
        let found = node::get(&view, &request.into_inner().node_id);
        answer(
            found,
            |found| node::to_response(found, &managers),
            |node| wire::GetNodeResponse { node },
        )
    }

    async fn list_nodes(
        &self,
        request: Request<wire::ListNodesRequest>,
    ) -> ControlResult<wire::ListNodesResponse> {
        let view = self.seen_by(&request).read().await?;
        let managers = self.managers().await?;
        let found = list::nodes(&view, request.get_ref());
        let by = "name, id, role, membership or label";
        let nodes = all(found, |found| node::to_response(found, &managers), "nodes", by)?;
        Ok(Response::new(wire::ListNodesResponse { nodes }))
    }

    async fn update_node(
        &self,
        request: Request<wire::UpdateNodeRequest>,
    ) -> ControlResult<wire::UpdateNodeResponse> {
        let wire::UpdateNodeRequest { node_id: id, node_version, spec } = request.into_inner();
        let version = checked(validate::version(&id, node_version))?;
        let spec = checked(spec.ok_or_else(Error::incomplete))?;
        if spec.desired_role() == wire::NodeRole::Worker {
            super::demotion::await_image_copies(&self.leadership, &id).await;
        }

        let managers = self.managers().await?;
        let (updated, known) = (id.clone(), managers.clone());
        let change = move |transaction: &mut Transaction| {
            node::update(transaction, &id, version, spec, &known)
        };
        let view = self.write(change).await?;
        let found = node::get(&view, &updated);
        answer(
            found,
            |found| node::to_response(found, &managers),
            |node| wire::UpdateNodeResponse { node },
        )
    }

    async fn remove_node(
        &self,
        request: Request<wire::RemoveNodeRequest>,
    ) -> ControlResult<wire::RemoveNodeResponse> {
        let wire::RemoveNodeRequest { node_id: id, force } = request.into_inner();
        let status = self.leadership.status().await.map_err(not_leader)?;
        let (managers, now) = (node::managers_with(&status, &id), self.now());
        let change = move |transaction: &mut Transaction| {
            node::remove(transaction, &id, force, &managers, now)
        };
        self.write(change).await?;
        Ok(Response::new(wire::RemoveNodeResponse {}))
    }

    async fn create_service(
        &self,
        request: Request<wire::CreateServiceRequest>,
    ) -> ControlResult<wire::CreateServiceResponse> {
        let client = client_program(&request);
        let accepted = harm::accepted_by(&request);
        let valid = checked(ValidService::try_from(request.into_inner().spec))?;
        let (id, now) = (ServiceId::random(&mut os_random()), self.now());
        checked(task_payloads::check(&self.leadership.store.view(), id.as_str(), &valid))?;

        let created = id.clone();
        let change = move |transaction: &mut Transaction| {
            let valid = valid.admitted(transaction, id.as_str(), client)?;
            service::create(transaction, id, &valid, now)?;

            let change = ServiceChange {
                stored: None,
                wanted: valid.spec(),
                occasion: Occasion::Deployment,
            };
            change.check(transaction, accepted.as_deref())
        };
        let view = self.write(change).await?;
        let found = service::get(&view, created.as_str());
        answer(found, service::to_response, |service| wire::CreateServiceResponse { service })
    }

    async fn get_service(
        &self,
        request: Request<wire::GetServiceRequest>,
    ) -> ControlResult<wire::GetServiceResponse> {
        let wire::GetServiceRequest { service_id: id, insert_defaults } = request.into_inner();
        let view = self.read().await?;
        let shown = |service| {
            let mut shown = service::to_response(service);
            if insert_defaults {
                shown.spec = shown.spec.map(service_defaults::with_defaults);
            }
            shown
        };
        answer(service::get(&view, &id), shown, |service| wire::GetServiceResponse { service })
    }

    async fn list_services(
        &self,
        request: Request<wire::ListServicesRequest>,
    ) -> ControlResult<wire::ListServicesResponse> {
        let view = self.seen_by(&request).read().await?;
        let found = list::services(&view, request.get_ref());
        let by = "name, id, runtime or label";
        let services = all(found, service::to_response, "services", by)?;
        Ok(Response::new(wire::ListServicesResponse { services }))
    }

    async fn list_service_statuses(
        &self,
        request: Request<wire::ListServiceStatusesRequest>,
    ) -> ControlResult<wire::ListServiceStatusesResponse> {
        let view = self.read().await?;
        let ids = &request.get_ref().services;
        let statuses = ids.iter().map(|id| service_status::count(&view, id)).collect();
        Ok(Response::new(wire::ListServiceStatusesResponse { statuses }))
    }

    async fn update_service(
        &self,
        request: Request<wire::UpdateServiceRequest>,
    ) -> ControlResult<wire::UpdateServiceResponse> {
        let client = client_program(&request);
        let accepted = harm::accepted_by(&request);
        let (direction, occasion) = match request.get_ref().rollback() {
            Rollback::None => (UpdateKind::Update, Occasion::Deployment),
            Rollback::Previous => (UpdateKind::Rollback, Occasion::Rollback),
        };
        let wire::UpdateServiceRequest { service_id: id, service_version, spec, .. } =
            request.into_inner();
        let version = checked(validate::version(&id, service_version))?;
        let valid = checked(ValidService::try_from(spec))?;
        if direction == UpdateKind::Update {
            checked(task_payloads::check(&self.leadership.store.view(), &id, &valid))?;
        }

        let (updated, now) = (id.clone(), self.now());
        let change = move |transaction: &mut Transaction| {
            let valid = valid.admitted(transaction, &id, client)?;
            let stored = service::get(transaction, &id)?.clone();
            service::update(transaction, &id, version, &valid, direction, now)?;

            // Only the update knows which spec a rollback restores. An error discards its write.
            let change = ServiceChange {
                stored: Some(&stored),
                wanted: &service::get(transaction, &id)?.spec,
                occasion,
            };
            change.check(transaction, accepted.as_deref())
        };
        let view = self.write(change).await?;
        let found = service::get(&view, &updated);
        answer(found, service::to_response, |service| wire::UpdateServiceResponse { service })
    }

    async fn remove_service(
        &self,
        request: Request<wire::RemoveServiceRequest>,
    ) -> ControlResult<wire::RemoveServiceResponse> {
        let id = request.into_inner().service_id;
        self.write(move |transaction| data_record::remove_service(transaction, &id)).await?;
        Ok(Response::new(wire::RemoveServiceResponse {}))
    }

    async fn get_task(
        &self,
        request: Request<wire::GetTaskRequest>,
    ) -> ControlResult<wire::GetTaskResponse> {
        let view = self.read().await?;
        let found = task::get(&view, &request.into_inner().task_id);
        answer(found, wire::Task::from, |task| wire::GetTaskResponse { task })
    }

    /// Lists tasks for the service `Viewer`. `task_list.rs` answers all other clients.
    async fn list_tasks(
        &self,
        request: Request<wire::ListTasksRequest>,
    ) -> ControlResult<wire::ListTasksResponse> {
        let view = self.seen_by(&request).read().await?;
        let found = list::tasks(&view, request.get_ref());
        let tasks = all(found, |found| wire::Task::from(found), "tasks", TASK_FILTERS)?;
        Ok(Response::new(wire::ListTasksResponse { tasks }))
    }

    async fn remove_task(
        &self,
        request: Request<wire::RemoveTaskRequest>,
    ) -> ControlResult<wire::RemoveTaskResponse> {
        let id = request.into_inner().task_id;
        self.write(move |transaction| task::remove(transaction, &id)).await?;
        Ok(Response::new(wire::RemoveTaskResponse {}))
    }

    async fn create_extension(
        &self,
        request: Request<wire::CreateExtensionRequest>,
    ) -> ControlResult<wire::CreateExtensionResponse> {
        let (id, request) = (ExtensionId::random(&mut os_random()), request.into_inner());
        let created = id.clone();
        let change =
            move |transaction: &mut Transaction| extension::create(transaction, &id, request);
        let view = self.write(change).await?;
        let found = extension::get(&view, created.as_str());
        answer(found, wire::Extension::from, |extension| wire::CreateExtensionResponse {
            extension,
        })
    }

    async fn get_extension(
        &self,
        request: Request<wire::GetExtensionRequest>,
    ) -> ControlResult<wire::GetExtensionResponse> {
        let view = self.read().await?;
        let found = extension::get(&view, &request.into_inner().extension_id);
        answer(found, wire::Extension::from, |extension| wire::GetExtensionResponse { extension })
    }

    async fn remove_extension(
        &self,
        request: Request<wire::RemoveExtensionRequest>,
    ) -> ControlResult<wire::RemoveExtensionResponse> {
        let id = request.into_inner().extension_id;
        self.write(move |transaction| extension::remove(transaction, &id)).await?;
        Ok(Response::new(wire::RemoveExtensionResponse {}))
    }

    async fn create_resource(
        &self,
        request: Request<wire::CreateResourceRequest>,
    ) -> ControlResult<wire::CreateResourceResponse> {
        let (id, request) = (ResourceId::random(&mut os_random()), request.into_inner());
        let created = id.clone();
        let change =
            move |transaction: &mut Transaction| resource::create(transaction, &id, request);
        let view = self.write(change).await?;
        let found = resource::get(&view, created.as_str());
        answer(found, wire::Resource::from, |resource| wire::CreateResourceResponse { resource })
    }

    async fn get_resource(
        &self,
        request: Request<wire::GetResourceRequest>,
    ) -> ControlResult<wire::GetResourceResponse> {
        let view = self.read().await?;
        let found = resource::get(&view, &request.into_inner().resource_id);
        answer(found, wire::Resource::from, |resource| wire::GetResourceResponse { resource })
    }

    async fn list_resources(
        &self,
        request: Request<wire::ListResourcesRequest>,
    ) -> ControlResult<wire::ListResourcesResponse> {
        let view = self.read().await?;
        let found = list::resources(&view, request.get_ref());
        let by = "kind, name, id or label";
        let resources = all(found, |found| wire::Resource::from(found), "resources", by)?;
        Ok(Response::new(wire::ListResourcesResponse { resources }))
    }

    async fn update_resource(
        &self,
        request: Request<wire::UpdateResourceRequest>,
    ) -> ControlResult<wire::UpdateResourceResponse> {
        let request = request.into_inner();
        let id = request.resource_id.clone();
        let view = self.write(move |transaction| resource::update(transaction, request)).await?;
        let found = resource::get(&view, &id);
        answer(found, wire::Resource::from, |resource| wire::UpdateResourceResponse { resource })
    }

    async fn remove_resource(
        &self,
        request: Request<wire::RemoveResourceRequest>,
    ) -> ControlResult<wire::RemoveResourceResponse> {
        let id = request.into_inner().resource_id;
        self.write(move |transaction| resource::remove(transaction, &id)).await?;
        Ok(Response::new(wire::RemoveResourceResponse {}))
    }

    delegated_calls! {
        create_network(CreateNetworkRequest) -> CreateNetworkResponse = networks::create;
        get_network(GetNetworkRequest) -> GetNetworkResponse = networks::get;
        list_networks(ListNetworksRequest) -> ListNetworksResponse = networks::list;
        remove_network(RemoveNetworkRequest) -> RemoveNetworkResponse = networks::remove;

        create_secret(CreateSecretRequest) -> CreateSecretResponse = secrets::create;
        get_secret(GetSecretRequest) -> GetSecretResponse = secrets::get;
        list_secrets(ListSecretsRequest) -> ListSecretsResponse = secrets::list;
        update_secret(UpdateSecretRequest) -> UpdateSecretResponse = secrets::update;
        remove_secret(RemoveSecretRequest) -> RemoveSecretResponse = secrets::remove;

        create_config(CreateConfigRequest) -> CreateConfigResponse = configs::create;
        get_config(GetConfigRequest) -> GetConfigResponse = configs::get;
        list_configs(ListConfigsRequest) -> ListConfigsResponse = configs::list;
        update_config(UpdateConfigRequest) -> UpdateConfigResponse = configs::update;
        remove_config(RemoveConfigRequest) -> RemoveConfigResponse = configs::remove;

        create_volume(CreateVolumeRequest) -> CreateVolumeResponse = volumes::create;
        get_volume(GetVolumeRequest) -> GetVolumeResponse = volumes::get;
        list_volumes(ListVolumesRequest) -> ListVolumesResponse = volumes::list;
        update_volume(UpdateVolumeRequest) -> UpdateVolumeResponse = volumes::update;
        remove_volume(RemoveVolumeRequest) -> RemoveVolumeResponse = volumes::remove;
    }
}
