//! Containers that are no tasks in the networks of the cluster: `docker run --network` and `docker network
//! connect`.

use std::sync::Arc;

use axum::response::Response;
use http::{Method, StatusCode};
use network::GATEWAY;
use protocol::{docker_api::NAME_SERVERS_OPTION, id::Id, wire::NetworkAttachmentConfig};
use rand::rngs::OsRng;
use serde_json::{Map, Value, json};

use super::networks::{find_helper, find_local, is_helper, whole_id};
use crate::{
    attachments::{Attachment, attach},
    call::{Call, JsonBody},
    engine::escaped,
    error::{Result, found},
    json::text,
    node::ClusterMember,
    response,
};

/// The values of `NetworkMode` that name no network of a user.
const BUILT_IN: [&str; 5] = ["", "bridge", "default", "host", "none"];

/// The length of the host name that an engine makes from the ID of a container.
const SHORT_ID_BYTES: usize = 12;

fn texts(value: &Value) -> impl Iterator<Item = String> {
    value.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned)
}

/// The names by which others find a container, and its own name servers.
struct ContainerNames {
    /// What all attachments of the container have in common: its name, if it has one yet.
    key: String,
    names: Vec<String>,
    name_servers: Vec<String>,
}

/// Attaches a container if a network is one of the cluster, and sets its address in `endpoint`.
async fn attach_if_shared(
    call: &Call,
    network: &str,
    endpoint: &mut Value,
    container: &ContainerNames,
) -> Result<Option<(Arc<ClusterMember>, Attachment)>> {
    if BUILT_IN.contains(&network) || network.starts_with("container:") {
        return Ok(None);
    }
    let is_local = |it: Value| !is_helper(&it) && (it["Name"] == network || it["Id"] == network);
    if find_local(call, network).await?.is_some_and(is_local) {
        return Ok(None);
    }
    let Some(member) = call.member().await? else { return Ok(None) };
    let address = endpoint["IPAMConfig"]["IPv4Address"].as_str().filter(|it| !it.is_empty());
    let names = container.names.iter().cloned().chain(texts(&endpoint["Aliases"]));
    let servers = Some(container.name_servers.join(" ")).filter(|servers| !servers.is_empty());
    let wanted = NetworkAttachmentConfig {
        target: whole_id(call, network).await?,
        aliases: names.filter(|name| !name.is_empty()).collect(),
        addresses: address.map(str::to_owned).into_iter().collect(),
        driver_attachment_opts: servers
            .map(|it| (NAME_SERVERS_OPTION.into(), it))
            .into_iter()
            .collect(),
    };
    let Some(attachment) =
        found(attach(&call.socket.api.config, &member, &container.key, wanted).await)?
    else {
        return Ok(None);
    };
    if let Some(address) = attachment.network.address {
        let mut settings = endpoint.as_object().cloned().unwrap_or_default();
        // Our resolver has the names.
        settings.remove("Aliases");
        settings.insert("IPAMConfig".into(), json!({ "IPv4Address": address }));
        *endpoint = settings.into();
    }
    Ok(Some((member, attachment)))
}

async fn post(call: &Call, target: &str, body: &Value) -> Result<Value> {
    call.engine().json(call.version, Method::POST, target, Some(body)).await
}

async fn join(call: &Call, container: &Value, network: &str, endpoint: Value) -> Result<Value> {
    let body = json!({ "Container": container, "EndpointConfig": endpoint });
    post(call, &format!("/networks/{}/connect", escaped(network)), &body).await
}

pub(super) async fn create(call: Call, JsonBody(body): JsonBody) -> Result<Response> {
    let mut attachments = Vec::new();
    let created = Box::pin(create_attached(&call, body, &mut attachments)).await;
    let id = created.as_ref().ok().map(|created| text(&created["Id"]));
    for (member, attachment) in attachments {
        attachment.finish(&call.socket.api.config, &member, id).await;
    }
    Ok(response::value(StatusCode::CREATED, &created?))
}

