//! Puts a container on the gateway bridge if it needs the bridge: as its way out, or for its published ports. The container is
//! no task, so the engine's records of it decide.

use node_containers::{GATEWAY_PRIORITY, ROUTER_LABEL, is_gateway};
use serde_json::{Value, json};

use super::{join, leave};
use crate::{
    call::Call,
    error::Result,
    json::{endpoints, text},
    routes::networks::{is_helper, of_engine},
};

/// Returns the settings of a container on the gateway bridge.
pub(super) fn endpoint() -> Value {
    json!({ "GwPriority": GATEWAY_PRIORITY })
}

/// Connects a stopped container to the bridge as the engine has it now, or disconnects it if a router has become its way out.
pub(super) async fn renew(call: &Call, container: &Value) -> Result<()> {
    let joined = Vec::from_iter(endpoints(container).map(|(name, _)| name.as_str()));
    let earlier = joined.iter().find(|name| is_gateway(name));
    if earlier.is_none() && !has_ports(container) {
        return Ok(());
    }

    let helpers = helpers(call).await?;
    let is_routed_out = joined.iter().any(|name| is_way_out(&helpers, name));
    let is_needed = if is_routed_out { has_ports(container) } else { earlier.is_some() };

    let id = &container["Id"];
    let present = gateway_name(&helpers);
    // The endpoint may name a network that is gone. Without a present one, it stays as the record of the need.
    if let Some(earlier) = earlier.filter(|_| present.is_some()) {
        leave(call, id, earlier).await?;
    }
    if let Some(present) = present.filter(|_| is_needed) {
        join(call, id, present, endpoint()).await?;
    }
    Ok(())
}

/// Connects a running container to the bridge if it would otherwise lose its published ports by joining `network`. The engine
/// forwards ports only to the network with the default route.
pub(super) async fn keep_ports(call: &Call, container: &Value, network: &str) -> Result<()> {
    if !has_ports(container) || endpoints(container).any(|(name, _)| is_gateway(name)) {
        return Ok(());
    }

    let helpers = helpers(call).await?;
    if let Some(gateway) = gateway_name(&helpers).filter(|_| is_way_out(&helpers, network)) {
        join(call, &container["Id"], gateway, endpoint()).await?;
    }
    Ok(())
}

async fn helpers(call: &Call) -> Result<Vec<Value>> {
    Ok(of_engine(call, "/networks").await?.into_iter().filter(is_helper).collect())
}

fn gateway_name(helpers: &[Value]) -> Option<&str> {
    helpers.iter().map(|helper| text(&helper["Name"])).find(|name| is_gateway(name))
}

/// Whether the engine knows the network with a name as that of a router with a way out.
fn is_way_out(helpers: &[Value], name: &str) -> bool {
    let helper = helpers.iter().find(|helper| helper["Name"] == name);
    helper.is_some_and(|helper| {
        helper["Labels"][ROUTER_LABEL].is_string() && helper["Internal"] != true
    })
}

fn has_ports(container: &Value) -> bool {
    let host = &container["HostConfig"];
    host["PublishAllPorts"] == true
        || host["PortBindings"].as_object().is_some_and(|bindings| !bindings.is_empty())
}
