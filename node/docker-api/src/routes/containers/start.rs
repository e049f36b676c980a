//! Gives a container its addresses in overlay networks, and starts it.

use std::panic::resume_unwind;

use axum::{extract::Request, response::Response};
use serde_json::Value;
use tokio::runtime::Handle;

use super::{
    attach::{JoiningContainer, attach_if_cluster_network},
    discard, gateway, inspect, join, leave,
};
use crate::{
    attachments::{Attachment, EndpointRequest, await_release},
    call::Call,
    error::{Error, Result},
    json::{endpoints, text},
    routes::pass_on,
};

/// Starts or restarts a container. The work goes on if the client disconnects: to get a new address, the container
/// leaves its network and joins it again, and a cancellation in between would leave it outside.
pub(crate) async fn start(call: Call, request: Request) -> Result<Response> {
    let started = Handle::current().spawn(attach_and_start(call, request));

    started.await.unwrap_or_else(|error| match error.try_into_panic() {
        Ok(panic) => resume_unwind(panic),
        Err(_) => Err(Error::unavailable("swarmd is stopping")),
    })
}

/// Passes a start to the engine once the container has its addresses.
async fn attach_and_start(call: Call, request: Request) -> Result<Response> {
    // The engine reports a missing container itself when it gets the request.
    let container = inspect(&call, &call.id).await.unwrap_or_default();
    let attachments = attach_stopped(&call, &container).await;
    // After a failed start, `docker run --rm` waits for the removal of the container. The engine
    // never gets this start, so this API has to remove the container.
    if attachments.is_err() && container["HostConfig"]["AutoRemove"] == true {
        discard(&call, &container["Id"]).await;
    }

    // The attachments must live until the engine has answered. Once they are dropped, the addresses
    // of a container that does not run are released.
    let _until_started = attachments?;
    pass_on(&call, request).await
}

/// Gives a stopped container its addresses. A running container keeps those that it has.
async fn attach_stopped(call: &Call, container: &Value) -> Result<Vec<Attachment>> {
    let is_stopped = |container: &Value| container["State"]["Running"] == false;
    if !is_stopped(container) {
        return Ok(Vec::new());
    }

    // Releasing the address of the previous run briefly removes the container's endpoint. The
    // container is therefore inspected again after the release.
    let id = &container["Id"];
    await_release(&call.socket.api.config, text(id)).await;
    let container = &inspect(call, text(id)).await?;

    let mut attachments = Vec::new();
    // Another client may have started the container during the wait.
    if is_stopped(container) {
        for (network, endpoint) in endpoints(container) {
            if let Some(request) = EndpointRequest::of(endpoint) {
                attachments.push(attach_endpoint(call, container, network, request).await?);
            }
        }
        gateway::renew(call, container).await?;
    }
    Ok(attachments)
}

/// Gets an address in one network from the cluster, and writes it into the container's endpoint.
async fn attach_endpoint(
    call: &Call,
    container: &Value,
    network: &str,
    mut request: EndpointRequest,
) -> Result<Attachment> {
    let id = &container["Id"];
    let joining = JoiningContainer { container, endpoint: &request.settings };
    let Some(mut attachment) = attach_if_cluster_network(call, network, Some(joining)).await?
    else {
        return Err(Error::not_found(format!(
            "network {network} not found in the cluster: create it, or disconnect the container"
        )));
    };
    attachment.container = Some(text(id).to_owned());

    // The network may have been created again under the same name.
    request.network_id.clone_from(&attachment.network.id);
    let endpoint = request.endpoint(attachment.network.address);
    if let Err(error) = replace_endpoint(call, id, network, endpoint).await {
        // The old endpoint may be gone already. An endpoint without an address keeps the client's
        // request for the next start.
        join(call, id, network, request.endpoint(None)).await.ok();
        return Err(error);
    }
    Ok(attachment)
}

/// Disconnects a container and connects it again, because the engine cannot change an endpoint.
async fn replace_endpoint(
    call: &Call,
    container: &Value,
    network: &str,
    endpoint: Value,
) -> Result<Value> {
    leave(call, container, network).await?;
    join(call, container, network, endpoint).await
}
