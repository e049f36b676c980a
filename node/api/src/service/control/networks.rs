//! The calls about networks.

use actors_manager::control::{list, logic::network, validate::ValidNetwork};
use protocol::random::os_random;
use protocol::{
    id::NetworkId,
    wire::{
        CreateNetworkRequest, CreateNetworkResponse, GetNetworkRequest, GetNetworkResponse,
        ListNetworksRequest, ListNetworksResponse, Network, RemoveNetworkRequest,
        RemoveNetworkResponse,
    },
};
use tonic::Response;

use super::{Control, ControlResult, answer, checked};
use crate::service::{advisor::run_blocking, listing::all, status::not_leader};

pub(super) async fn create(
    control: &Control,
    request: CreateNetworkRequest,
) -> ControlResult<CreateNetworkResponse> {
    let valid = checked(ValidNetwork::try_from(request.spec))?;
    let id = NetworkId::random(&mut os_random());
    let created = id.clone();
    let view = control.write(move |transaction| network::create(transaction, &id, valid)).await?;
    let found = network::get(&view, created.as_str());
    answer(found, Network::from, |network| CreateNetworkResponse { network })
}

pub(super) async fn get(
    control: &Control,
    request: GetNetworkRequest,
) -> ControlResult<GetNetworkResponse> {
    let view = control.read().await?;
    let found = network::get(&view, &request.network_id);
    answer(found, Network::from, |network| GetNetworkResponse { network })
}

pub(super) async fn list(
    control: &Control,
    request: ListNetworksRequest,
) -> ControlResult<ListNetworksResponse> {
    let view = control.read().await?;
    let found = list::networks(&view, &request);
    let networks = all(found, |found| Network::from(found), "networks", "name, id or label")?;
    Ok(Response::new(ListNetworksResponse { networks }))
}

pub(super) async fn remove(
    control: &Control,
    request: RemoveNetworkRequest,
) -> ControlResult<RemoveNetworkResponse> {
    let id = request.network_id;
    // A project that the caller does not reach can use the network too.
    let view = control.leadership.linearizable_view().await.map_err(not_leader)?;
    let network_id = id.clone();
    run_blocking(move || network::check_unused(&view, &network_id)).await?;
    control.write(move |transaction| network::remove(transaction, &id)).await?;
    Ok(Response::new(RemoveNetworkResponse {}))
}
