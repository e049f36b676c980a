//! Creates and starts containers that are no tasks, and connects containers to the networks of the
//! cluster. As in Docker, a container has its addresses in overlay networks only while it runs.

mod attach;
mod connect;
mod create;
mod gateway;
mod start;

use http::Method;
use serde_json::{Value, json};

pub(super) use self::{
    connect::{connect, disconnect},
    create::create,
    start::start,
};
use crate::{
    call::Call,
    engine::escaped,
    error::Result,
    json::{items, text},
};

/// The values of `NetworkMode` that name no network of a user.
const BUILT_IN: [&str; 5] = ["", "bridge", "default", "host", "none"];

/// The length of the host name that an engine makes from the ID of a container.
const SHORT_ID_BYTES: usize = 12;

/// Returns the strings in a list.
fn texts(value: &Value) -> impl Iterator<Item = String> {
    items(value).filter_map(Value::as_str).map(str::to_owned)
}

async fn post(call: &Call, target: &str, body: &Value) -> Result<Value> {
    call.engine().json(call.version, Method::POST, target, Some(body)).await
}

/// Has the engine connect a container to a network. `container` is the ID, as a JSON string.
async fn join(call: &Call, container: &Value, network: &str, endpoint: Value) -> Result<Value> {
    let body = json!({ "Container": container, "EndpointConfig": endpoint });
    post(call, &format!("/networks/{}/connect", escaped(network)), &body).await
}

/// Has the engine disconnect a stopped container from a network.
async fn leave(call: &Call, container: &Value, network: &str) -> Result<Value> {
    let target = format!("/networks/{}/disconnect", escaped(network));
    post(call, &target, &json!({ "Container": container })).await
}

/// Returns what the engine knows of the container with this name or ID.
async fn inspect(call: &Call, name: &str) -> Result<Value> {
    call.engine().get(call.version, &format!("/containers/{}/json", escaped(name))).await
}

/// Removes a container with its anonymous volumes after a request has failed. An error is ignored,
/// because the client needs the error of its request.
async fn discard(call: &Call, id: &Value) {
    let target = format!("/containers/{}?v=1", text(id));
    call.engine().json(call.version, Method::DELETE, &target, None).await.ok();
}
