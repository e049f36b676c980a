//! Creates a container, which may be in networks of the cluster. The request is also adapted to an old engine, and
//! a mount of the engine's socket may get a socket of this API.
//!
//! An endpoint has the settings of a container in one network. An attachment is a task that prepares a network of
//! the cluster on this node, and reserves an address if that is an overlay network.

use axum::response::Response;
use http::StatusCode;
use node_containers::{AttachedNetwork, REQUEST_OPTION};
use protocol::id::Id;
use protocol::random::os_random;
use serde_json::{Map, Value, json};

use super::{
    BUILT_IN,
    attach::{JoiningContainer, attach_if_cluster_network},
    discard, gateway, join, post, texts,
};
use crate::{
    attachments::{Attachment, EndpointRequest},
    call::{Api, Call, JsonBody},
    container_sockets,
    error::Result,
    json::text,
    response,
    routes::old_engines::{self, ApiVersions, ENDPOINTS_VERSION},
};

/// Answers `/containers/create`. The request is adapted to the engine's version, to the sockets of
/// this API and to the networks of the cluster before the engine gets it.
pub(crate) async fn create(call: Call, JsonBody(mut body): JsonBody) -> Result<Response> {
    let Api { config, container_sockets: sockets, .. } = &*call.socket.api;
    let versions = ApiVersions::of(&call).await?;
    let mut warnings = old_engines::adapt_container(&mut body, versions)?;
    warnings.extend(container_sockets::substitute(config, sockets, &mut body).await?);
    let mut attachments = prepare_networks(&call, &mut body).await?;

    // Before API version 1.44, an engine creates a container in only one network. A newer client may ask for more,
    // and a network of the cluster may bring the gateway bridge with it.
    let may_have_several_networks = !attachments.is_empty() || versions.client >= ENDPOINTS_VERSION;
    let mut created = if may_have_several_networks && versions.engine < ENDPOINTS_VERSION {
        create_then_join(&call, body).await?
    } else {
        post(&call, call.target(), &body).await?
    };

    // A lasting attachment stays with the container until its removal. The other attachments have
    // only prepared their networks, and each start gets new ones.
    for attachment in attachments.iter_mut().filter(|attachment| attachment.is_lasting) {
        attachment.container = Some(text(&created["Id"]).to_owned());
    }

    if !warnings.is_empty() && created.is_object() {
        created["Warnings"] = texts(&created["Warnings"]).chain(warnings).collect();
    }
    Ok(response::value(StatusCode::CREATED, &created))
}

/// Creates a container in its primary network and then connects the others, because an engine before API version
/// 1.44 accepts only one network at the creation. A failure leaves no container behind.
async fn create_then_join(call: &Call, mut body: Value) -> Result<Value> {
    let further = old_engines::take_further_endpoints(&mut body);
    let created = post(call, call.target(), &body).await?;

    for (network, endpoint) in further {
        if let Err(error) = join(call, &created["Id"], &network, endpoint).await {
            discard(call, &created["Id"]).await;
            return Err(error);
        }
    }
    Ok(created)
}

/// Prepares on the engine each network of the cluster that a request names, and changes the request to use
/// these networks. The returned attachments keep the networks on the engine while the container is created.
async fn prepare_networks(call: &Call, body: &mut Value) -> Result<Vec<Attachment>> {
    let container = planned_container(call, body);
    let mut networking = Networking {
        mode: text(&body["HostConfig"]["NetworkMode"]).to_owned(),
        name_servers: texts(&body["HostConfig"]["Dns"]).collect(),
        endpoints: Map::new(),
        attachments: Vec::new(),
    };

    for (name, endpoint) in requested_endpoints(body) {
        let is_fixed = needs_fixed_endpoint(call, body, &endpoint).await?;
        let joining =
            is_fixed.then_some(JoiningContainer { container: &container, endpoint: &endpoint });
        match attach_if_cluster_network(call, &name, joining).await? {
            Some(mut attachment) => {
                // A lasting attachment stays while the container is stopped. Outside overlay
                // networks every attachment lasts, because it has no address to release.
                attachment.is_lasting = is_fixed || attachment.network.address.is_none();
                networking.add_cluster_network(&name, endpoint, attachment);
            }
            None => networking.add_endpoint(name, endpoint),
        }
    }

    if networking.attachments.is_empty() {
        return Ok(Vec::new());
    }
    Ok(networking.write_into(body))
}

/// Describes a container before its creation, in the form of the engine's answers. A container
/// without a name gets a random one here, because its attachments need a key.
fn planned_container(call: &Call, body: &Value) -> Value {
    let name = match call.text("name") {
        "" => Id::random(&mut os_random()).to_string(),
        name => name.to_owned(),
    };
    json!({ "Name": name, "Config": body, "HostConfig": body["HostConfig"] })
}

