//! `/networks`: those of the cluster and those of the engine, except the helpers that carry the former.
//!
//! A helper is a network that this node creates in the engine to stand for a network of the cluster.

use std::time::Duration;

use axum::{
    extract::{FromRequest, Request},
    response::{IntoResponse, Response},
};
use http::{Method, StatusCode};
use network::GATEWAY;
use node_containers::{NETWORK_LABEL, OWNER, OWNER_LABEL, ROUTER_LABEL};
use protocol::wire::{CreateNetworkRequest, ListNetworksRequest, Network, RemoveNetworkRequest};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{check_is_create, network_users, old_engines::ApiVersions, viewer::visible_network};
use crate::{
    attachments::RELEASE_TIMEOUT,
    call::{Call, JsonBody},
    cluster::ControlApi,
    engine::escaped,
    error::{Error, Result, found},
    filters::Filters,
    json::{self, NetworkRequest, NetworkResource, text},
    response,
};

/// Marks the networks of the cluster that stand for `bridge` and `host` of each engine.
const PREDEFINED_LABEL: &str = "com.docker.swarm.predefined";

/// The API version from which the names of networks are always unique.
const UNIQUE_NAMES_VERSION: u32 = 44;

/// The API version from which a network can do without IPv4.
const OPTIONAL_IPV4_VERSION: u32 = 48;

/// The delay before the removal of a network that a task still uses is repeated.
const REMOVAL_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Whether a node has created a network of the engine.
pub(super) fn is_helper(network: &Value) -> bool {
    network["Labels"][OWNER_LABEL] == OWNER
}

fn is_predefined(network: &Network) -> bool {
    let annotations = network.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    annotations.is_some_and(|annotations| annotations.labels.contains_key(PREDEFINED_LABEL))
}

/// Describes the network of the cluster for which a helper stands in the engine. A worker cannot
/// ask the managers, so the description comes from a task of this node in that network, or else
/// from the helper itself.
fn describe_from_helper(call: &Call, mut helper: Value) -> Option<Value> {
    let id = helper["Labels"][NETWORK_LABEL].as_str().filter(|id| *id != GATEWAY)?.to_owned();
    let executor = &call.socket.api.config.executor;
    if let Some(network) = executor.find_network(|network| network.id == id) {
        let mut network = json::to_value(NetworkResource(network));
        network["Containers"] = helper["Containers"].take();
        return Some(visible_network(call, network));
    }

    if helper["Labels"][ROUTER_LABEL].is_string() {
        let ranges = helper["IPAM"]["Config"].as_array().into_iter().flatten();
        let ranges = ranges.map(|it| json!({ "Subnet": it["Subnet"], "Gateway": it["Gateway"] }));
        helper["IPAM"] = json!({ "Driver": "default", "Config": Vec::from_iter(ranges) });
        (helper["Driver"], helper["Options"]) = ("overlay".into(), json!({}));
        helper["Internal"] = false.into();
    }
    (helper["Id"], helper["Scope"], helper["Labels"]) = (id.into(), "swarm".into(), json!({}));
    Some(helper)
}

fn matches(network: &Value, filters: &Filters) -> bool {
    let labels = serde_json::from_value(network["Labels"].clone()).unwrap_or_default();
    filters.accepts_part("name", text(&network["Name"]))
        && filters.accepts_part("id", text(&network["Id"]))
        && filters.accepts("driver", |driver| network["Driver"] == driver)
        && filters.accepts("scope", |scope| scope == "swarm")
        && filters.accepts("type", |kind| kind == "custom")
        && filters.accepts_flag("dangling", true)
        && filters.has_labels("label", &labels)
}

pub(super) async fn of_engine(call: &Call, target: &str) -> Result<Vec<Value>> {
    let listed = call.engine().get_if_present(call.version, target).await?;
    Ok(listed.and_then(|listed| serde_json::from_value(listed).ok()).unwrap_or_default())
}

pub(super) async fn of_cluster(
    control: &ControlApi,
) -> Result<impl Iterator<Item = Network> + use<>> {
    // The engine lists these itself.
    let is_in_engine = |network: &Network| is_predefined(network) || network.is_of_engine();

    let networks = control.list(ListNetworksRequest::default()).await?;
    Ok(networks.filter(move |network| !is_in_engine(network)))
}

