//! Decides which socket a container gets, and which containers a new socket affects.

use std::path::Path;

use protocol::docker_api::{ROLE_LABEL, SocketRole};
use serde_json::Value;

use crate::{
    error::{Error, Result},
    json::{items, text},
};

/// What the node knows of the cluster's setting `task-docker-api`.
#[derive(Clone, Copy, Debug)]
pub(super) enum ClusterSetting {
    NoCluster,
    /// No leader has told the node the setting yet.
    Unknown,
    Enabled,
    Disabled,
}

/// What a container gets if it mounts the socket of the engine.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SocketChoice {
    ThisApi,
    Engine,
    /// The container gets the engine, and the client is told that the setting is unknown.
    EngineWithWarning,
}

/// Returns the role that a label in the request for a container asks for.
pub(super) fn requested_role(body: &Value) -> Result<Option<SocketRole>> {
    let Some(name) = body["Labels"][ROLE_LABEL].as_str() else { return Ok(None) };

    match SocketRole::named(name) {
        Some(role) => Ok(Some(role)),
        None => {
            Err(Error::invalid(format!("the label {ROLE_LABEL} must be full, viewer or engine")))
        }
    }
}

/// Chooses the socket of a container. The role that its label has `requested` overrules the setting
/// of the cluster.
pub(super) fn choose_socket(
    requested: Option<SocketRole>,
    setting: ClusterSetting,
) -> SocketChoice {
    match requested {
        Some(SocketRole::Full | SocketRole::Viewer) => SocketChoice::ThisApi,
        Some(SocketRole::Engine) => SocketChoice::Engine,
        None => match setting {
            ClusterSetting::NoCluster | ClusterSetting::Enabled => SocketChoice::ThisApi,
            ClusterSetting::Disabled => SocketChoice::Engine,
            // The cluster may have disabled this API for containers, so it is not handed out.
            ClusterSetting::Unknown => SocketChoice::EngineWithWarning,
        },
    }
}

/// Returns the IDs of the containers in a list of the engine that mount `socket`.
pub(super) fn containers_that_mount(containers: &Value, socket: &Path) -> Vec<String> {
    let is_socket = |mount: &Value| mount["Source"].as_str() == socket.to_str();

    items(containers)
        .filter(|container| items(&container["Mounts"]).any(is_socket))
        .map(|container| text(&container["Id"]).to_owned())
        .collect()
}
