//! `swarm.v1.Viewer`: the reads of `Control` and `Watch` for the nodes of tasks with the role `viewer`.
//! The API layer removes the confidential values from every response of this service.

use actors_security::access::logic::{may_view, visibility::select_for_task};
use futures_util::{
    StreamExt, TryStreamExt,
    future::{BoxFuture, ready},
    stream::BoxStream,
};
use protocol::{
    swarm::viewer_server::Viewer,
    wire::{self, control_server::Control as _, watch_server::Watch as _},
};
use tonic::{Request, Response, Status};

use super::{Control, Watch, access::calling_node};

/// Answers the nodes of tasks with the role `viewer`.
#[derive(Clone)]
pub(super) struct ViewerService {
    pub(super) control: Control,
    pub(super) watch: Watch,
}

/// Generates methods that call the method of `Control` with the same name, in the form
/// that the attribute on the `impl` gives to an `async fn`.
macro_rules! calls_of_control {
    ($($method:ident($request:ident) -> $response:ident;)*) => {$(
        fn $method<'call, 'future>(
            &'call self,
            request: Request<wire::$request>,
        ) -> BoxFuture<'future, Result<Response<wire::$response>, Status>>
        where
            'call: 'future,
        {
            self.control.$method(request)
        }
    )*};
}

#[tonic::async_trait]
impl Viewer for ViewerService {
    type WatchStream = BoxStream<'static, Result<wire::WatchMessage, Status>>;

    /// The access of a call is checked when it begins, and this one may outlast the viewer.
    async fn watch(
        &self,
        request: Request<wire::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (node, store) = (calling_node(&request)?, self.control.store());
        let changes = self.watch.watch(request).await?.into_inner();
        let changes = changes.take_while(move |_| ready(may_view(&node, &store.view())));

        let selected = changes.map_ok(|mut message| {
            select_for_task(&mut message);
            message
        });
        Ok(Response::new(selected.boxed()))
    }

    calls_of_control! {
        get_cluster(GetClusterRequest) -> GetClusterResponse;
        get_config(GetConfigRequest) -> GetConfigResponse;
        get_network(GetNetworkRequest) -> GetNetworkResponse;
        get_node(GetNodeRequest) -> GetNodeResponse;
        get_secret(GetSecretRequest) -> GetSecretResponse;
        get_service(GetServiceRequest) -> GetServiceResponse;
        get_task(GetTaskRequest) -> GetTaskResponse;
        get_volume(GetVolumeRequest) -> GetVolumeResponse;
        list_clusters(ListClustersRequest) -> ListClustersResponse;
        list_configs(ListConfigsRequest) -> ListConfigsResponse;
        list_networks(ListNetworksRequest) -> ListNetworksResponse;
        list_nodes(ListNodesRequest) -> ListNodesResponse;
        list_secrets(ListSecretsRequest) -> ListSecretsResponse;
        list_service_statuses(ListServiceStatusesRequest) -> ListServiceStatusesResponse;
        list_services(ListServicesRequest) -> ListServicesResponse;
        list_tasks(ListTasksRequest) -> ListTasksResponse;
        list_volumes(ListVolumesRequest) -> ListVolumesResponse;
    }
}