async fn create_attached(
    call: &Call,
    mut body: Value,
    attachments: &mut Vec<(Arc<ClusterMember>, Attachment)>,
) -> Result<Value> {
    let mut mode = body["HostConfig"]["NetworkMode"].as_str().unwrap_or_default().to_owned();
    let endpoints = body["NetworkingConfig"]["EndpointsConfig"].as_object();
    let mut wanted = endpoints.cloned().unwrap_or_default();
    if !BUILT_IN.contains(&&*mode) {
        wanted.entry(&mode).or_insert(json!({}));
    }
    let hostname = body["Hostname"].as_str().unwrap_or_default();
    let name = call.text("name").trim_start_matches('/');
    let key = if name.is_empty() { Id::random(&mut OsRng).to_string() } else { name.to_owned() };
    let names = [name, hostname].map(str::to_owned).into();
    let container =
        ContainerNames { key, names, name_servers: texts(&body["HostConfig"]["Dns"]).collect() };
    let mut endpoints = Map::new();
    for (mut name, mut endpoint) in wanted {
        if let Some((member, attachment)) =
            attach_if_shared(call, &name, &mut endpoint, &container).await?
        {
            if name == mode || ["", "default"].contains(&&*mode) {
                mode.clone_from(&attachment.network.name);
            }
            name.clone_from(&attachment.network.name);
            attachments.push((member, attachment));
        }
        endpoints.insert(name, endpoint);
    }
    if attachments.is_empty() {
        return post(call, call.target(), &body).await;
    }
    let networks = || attachments.iter().map(|(_, attachment)| &attachment.network);
    if endpoints.len() == attachments.len() && networks().any(|network| network.needs_gateway) {
        endpoints.insert(GATEWAY.to_owned(), json!({}));
    }
    let mut host = body["HostConfig"].as_object().cloned().unwrap_or_default();
    // The resolver of the engine passes on what it does not know.
    host.extend(networks().find_map(|it| it.name_server).map(|it| ("Dns".into(), json!([it]))));
    host.insert("NetworkMode".into(), mode.clone().into());
    // Engines before version 25 create a container in one network at most.
    let first = Map::from_iter(endpoints.remove_entry(&mode));
    (body["HostConfig"], body["NetworkingConfig"]) =
        (host.into(), json!({ "EndpointsConfig": first }));
    let created = post(call, call.target(), &body).await?;
    for (network, endpoint) in endpoints {
        if let Err(error) = join(call, &created["Id"], &network, endpoint).await {
            let target = format!("/containers/{}?v=1", created["Id"].as_str().unwrap_or_default());
            call.engine().json(call.version, Method::DELETE, &target, None).await.ok();
            return Err(error);
        }
    }
    Ok(created)
}

pub(super) async fn connect(call: Call, JsonBody(body): JsonBody) -> Result<()> {
    let Some(name) = body["Container"].as_str() else {
        return post(&call, call.target(), &body).await.map(drop);
    };
    let found =
        call.engine().get(call.version, &format!("/containers/{}/json", escaped(name))).await?;
    let name = text(&found["Name"]).trim_start_matches('/');
    let short_id = format!("{:.SHORT_ID_BYTES$}", text(&found["Id"]));
    let names = [name, text(&found["Config"]["Hostname"]), &short_id].map(str::to_owned).into();
    let container = ContainerNames { key: name.to_owned(), names, name_servers: Vec::new() };
    let mut endpoint = body["EndpointConfig"].clone();
    let Some((member, attachment)) =
        attach_if_shared(&call, &call.id, &mut endpoint, &container).await?
    else {
        return post(&call, call.target(), &body).await.map(drop);
    };
    let joined = join(&call, &found["Id"], &attachment.network.name, endpoint).await;
    attachment
        .finish(&call.socket.api.config, &member, joined.is_ok().then(|| text(&found["Id"])))
        .await;
    joined.map(drop)
}

/// The engine knows a network of the cluster by its name, not by its ID.
pub(super) async fn disconnect(call: Call, JsonBody(body): JsonBody) -> Result<()> {
    let mut name = call.id.clone();
    if find_local(&call, &name).await?.is_none()
        && let Some(helper) = find_helper(&call, &name).await?
    {
        helper["Name"].as_str().unwrap_or_default().clone_into(&mut name);
    }
    post(&call, &format!("/networks/{}/disconnect", escaped(&name)), &body).await.map(drop)
}
