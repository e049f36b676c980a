//! Shows containers in the networks of the cluster, and not in the helpers that carry them. It also shows the
//! socket path that a client has asked to mount, where this API has substituted its own socket.
//!
//! A helper is a network that this node creates in the engine to stand for a network of the cluster.

use axum::{extract::Request, response::Response};
use http::StatusCode;
use node_containers::{NETWORK_LABEL, is_gateway};
use serde_json::Value;

use super::networks::{is_helper, known_cluster_networks, of_engine};
use crate::{
    attachments::EndpointRequest,
    call::Call,
    container_sockets, engine,
    error::{Error, Result},
    json::{items, text},
    response,
};

/// Answers with the engine's list of containers, or with one container, showing the mounts and networks that
/// clients have asked for. An answer that needs no change stays as the engine wrote it.
pub(super) async fn read(call: Call, mut request: Request) -> Result<Response> {
    let target = engine_target(&call).await?;
    *request.uri_mut() =
        target.try_into().map_err(|_| Error::invalid("the filters are too long"))?;
    let response = super::pass_on(&call, request).await?;
    if response.status() != StatusCode::OK {
        return Ok(response);
    }

    // The whole answer is held in memory, so the socket limits how many are read at once, and below, their bytes.
    let _turn = call.socket.lists.turn().await;
    let mut bytes = engine::read(response).await?;
    let mut answer: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let original = answer.clone();
    translate(&call, &mut answer).await?;
    if answer != original {
        bytes = format!("{answer}\n").into();
    }

    let memory = call.socket.lists.reserve(bytes.len())?;
    Ok(response::streamed(response::JSON, futures_util::stream::iter([bytes]), memory))
}

/// Returns the path and the query to send to the engine. The engine does not know the IDs of the cluster's
/// networks, so for each such ID in the filter `network`, the name of the network is added.
pub(super) async fn engine_target(call: &Call) -> Result<String> {
    let filters = call.filters().unwrap_or_default();
    let ids = filters.get("network");
    if ids.is_empty() {
        return Ok(call.target().to_owned());
    }

    let is_selected = |network: &Value| ids.iter().any(|id| text(&network["Id"]).starts_with(id));
    let selected = known_cluster_networks(call).await?.into_iter().filter(is_selected);
    let names = selected.map(|network| text(&network["Name"]).to_owned());
    Ok(call.target_with("filters", filters.extended("network", names)))
}

/// Changes a container of the engine, or a list of them, so that it shows the mounts and networks
/// that its client has asked for.
pub(super) async fn translate(call: &Call, answer: &mut Value) -> Result<()> {
    let containers =
        if let Value::Array(list) = answer { &mut list[..] } else { std::slice::from_mut(answer) };
    let mut helpers = Vec::new();
    if containers.iter().any(|container| container["NetworkSettings"].is_object()) {
        helpers.extend(of_engine(call, "/networks").await?.into_iter().filter(is_helper));
    }

    for container in containers {
        container_sockets::restore(&call.socket.api.config, container);
        show_networks(container, &helpers);
    }
    Ok(())
}

/// Hides how a container is connected to the networks of the cluster: the gateway network, the IDs
/// of the helpers, and the router as its name server.
fn show_networks(container: &mut Value, helpers: &[Value]) {
    let Some(Value::Object(endpoints)) = container.pointer_mut("/NetworkSettings/Networks") else {
        return;
    };
    endpoints.retain(|name, _| !is_gateway(name));

    let mut requested_servers = None;
    for (name, endpoint) in endpoints.iter_mut().filter(|(_, endpoint)| endpoint.is_object()) {
        if let Some(request) = EndpointRequest::of(endpoint) {
            show_request(endpoint, &request);
            requested_servers = requested_servers.or(request.name_servers);
        }
        if let Some(helper) = helpers.iter().find(|helper| helper["Name"] == **name) {
            endpoint["NetworkID"] = helper["Labels"][NETWORK_LABEL].clone();
        }
    }

    if let Some(requested) = requested_servers
        && let Some(shown) = container.pointer_mut("/HostConfig/Dns")
    {
        *shown = requested.into();
    }
}

/// Makes an endpoint show what the client has asked for. The engine has got other settings from this API: no
/// aliases, an address that the cluster has chosen, and an internal driver option.
fn show_request(endpoint: &mut Value, request: &EndpointRequest) {
    if let Some(Value::Array(names)) = endpoint.get_mut("DNSNames") {
        names.extend(items(&request.settings["Aliases"]).cloned());
    }
    for key in ["Aliases", "IPAMConfig", "DriverOpts"] {
        endpoint[key] = request.settings[key].clone();
    }
    endpoint["NetworkID"] = request.network_id.as_str().into();
}
