//! Creates and starts containers that are no tasks, and connects containers to the networks of the cluster. As in
//! Docker, one has its addresses in overlay networks only while it runs.

use std::panic::resume_unwind;

use axum::{extract::Request, response::Response};
use http::{Method, StatusCode};
use network::GATEWAY;
use node_containers::{REQUEST_OPTION, TASK_LABEL};
use protocol::{docker_api::NAME_SERVERS_OPTION, id::Id, wire::NetworkAttachmentConfig};
use rand::rngs::OsRng;
use serde_json::{Map, Value, json};
use tokio::runtime::Handle;

use super::{
    networks::{find_helper, find_local, is_helper, whole_id},
    old_engines::{self, ENDPOINTS_VERSION},
    pass_on,
};
use crate::{
    attachments::{Attachment, EndpointRequest, attach, await_release},
    call::{Call, JsonBody},
    container_sockets,
    engine::escaped,
    error::{Error, Result, found},
    json::{items, text},
    response,
};

/// The values of `NetworkMode` that name no network of a user.
const BUILT_IN: [&str; 5] = ["", "bridge", "default", "host", "none"];

/// The length of the host name that an engine makes from the ID of a container.
const SHORT_ID_BYTES: usize = 12;

fn texts(value: &Value) -> impl Iterator<Item = String> {
    items(value).filter_map(Value::as_str).map(str::to_owned)
}

fn endpoints(container: &Value) -> impl Iterator<Item = (&String, &Value)> {
    container["NetworkSettings"]["Networks"].as_object().into_iter().flatten()
}

/// Returns an attachment if a network is one of the cluster. It has the names and the address that `user`, a container
/// with its endpoint, asks for. Without one, it only checks and prepares the network.
async fn attach_if_shared(
    call: &Call,
    network: &str,
    user: Option<(&Value, &Value)>,
) -> Result<Option<Attachment>> {
    if BUILT_IN.contains(&network) || network.starts_with("container:") {
        return Ok(None);
    }
    let is_local = |it: Value| !is_helper(&it) && (it["Name"] == network || it["Id"] == network);
    if find_local(call, network).await?.is_some_and(is_local) {
        return Ok(None);
    }
    let Some(member) = call.member().await? else { return Ok(None) };
    let mut wanted =
        NetworkAttachmentConfig { target: whole_id(call, network).await?, ..Default::default() };
    let mut key = "none";
    if let Some((container, endpoint)) = user {
        let (id, config) = (text(&container["Id"]), &container["Config"]);
        let name = text(&container["Name"]).trim_start_matches('/');
        // An attachment from the creation of a container cannot have its ID.
        let is_lasting = |it: &Value| {
            it["IPAMConfig"]["IPv4Address"].is_string() && EndpointRequest::of(it).is_none()
        };
        let own = if id.is_empty() || endpoints(container).any(|(_, it)| is_lasting(it)) {
            name
        } else {
            id
        };
        // With one key, a container gets the names of all its networks. Tasks have their ID at the end of their name.
        key = config["Labels"][TASK_LABEL]
            .as_str()
            .filter(|task| name.ends_with(task))
            .unwrap_or(own);
        let names =
            [name, text(&config["Hostname"]), &format!("{id:.SHORT_ID_BYTES$}")].map(str::to_owned);
        wanted.aliases = names
            .into_iter()
            .chain(texts(&endpoint["Aliases"]))
            .filter(|it| !it.is_empty())
            .collect();
        wanted.addresses.extend(
            endpoint["IPAMConfig"]["IPv4Address"]
                .as_str()
                .filter(|it| !it.is_empty())
                .map(str::to_owned),
        );
        let servers =
            endpoints(container).find_map(|(_, it)| EndpointRequest::of(it)?.name_servers);
        let servers = servers.unwrap_or_else(|| texts(&container["HostConfig"]["Dns"]).collect());
        wanted
            .driver_attachment_opts
            .extend((!servers.is_empty()).then(|| (NAME_SERVERS_OPTION.into(), servers.join(" "))));
    }
    found(attach(&call.socket.api.config, &member, key, wanted).await)
}

async fn post(call: &Call, target: &str, body: &Value) -> Result<Value> {
    call.engine().json(call.version, Method::POST, target, Some(body)).await
}

async fn join(call: &Call, container: &Value, network: &str, endpoint: Value) -> Result<Value> {
    let body = json!({ "Container": container, "EndpointConfig": endpoint });
    post(call, &format!("/networks/{}/connect", escaped(network)), &body).await
}