/// Returns the networks of the cluster that this node knows.
pub(super) async fn known_cluster_networks(call: &Call) -> Result<Vec<Value>> {
    let listed = match call.control_if_any().await {
        Ok(Some(control)) => of_cluster(&control).await.ok(),
        Ok(None) | Err(_) => None,
    };

    if let Some(networks) = listed {
        return Ok(networks.map(|network| json::to_value(NetworkResource(network))).collect());
    }

    // The node is a worker or has no leader, so it knows only the networks that have a helper in its engine.
    let local = of_engine(call, "/networks").await?;
    Ok(local.into_iter().filter_map(|network| describe_from_helper(call, network)).collect())
}

/// Lists the engine's own networks and those of the cluster, without the helpers.
pub(super) async fn list(call: Call) -> Result<Response> {
    let keys = ["dangling", "driver", "id", "label", "name", "scope", "type"];
    let filters = call.filters()?.only(&keys)?;

    let mut networks = of_engine(&call, call.target()).await?;
    networks.retain(|network| !is_helper(network) && network["Scope"] != "swarm");
    networks.extend(
        known_cluster_networks(&call)
            .await?
            .into_iter()
            .filter(|network| matches(network, &filters)),
    );

    let visible = networks.into_iter().map(|network| visible_network(&call, network));
    Ok(response::value(StatusCode::OK, &visible.collect()))
}

/// Finds a network of the engine, also a helper.
pub(super) async fn find_local(call: &Call, name: &str) -> Result<Option<Value>> {
    let target = format!("/networks/{}", escaped(name));
    let network = found(call.engine().get_if_present(call.version, &target).await)?.flatten();
    Ok(network.map(|network| visible_network(call, network)))
}

/// Finds the helper of a network of the cluster by the name of that network, or a prefix of its ID.
pub(super) async fn find_helper(call: &Call, name: &str) -> Result<Option<Value>> {
    let mut helpers = of_engine(call, "/networks").await?;
    helpers.retain(|it| is_helper(it) && it["Labels"][NETWORK_LABEL] != GATEWAY);
    let has_id = |it: &&Value| text(&it["Labels"][NETWORK_LABEL]).starts_with(name);
    let helper = helpers.iter().find(|it| it["Name"] == name).or(helpers.iter().find(has_id));
    match helper {
        // Only an inspection has the containers.
        Some(helper) => find_local(call, text(&helper["Id"])).await,
        None => Ok(None),
    }
}

/// Returns the ID of the network of the cluster that a service means by `name`. That can also be the ID that
/// `host` or `bridge` has in the engine.
pub(super) async fn id_for_service(
    call: &Call,
    control: &ControlApi,
    name: &str,
) -> Result<String> {
    if let Some(id) = found(control.id_of::<Network>(name).await)? {
        return Ok(id);
    }
    let local = find_local(call, name).await?.filter(|network| !is_helper(network));
    match local.as_ref().map(|network| text(&network["Name"])) {
        Some(name @ ("host" | "bridge")) => control.id_of::<Network>(name).await,
        Some(name) => Err(Error::new(
            StatusCode::FORBIDDEN,
            format!(
                "The network {name} cannot be used with services. Only networks scoped to the swarm can be \
                 used, such as those created with the overlay driver."
            ),
        )),
        None => Err(Error::not_found(format!("network {name} not found"))),
    }
}

/// Completes the short ID of a network of the cluster, as far as this node knows it. Keeps any other text.
pub(super) async fn whole_id(call: &Call, name: &str) -> Result<String> {
    let id = match call.control_if_any().await? {
        Some(control) => found(control.id_of::<Network>(name).await)?,
        None => find_helper(call, name)
            .await?
            .and_then(|helper| describe_from_helper(call, helper))
            .filter(|network| network["Name"] != name)
            .map(|network| text(&network["Id"]).to_owned()),
    };
    Ok(id.unwrap_or_else(|| name.to_owned()))
}

/// A network by its name, its ID or a prefix of that.
enum FoundNetwork {
    Local(Value),
    Shared(ControlApi, Box<Network>),
    /// One of the cluster, on a worker.
    Carried(Value),
}

