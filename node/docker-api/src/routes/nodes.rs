//! `/nodes`.

use axum::response::Response;
use protocol::wire::{
    ListNodesRequest, Node, NodeRole, RemoveNodeRequest, UpdateNodeRequest, list_nodes_request,
    node_spec::Membership,
};

use crate::{
    call::{Call, JsonBody},
    error::Result,
    json::updated_node,
    response,
};

pub(super) async fn list(call: Call) -> Result<Response> {
    let filters =
        call.filters()?.only(&["id", "label", "membership", "name", "node.label", "role"])?;
    let filters = Some(list_nodes_request::Filters {
        names: Vec::new(),
        name_prefixes: filters.get("name"),
        id_prefixes: filters.get("id"),
        labels: filters.labels("label"),
        node_labels: filters.labels("node.label"),
        memberships: filters.named("membership", Membership::from_str_name)?,
        roles: filters.named("role", NodeRole::from_str_name)?,
    });
    Ok(response::list(call.control().await?.list::<Node>(ListNodesRequest { filters }).await?))
}

pub(super) async fn inspect(call: Call) -> Result<Response> {
    let control = call.control().await?;
    let mut node = control.find::<Node>(&call.id).await?;

    // `docker swarm join-token` prints this address, and no node can join a wildcard address.
    if node.id == control.member.node_id
        && let Some(status) = &mut node.manager_status
        && let Some(("0.0.0.0" | "[::]", port)) = status.addr.rsplit_once(':')
    {
        status.addr = format!("{}:{port}", (control.member.address)());
    }
    Ok(response::object(node))
}

pub(super) async fn update(call: Call, body: JsonBody) -> Result<()> {
    let (sent, node_version) = (body.read()?, call.object_version("node")?);
    let control = call.control().await?;
    let node = control.find::<Node>(&call.id).await?;
    let spec = Some(updated_node(node.spec.unwrap_or_default(), sent));
    control.write("UpdateNode", UpdateNodeRequest { node_id: node.id, node_version, spec }).await
}

pub(super) async fn remove(call: Call) -> Result<()> {
    let control = call.control().await?;
    let node_id = control.id_of::<Node>(&call.id).await?;
    control.write("RemoveNode", RemoveNodeRequest { node_id, force: call.flag("force") }).await
}