/// The engine changes no endpoint that a container has.
async fn rejoin(call: &Call, container: &Value, network: &str, endpoint: Value) -> Result<Value> {
    post(
        call,
        &format!("/networks/{}/disconnect", escaped(network)),
        &json!({ "Container": container }),
    )
    .await?;
    join(call, container, network, endpoint).await
}

async fn inspect(call: &Call, name: &str) -> Result<Value> {
    call.engine().get(call.version, &format!("/containers/{}/json", escaped(name))).await
}

async fn discard(call: &Call, id: &Value) {
    call.engine()
        .json(call.version, Method::DELETE, &format!("/containers/{}?v=1", text(id)), None)
        .await
        .ok();
}

pub(super) async fn create(call: Call, JsonBody(mut body): JsonBody) -> Result<Response> {
    let version = call.engine().ping().await?.version;
    let mut warnings = old_engines::adapt_container(&mut body, call.version, version)?;
    warnings.extend(container_sockets::substitute(&call.socket.api, &mut body).await?);
    let mut attachments = Box::pin(prepare_networks(&call, &mut body)).await?;
    let further = match version < ENDPOINTS_VERSION
        && (!attachments.is_empty() || call.version >= ENDPOINTS_VERSION)
    {
        true => old_engines::take_further_endpoints(&mut body),
        false => Map::new(),
    };
    let mut created = post(&call, call.target(), &body).await?;
    for (network, endpoint) in further {
        if let Err(error) = join(&call, &created["Id"], &network, endpoint).await {
            discard(&call, &created["Id"]).await;
            return Err(error);
        }
    }
    for attachment in attachments.iter_mut().filter(|it| it.is_lasting) {
        attachment.container = Some(text(&created["Id"]).to_owned());
    }
    if !warnings.is_empty() && created.is_object() {
        created["Warnings"] = texts(&created["Warnings"]).chain(warnings).collect();
    }
    Ok(response::value(StatusCode::CREATED, &created))
}

/// Changes the request for a container in networks of the cluster.
async fn prepare_networks(call: &Call, body: &mut Value) -> Result<Vec<Attachment>> {
    let mut mode = text(&body["HostConfig"]["NetworkMode"]).to_owned();
    let mut wanted =
        body["NetworkingConfig"]["EndpointsConfig"].as_object().cloned().unwrap_or_default();
    if !BUILT_IN.contains(&&*mode) {
        wanted.entry(&mode).or_insert(Value::Null);
    }
    let own_name = Some(call.text("name").to_owned())
        .filter(|it| !it.is_empty())
        .unwrap_or_else(|| Id::random(&mut OsRng).to_string());
    let planned = json!({ "Name": own_name, "Config": body, "HostConfig": body["HostConfig"] });
    let (mut endpoints, mut attachments) = (Map::new(), Vec::<Attachment>::new());
    for (mut name, mut endpoint) in wanted {
        let has_mac = [&endpoint, body].iter().any(|it| !text(&it["MacAddress"]).is_empty());
        // Such an engine forgets a MAC address when an endpoint is replaced.
        let is_fixed = has_mac && call.engine().ping().await?.version >= ENDPOINTS_VERSION;
        if let Some(mut attachment) =
            attach_if_shared(call, &name, is_fixed.then_some((&planned, &endpoint))).await?
        {
            // A network of one node has no addresses.
            attachment.is_lasting = is_fixed || attachment.network.address.is_none();
            let network = &attachment.network;
            if name == mode || ["", "default"].contains(&&*mode) {
                mode.clone_from(&network.name);
            }
            name.clone_from(&network.name);
            // The mode can name a network by its ID, and the endpoints by its name.
            if endpoint.is_null() && endpoints.contains_key(&name) {
                continue;
            }
            if network.address.is_some() {
                let servers = Some(texts(&body["HostConfig"]["Dns"]).collect());
                endpoint = EndpointRequest::new(&network.id, &endpoint, servers)
                    .endpoint(network.address.filter(|_| is_fixed));
                if let Some(options) = endpoint["DriverOpts"].as_object_mut().filter(|_| is_fixed) {
                    options.remove(REQUEST_OPTION);
                }
            }
            attachments.push(attachment);
        }
        endpoints.insert(name, if endpoint.is_null() { json!({}) } else { endpoint });
    }
    if attachments.is_empty() {
        return Ok(attachments);
    }
    let networks = || attachments.iter().map(|attachment| &attachment.network);
    if endpoints.keys().all(|name| networks().any(|it| it.name == *name))
        && networks().any(|it| it.needs_gateway)
    {
        endpoints.insert(GATEWAY.to_owned(), json!({}));
    }
    let mut host = body["HostConfig"].as_object().cloned().unwrap_or_default();
    // The resolver of the engine passes on what it does not know.
    host.extend(networks().find_map(|it| it.name_server).map(|it| ("Dns".into(), json!([it]))));
    host.insert("NetworkMode".into(), mode.into());
    (body["HostConfig"], body["NetworkingConfig"]) =
        (host.into(), json!({ "EndpointsConfig": endpoints }));
    Ok(attachments)
}