async fn find(call: &Call) -> Result<FoundNetwork> {
    let (name, scope) = (&call.id, call.text("scope"));
    let missing = || Error::not_found(format!("network {name} not found"));
    let local = if scope == "swarm" { None } else { find_local(call, name).await? };
    let local = local.filter(|network| !is_helper(network));

    // A name such as `db` can also begin the ID of a network of the engine.
    let is_exact = local.as_ref().is_some_and(|it| it["Name"] == **name || it["Id"] == **name);
    if !is_exact && ["", "swarm"].contains(&scope) {
        if let Some(control) = call.control_if_any().await? {
            if let Some(network) = found(control.find(name).await)? {
                return Ok(FoundNetwork::Shared(control, Box::new(network)));
            }
        } else if let Some(helper) = find_helper(call, name).await?
            && let Some(network) = describe_from_helper(call, helper)
        {
            return Ok(FoundNetwork::Carried(network));
        }
    }

    call.engine().check_not_down().await?;
    local
        .filter(|it| scope.is_empty() || it["Scope"] == scope)
        .map(FoundNetwork::Local)
        .ok_or_else(missing)
}

pub(super) async fn inspect(call: Call) -> Result<Response> {
    let is_verbose = call.strict_flag("verbose")?;
    let network = match find(&call).await? {
        FoundNetwork::Local(network) | FoundNetwork::Carried(network) => network,
        FoundNetwork::Shared(control, network) => {
            let (helper, id) = (find_helper(&call, &network.id).await?, network.id.clone());
            let mut network = json::to_value(NetworkResource(*network));
            if let Some(mut helper) = helper {
                network["Containers"] = helper["Containers"].take();
            }
            if is_verbose {
                (network["Services"], network["Peers"]) =
                    network_users::list(&control, &id).await?;
            }
            network
        }
    };
    Ok(response::value(StatusCode::OK, &network))
}

/// Removes a network of the engine or of the cluster. The cluster releases the attachment of a container shortly
/// after the container has stopped, so a removal that follows at once waits for that release.
pub(super) async fn remove(call: Call, request: Request) -> Result<Response> {
    let (control, network_id) = match find(&call).await? {
        FoundNetwork::Local(_) => return call.engine().forward(call.version, request).await,
        FoundNetwork::Shared(control, network) => (control, network.id),
        FoundNetwork::Carried(network) => (call.control().await?, text(&network["Id"]).to_owned()),
    };

    let request = RemoveNetworkRequest { network_id, name: String::new() };
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    while let Err(error) = control.write("RemoveNetwork", request.clone()).await {
        if !is_held_by_attachment(&error) || Instant::now() > deadline {
            return Err(error);
        }
        sleep(REMOVAL_RETRY_DELAY).await;
    }
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Whether the attachment of a container keeps a network from being removed. Only the text tells: lasting obstacles,
/// such as a service that uses the network, have the same code.
fn is_held_by_attachment(error: &Error) -> bool {
    error.message.contains("in use by task")
}

/// Whether the cluster has a network of that name already. Only the text tells: managers answer with the code
/// `Unknown`, as SwarmKit does, while Docker's clients expect the status 409.
fn is_name_conflict(error: &Error) -> bool {
    error.message.contains("name conflicts")
}

pub(super) async fn create(call: Call, request: Request) -> Result<Response> {
    check_is_create(&call)?;
    let mut body = JsonBody::from_request(request, &()).await?;
    let request: NetworkRequest = body.read()?;
    let name = request.spec.annotations.clone().unwrap_or_default().name;
    let taken =
        || Error::new(StatusCode::CONFLICT, format!("network with name {name} already exists"));

    if !request.is_of_cluster() {
        // The engine also works while the cluster has no leader.
        if let Ok(Some(control)) = call.control_if_any().await
            && let Ok(mut networks) = of_cluster(&control).await
            && networks
                .any(|it| it.spec.and_then(|it| it.annotations).is_some_and(|it| it.name == name))
        {
            return Err(taken());
        }
        if body.0["EnableIPv4"] == false {
            ApiVersions::of(&call).await?.require("EnableIPv4", OPTIONAL_IPV4_VERSION)?;
        }
        // Later clients rely on the check, which earlier engines make only on request.
        if let Some(request) =
            body.0.as_object_mut().filter(|_| call.version >= UNIQUE_NAMES_VERSION)
        {
            request.insert("CheckDuplicate".into(), true.into());
        }
        return call.engine().ask(call.version, Method::POST, call.target(), Some(&body.0)).await;
    }

    let control = call.control().await?;
    if find_local(&call, &name).await?.is_some_and(|it| it["Name"] == *name && !is_helper(&it)) {
        return Err(taken());
    }
    let created = control.one("Create", CreateNetworkRequest { spec: Some(request.spec) }).await;
    let Network { id, .. } =
        created.map_err(|error| if is_name_conflict(&error) { taken() } else { error })?;
    Ok(response::value(StatusCode::CREATED, &json!({ "Id": id, "Warning": "" })))
}
