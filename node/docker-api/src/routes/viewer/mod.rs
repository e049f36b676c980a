//! What a viewer gets of the engine. The manager filters the objects of the cluster.

mod allowed;
mod filter;

use axum::response::Response;
use futures_util::stream;
use http::{Method, StatusCode};
use serde_json::Value;

use self::filter::AllowedKeys;
use super::container_view::{engine_target, translate};
use crate::{
    call::Call,
    error::{Error, Result},
    response::{self, JSON},
};

/// Refuses a container name with special characters or a leading dot. With a name such as `..`, the
/// engine could resolve the path to an endpoint that viewers must not reach.
fn check_name(call: &Call) -> Result<()> {
    let is_name = |one: char| one.is_ascii_alphanumeric() || "-_.".contains(one);
    let is_plain = call.id.chars().all(is_name) && !call.id.starts_with('.');
    if is_plain { Ok(()) } else { Err(Error::not_found("no such container")) }
}

/// Returns the path and the query to send to the engine. Fails for a container name such as `..`, which could lead
/// a viewer to another endpoint.
fn target(call: &Call) -> Result<&str> {
    check_name(call)?;
    Ok(call.target())
}

pub(super) async fn container(call: Call) -> Result<Response> {
    read(call, &allowed::CONTAINER).await
}

pub(super) async fn containers(call: Call) -> Result<Response> {
    read(call, &allowed::LISTED_CONTAINER).await
}

pub(super) async fn images(call: Call) -> Result<Response> {
    read(call, &allowed::LISTED_IMAGE).await
}

/// Answers with the allowed keys of an object of the engine, or of each in a list.
async fn read(call: Call, keys: &AllowedKeys) -> Result<Response> {
    let _turn = call.socket.lists.turn().await;
    check_name(&call)?;

    let mut answer = call.engine().get(call.version, &engine_target(&call).await?).await?;
    translate(&call, &mut answer).await?;
    keys.apply(&mut answer);

    let text = answer.to_string();
    let memory = call.socket.lists.reserve(text.len())?;
    Ok(response::streamed(JSON, stream::iter([text.into()]), memory))
}

/// Statistics have only numbers and the name of the container, so they pass unchanged.
pub(super) async fn stats(call: Call) -> Result<Response> {
    call.engine().ask(call.version, Method::GET, target(&call)?, None).await
}

pub(super) async fn refuse(call: Call, method: Method) -> Error {
    let text = format!(
        "{method} {:.200} is not permitted: this task has the role viewer (label swarm.docker-api)",
        call.uri.path()
    );
    Error::new(StatusCode::FORBIDDEN, text)
}

/// Returns a network as the client of a call may see it.
pub(super) fn visible_network(call: &Call, network: Value) -> Value {
    visible_part(call, network, &allowed::NETWORK)
}

/// Returns a volume as the client of a call may see it.
pub(super) fn visible_volume(call: &Call, volume: Value) -> Value {
    visible_part(call, volume, &allowed::VOLUME)
}

/// Returns an event of the engine as the client of a call may see it.
pub(super) fn visible_event(call: &Call, event: Value) -> Value {
    visible_part(call, event, &allowed::EVENT)
}

/// Returns the description of the engine as the client of a call may see it.
pub(super) fn visible_info(call: &Call, info: Value) -> Value {
    visible_part(call, info, &allowed::INFO)
}

fn visible_part(call: &Call, mut object: Value, keys: &AllowedKeys) -> Value {
    if call.socket.is_viewer {
        keys.apply(&mut object);
    }
    object
}