/// Starts or restarts a container. That goes on without its client, or the container could lose an endpoint.
pub(super) async fn start(call: Call, request: Request) -> Result<Response> {
    let started = Handle::current().spawn(async move {
        let container = inspect(&call, &call.id).await.unwrap_or_default();
        let attachments = attach_stopped(&call, &container).await;
        // The client waits for the removal that follows a failed start.
        if attachments.is_err() && container["HostConfig"]["AutoRemove"] == true {
            discard(&call, &container["Id"]).await;
        }
        let _until_started = attachments?;
        pass_on(&call, request).await
    });
    started.await.unwrap_or_else(|error| match error.try_into_panic() {
        Ok(panic) => resume_unwind(panic),
        Err(_) => Err(Error::unavailable("swarmd is stopping")),
    })
}

/// Gives a container that does not run its addresses.
async fn attach_stopped(call: &Call, container: &Value) -> Result<Vec<Attachment>> {
    let (id, mut attachments) = (&container["Id"], Vec::new());
    if container["State"]["Running"] != false {
        return Ok(attachments);
    }
    // While its last attachment is released, a container briefly lacks the endpoint.
    await_release(&call.socket.api.config, text(id)).await;
    let container = &inspect(call, text(id)).await?;
    for (name, endpoint) in endpoints(container).filter(|_| container["State"]["Running"] == false)
    {
        let Some(mut request) = EndpointRequest::of(endpoint) else { continue };
        let missing = || {
            Error::not_found(format!(
                "network {name} not found in the cluster: create it, or disconnect the container"
            ))
        };
        let mut attachment = attach_if_shared(call, name, Some((container, &request.settings)))
            .await?
            .ok_or_else(missing)?;
        attachment.container = Some(text(id).to_owned());
        request.network_id.clone_from(&attachment.network.id);
        if let Err(error) =
            rejoin(call, id, name, request.endpoint(attachment.network.address)).await
        {
            join(call, id, name, request.endpoint(None)).await.ok();
            return Err(error);
        }
        attachments.push(attachment);
    }
    // The gateway may have been replaced since the last start.
    if container["State"]["Status"] == "exited"
        && endpoints(container).any(|(name, _)| name == GATEWAY)
    {
        rejoin(call, id, GATEWAY, json!({})).await?;
    }
    Ok(attachments)
}

pub(super) async fn connect(call: Call, JsonBody(body): JsonBody) -> Result<()> {
    let Some(name) = body["Container"].as_str() else {
        return post(&call, call.target(), &body).await.map(drop);
    };
    let (container, mut endpoint) = (inspect(&call, name).await?, body["EndpointConfig"].clone());
    old_engines::check_endpoint(&endpoint, call.version, call.engine().ping().await?.version)?;
    let (id, is_running) = (&container["Id"], container["State"]["Running"] == true);
    let Some(mut attachment) =
        attach_if_shared(&call, &call.id, is_running.then_some((&container, &endpoint))).await?
    else {
        return post(&call, call.target(), &body).await.map(drop);
    };
    let network = &attachment.network;
    if network.address.is_some() {
        endpoint = EndpointRequest::new(&network.id, &endpoint, None)
            .endpoint(network.address.filter(|_| is_running));
    }
    attachment.container = (is_running || network.address.is_none()).then(|| text(id).to_owned());
    join(&call, id, &network.name, endpoint).await.map(drop)
}

/// The engine knows a network of the cluster by its name, not by its ID.
pub(super) async fn disconnect(call: Call, JsonBody(body): JsonBody) -> Result<()> {
    let mut name = call.id.clone();
    if find_local(&call, &name).await?.is_none()
        && let Some(helper) = find_helper(&call, &name).await?
    {
        helper["Name"].as_str().unwrap_or_default().clone_into(&mut name);
    }
    // A container that has stopped needs no helper.
    let container = inspect(&call, text(&body["Container"])).await.unwrap_or_default();
    let is_meant = |(_, it): &(_, &Value)| {
        EndpointRequest::of(it)
            .is_some_and(|it| name.len() >= SHORT_ID_BYTES && it.network_id.starts_with(&name))
    };
    let name = endpoints(&container).find(is_meant).map_or(&name, |(name, _)| name);
    post(&call, &format!("/networks/{}/disconnect", escaped(name)), &body).await.map(drop)
}