/// Returns the endpoints of a request by network. If only `NetworkMode` names a network, its
/// endpoint is JSON null.
fn requested_endpoints(body: &Value) -> Map<String, Value> {
    let mut endpoints =
        body["NetworkingConfig"]["EndpointsConfig"].as_object().cloned().unwrap_or_default();

    let mode = text(&body["HostConfig"]["NetworkMode"]);
    if !BUILT_IN.contains(&mode) {
        endpoints.entry(mode).or_insert(Value::Null);
    }
    endpoints
}

/// Whether a container must keep one endpoint until its removal. Usually each start replaces the
/// endpoint, but newer engines store a requested MAC address there, and would lose it.
async fn needs_fixed_endpoint(call: &Call, body: &Value, endpoint: &Value) -> Result<bool> {
    let has_mac =
        !text(&endpoint["MacAddress"]).is_empty() || !text(&body["MacAddress"]).is_empty();
    Ok(has_mac && call.engine().ping().await?.version >= ENDPOINTS_VERSION)
}

/// The networks of a new container, under the names that the engine knows.
struct Networking {
    /// The value of `NetworkMode`.
    mode: String,
    /// The name servers that the client has asked for.
    name_servers: Vec<String>,
    endpoints: Map<String, Value>,
    attachments: Vec<Attachment>,
}

impl Networking {
    /// Adds an endpoint, with empty settings in place of null.
    fn add_endpoint(&mut self, network: String, endpoint: Value) {
        self.endpoints.insert(network, if endpoint.is_null() { json!({}) } else { endpoint });
    }

    /// Adds a network of the cluster, which the client has named by the name or ID `requested_as`.
    fn add_cluster_network(
        &mut self,
        requested_as: &str,
        mut endpoint: Value,
        attachment: Attachment,
    ) {
        let network = &attachment.network;
        // `NetworkMode` names the primary network. It needs the name, because the engine does not know the
        // cluster's IDs.
        let has_default_mode = ["", "default"].contains(&self.mode.as_str());
        if self.mode == requested_as || has_default_mode {
            self.mode.clone_from(&network.name);
        }

        // A network occurs twice if `NetworkMode` has its ID and an endpoint has its name. The null
        // entry of the mode must not replace that endpoint.
        let is_duplicate = endpoint.is_null() && self.endpoints.contains_key(&network.name);
        if is_duplicate {
            return;
        }

        let is_overlay = network.address.is_some();
        if is_overlay {
            endpoint = self.overlay_endpoint(&endpoint, &attachment);
        }
        self.add_endpoint(network.name.clone(), endpoint);
        self.attachments.push(attachment);
    }

    /// Returns the endpoint for the engine in an overlay network. Usually the endpoint only stores
    /// the client's request, from which each start gets an address. With a lasting attachment, the
    /// endpoint has its address now and stores no request, so that starts leave it alone.
    fn overlay_endpoint(&self, requested: &Value, attachment: &Attachment) -> Value {
        let network = &attachment.network;
        let request = EndpointRequest::new(&network.id, requested, Some(self.name_servers.clone()));
        if !attachment.is_lasting {
            return request.endpoint(None);
        }

        let mut endpoint = request.endpoint(network.address);
        if let Some(options) = endpoint["DriverOpts"].as_object_mut() {
            options.remove(REQUEST_OPTION);
        }
        endpoint
    }

    fn cluster_networks(&self) -> impl Iterator<Item = &AttachedNetwork> {
        self.attachments.iter().map(|attachment| &attachment.network)
    }

    /// Returns the name of the gateway bridge if the container needs it to reach the outside: it is only in networks
    /// of the cluster, and at least one of them asks for the bridge.
    fn needed_gateway(&self) -> Option<String> {
        let is_of_cluster =
            |name: &String| self.cluster_networks().any(|network| network.name == *name);
        if !self.endpoints.keys().all(is_of_cluster) {
            return None;
        }
        self.cluster_networks().find_map(|network| network.gateway.clone())
    }

    /// Replaces the networks and name servers in a request, and returns the attachments.
    fn write_into(mut self, body: &mut Value) -> Vec<Attachment> {
        if let Some(name) = self.needed_gateway() {
            self.endpoints.insert(name, gateway::endpoint());
        }

        let mut host = body["HostConfig"].as_object().cloned().unwrap_or_default();
        // The resolver of the engine passes the names that it does not know on to the router.
        if let Some(router) = self.cluster_networks().find_map(|network| network.name_server) {
            host.insert("Dns".into(), json!([router]));
        }
        host.insert("NetworkMode".into(), self.mode.into());

        body["HostConfig"] = host.into();
        body["NetworkingConfig"] = json!({ "EndpointsConfig": self.endpoints });
        self.attachments
    }
}
