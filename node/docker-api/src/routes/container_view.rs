//! Shows containers in the networks of the cluster, and not in the helpers that carry them. It also shows the
//! socket path that a client has asked to mount, where this API has substituted its own socket.
//!
//! A helper is a network that this node creates in the engine to stand for a network of the cluster.

use std::time::Duration;

use axum::{extract::Request, response::Response};
use futures_util::{StreamExt, stream};
use http::StatusCode;
use node_containers::{NETWORK_LABEL, ROUTER_LABEL, is_gateway};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::networks::{is_helper, known_cluster_networks, of_engine};
use crate::{
    attachments::EndpointRequest,
    call::Call,
    container_sockets, engine,
    error::{Error, Result},
    json::{endpoints, items, text},
    response,
};

/// How many containers of a list are inspected at once for their ports, and for how long in all. The engine does not answer
/// the inspection of a hung container, which must not hold up the list.
const INSPECTIONS_MAX: usize = 8;
const INSPECTIONS_TIMEOUT: Duration = Duration::from_secs(3);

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
    Ok(response::streamed(response::JSON, stream::iter([bytes]), memory))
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

    let without_ports = containers.iter_mut().filter(|container| lacks_ports(container, &helpers));
    let completed = stream::iter(Vec::from_iter(without_ports))
        .for_each_concurrent(INSPECTIONS_MAX, |container| show_exposed_ports(call, container));
    timeout(INSPECTIONS_TIMEOUT, completed).await.ok();

    for container in containers {
        container_sockets::restore(&call.socket.api.config, container);
        show_networks(container, &helpers);
    }
    Ok(())
}

/// Whether a container runs in an overlay network, and the engine lists no port of it.
fn lacks_ports(container: &Value, helpers: &[Value]) -> bool {
    let is_router = |name: &String| {
        let helper = helpers.iter().find(|helper| helper["Name"] == **name);
        helper.is_some_and(|helper| helper["Labels"][ROUTER_LABEL].is_string())
    };

    let is_running = container["State"] == "running" || container["State"]["Running"] == true;
    let inspected = container["NetworkSettings"]["Ports"].as_object();
    let has_ports = items(&container["Ports"]).next().is_some()
        || inspected.is_some_and(|ports| !ports.is_empty());
    is_running && !has_ports && endpoints(container).any(|(name, _)| is_router(name))
}

/// Lists the ports that a container exposes, by which proxies such as Traefik find its server. The engine lists them only
/// for a container to which it has given a bridge as the way out.
async fn show_exposed_ports(call: &Call, container: &mut Value) {
    if container["Config"].is_object() {
        let unpublished = exposed_ports(container).map(|port| (port.clone(), Value::Null));
        container["NetworkSettings"]["Ports"] = Value::Object(unpublished.collect());
        return;
    }

    // An entry of a list lacks the configuration. The container may be gone by now.
    let target = format!("/containers/{}/json", text(&container["Id"]));
    let Ok(inspected) = call.engine().get(call.version, &target).await else { return };
    let entries = exposed_ports(&inspected).filter_map(|port| {
        let (number, protocol) = port.split_once('/')?;
        Some(json!({ "PrivatePort": number.parse::<u16>().ok()?, "Type": protocol }))
    });
    container["Ports"] = entries.collect();
}

/// Returns the ports in the inspection of a container, such as `80/tcp`.
fn exposed_ports(inspected: &Value) -> impl Iterator<Item = &String> {
    inspected["Config"]["ExposedPorts"].as_object().into_iter().flat_map(|ports| ports.keys())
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
