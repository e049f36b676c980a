//! Connects an existing container to a network, and disconnects it.

use serde_json::Value;

use super::{
    SHORT_ID_BYTES,
    attach::{JoiningContainer, attach_if_cluster_network},
    gateway, inspect, join, post,
};
use crate::{
    attachments::EndpointRequest,
    call::{Call, JsonBody},
    engine::escaped,
    error::Result,
    json::{endpoints, text},
    routes::{
        networks::{find_helper, find_local},
        old_engines::{self, ApiVersions},
    },
};

/// Connects a container. In an overlay network, a running container gets its address now, and a
/// stopped one at its next start. The engine alone handles its own networks and invalid requests.
pub(crate) async fn connect(call: Call, JsonBody(body): JsonBody) -> Result<()> {
    let Some(name) = body["Container"].as_str() else {
        return post(&call, call.target(), &body).await.map(drop);
    };
    let container = inspect(&call, name).await?;
    let mut endpoint = body["EndpointConfig"].clone();
    old_engines::check_endpoint(&endpoint, ApiVersions::of(&call).await?)?;

    let is_running = container["State"]["Running"] == true;
    let joining =
        is_running.then_some(JoiningContainer { container: &container, endpoint: &endpoint });
    let Some(mut attachment) = attach_if_cluster_network(&call, &call.id, joining).await? else {
        return post(&call, call.target(), &body).await.map(drop);
    };

    let network = &attachment.network;
    let is_overlay = network.address.is_some();
    if is_overlay {
        let address = if is_running { network.address } else { None };
        endpoint = EndpointRequest::new(&network.id, &endpoint, None).endpoint(address);
    }
    if is_overlay && is_running {
        gateway::keep_ports(&call, &container, &network.name).await?;
    }
    // An attachment without a container is soon released. That suits a stopped container in an
    // overlay network, which gets a new attachment at its next start.
    if is_running || !is_overlay {
        attachment.container = Some(text(&container["Id"]).to_owned());
    }

    join(&call, &container["Id"], &network.name, endpoint).await.map(drop)
}

/// Disconnects a container. If the client gives the ID of a network of the cluster, the engine needs the name
/// instead. The name comes from the helper, the engine's network that stands for the cluster's network.
pub(crate) async fn disconnect(call: Call, JsonBody(body): JsonBody) -> Result<()> {
    let mut name = call.id.clone();
    if find_local(&call, &name).await?.is_none()
        && let Some(helper) = find_helper(&call, &name).await?
    {
        helper["Name"].as_str().unwrap_or_default().clone_into(&mut name);
    }

    // The helper may be gone if the container has stopped, but the container's endpoint still has
    // the network's ID.
    let container = inspect(&call, text(&body["Container"])).await.unwrap_or_default();
    let name = network_name_by_id(&container, &name).unwrap_or(&name);

    post(&call, &format!("/networks/{}/disconnect", escaped(name)), &body).await.map(drop)
}

/// Returns the name of the container's overlay network whose ID begins with `prefix`. A prefix
/// that is shorter than a short ID matches nothing, because it is more likely a name.
fn network_name_by_id<'a>(container: &'a Value, prefix: &str) -> Option<&'a str> {
    if prefix.len() < SHORT_ID_BYTES {
        return None;
    }

    let (name, _) = endpoints(container).find(|(_, endpoint)| {
        EndpointRequest::of(endpoint).is_some_and(|request| request.network_id.starts_with(prefix))
    })?;
    Some(name)
}
