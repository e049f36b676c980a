//! What a viewer gets of the engine. The manager redacts the objects of the cluster.

use axum::response::Response;
use futures_util::stream;
use http::{Method, StatusCode};
use serde_json::Value;

use super::container_view::{engine_target, translate};
use crate::{
    call::Call,
    error::{Error, Result},
    json::items_mut,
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

/// Answers with a list or with one container.
pub(super) async fn read(call: Call) -> Result<Response> {
    let _turn = call.socket.lists.turn().await;
    check_name(&call)?;

    let mut answer = call.engine().get(call.version, &engine_target(&call).await?).await?;
    translate(&call, &mut answer).await?;
    redact_container(&mut answer);

    let text = answer.to_string();
    let memory = call.socket.lists.reserve(text.len())?;
    Ok(response::streamed(JSON, stream::iter([text.into()]), memory))
}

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

fn clear_values(value: &mut Value, pointer: &str) {
    let options = value.pointer_mut(pointer).and_then(Value::as_object_mut);
    options.into_iter().flatten().for_each(|(_, value)| *value = "".into());
}

/// Removes the confidential values of a container, or of each container in a list.
fn redact_container(container: &mut Value) {
    if let Some(list) = container.as_array_mut() {
        list.iter_mut().for_each(redact_container);
        return;
    }

    for variable in items_mut(container, "/Config/Env") {
        let text = variable.as_str().unwrap_or_default();
        *variable = text.split_inclusive('=').next().unwrap_or_default().into();
    }
    clear_values(container, "/HostConfig/LogConfig/Config");
    clear_values(container, "/HostConfig/Annotations");
    clear_values(container, "/HostConfig/StorageOpt");
    for mount in items_mut(container, "/HostConfig/Mounts") {
        clear_values(mount, "/VolumeOptions/DriverConfig/Options");
    }
    // It is the output of commands in the container, like a log.
    if let Some(log) = container.pointer_mut("/State/Health/Log") {
        *log = Value::Array(Vec::new());
    }
}

/// Returns a network as the client of a call may see it. A viewer gets no values of driver options,
/// which can be confidential.
pub(super) fn visible_network(call: &Call, mut network: Value) -> Value {
    if call.socket.is_viewer {
        clear_values(&mut network, "/Options");
        clear_values(&mut network, "/IPAM/Options");
    }
    network
}

pub(super) fn redact_volume(volume: &mut Value) {
    clear_values(volume, "/Options");
    clear_values(volume, "/Status");
}

/// Removes the command from actions such as `exec_start: sh -c …`.
pub(super) fn redact_event(event: &mut Value) {
    for key in ["Action", "status"] {
        if let Some(Value::String(action)) = event.get_mut(key)
            && action.starts_with("exec_")
        {
            action.truncate(action.find(':').unwrap_or(action.len()));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::redact_container;

    #[test]
    fn annotations_of_listed_containers_have_no_values() {
        let mut list = json!([{ "HostConfig": { "Annotations": { "key": "hunter2" } } }]);

        redact_container(&mut list);

        assert_eq!(list, json!([{ "HostConfig": { "Annotations": { "key": "" } } }]));
    }
}
