//! Puts a shared socket into the mounts of a new container, and hides that in later answers.

use std::path::Path;

use actors_runtime::supervision::Address;
use node_containers::SocketMount;
use protocol::docker_api::SocketRole;
use serde_json::Value;

use super::{
    ContainerSockets,
    logic::{self, ClusterSetting, SocketChoice},
    open, shared_socket,
};
use crate::{
    error::{Error, Result},
    json::{items_mut, text},
    node::{Config, NodeState},
};

/// The label that keeps the path under which the client has named the engine's socket.
const SOURCE_LABEL: &str = "swarm.docker-api.source";

const UNKNOWN_SETTING: &str = "the container gets the socket of the engine itself, because no \
                               leader has told this node the setting task-docker-api; the label \
                               swarm.docker-api=full overrules that";

/// Changes the request for a container that mounts the engine's socket, so that it mounts a socket
/// of this API. Returns a warning for the client, if there is one.
pub(crate) async fn substitute(
    config: &Config,
    actor: &Address<ContainerSockets>,
    body: &mut Value,
) -> Result<Option<String>> {
    let requested = logic::requested_role(body)?;
    let Some(socket) = shared_socket(config, requested.unwrap_or(SocketRole::Full)) else {
        // Nothing can be substituted. A viewer is refused, because the engine's own socket would give it full
        // access.
        if requested == Some(SocketRole::Viewer) {
            return Err(Error::invalid(
                "this node cannot enforce the role viewer: its engine has no Unix socket",
            ));
        }
        return Ok(None);
    };
    let Some(changed) = with_socket(body, &socket)? else { return Ok(None) };

    match logic::choose_socket(requested, cluster_setting(config)) {
        SocketChoice::Engine => Ok(None),
        SocketChoice::EngineWithWarning => Ok(Some(UNKNOWN_SETTING.to_owned())),
        SocketChoice::ThisApi => {
            open(actor, socket).await?;
            *body = changed;
            Ok(None)
        }
    }
}

/// Returns what this node knows of `task-docker-api`, the setting that gives containers this API.
/// The leader sends the setting to the node's container network.
fn cluster_setting(config: &Config) -> ClusterSetting {
    if matches!(*config.state.borrow(), NodeState::Idle) {
        return ClusterSetting::NoCluster;
    }

    let network = config.executor.node_network.borrow();
    match network.as_ref().and_then(|network| network.substitutes_engine_socket()) {
        Some(true) => ClusterSetting::Enabled,
        Some(false) => ClusterSetting::Disabled,
        None => ClusterSetting::Unknown,
    }
}

/// Returns a copy of a request with `socket` in place of the engine's socket, and the replaced
/// path in a label. Returns `None` if the container does not mount the engine's socket.
fn with_socket(body: &Value, socket: &SocketMount) -> Result<Option<Value>> {
    let mut changed = body.clone();
    let mut replaced_source = None;
    replace_sources(&mut changed, |source| {
        let substitute =
            socket.substitute_for(source).map_err(|error| Error::invalid(error.to_string()))?;
        if substitute.is_some() {
            replaced_source = Some(source.to_owned());
        }
        Ok(substitute)
    })?;
    let Some(replaced_source) = replaced_source else { return Ok(None) };

    // Indexing would panic on labels of any other type.
    if changed["Labels"].is_null() || changed["Labels"].is_object() {
        changed["Labels"][SOURCE_LABEL] = replaced_source.into();
    }
    Ok(Some(changed))
}

/// Hides this API's socket in the engine's description of a container, so that the mounts show the path that the
/// client has asked for. A client may create the container again from that description.
pub(crate) fn restore(config: &Config, container: &mut Value) {
    let Some(original) = take_source_label(container) else { return };

    let restored = replace_sources(container, |source| {
        let is_substitute = Path::new(source).starts_with(&config.socket_folder);
        Ok(is_substitute.then(|| text(&original).to_owned()))
    });
    restored.expect("the replacement never fails");
}

/// Removes [`SOURCE_LABEL`] from a listed or an inspected container, and returns its value.
fn take_source_label(container: &mut Value) -> Option<Value> {
    ["/Labels", "/Config/Labels"].into_iter().find_map(|pointer| {
        let labels = container.pointer_mut(pointer)?.as_object_mut()?;
        labels.remove(SOURCE_LABEL)
    })
}

/// Replaces the sources of the bind mounts in a request or an answer. A source stays if
/// `replacement` returns `None` for it.
fn replace_sources(
    container: &mut Value,
    mut replacement: impl FnMut(&str) -> Result<Option<String>>,
) -> Result<()> {
    // A bind is `SOURCE:TARGET[:OPTIONS]`. A source that is no absolute path names a volume.
    for bind in items_mut(container, "/HostConfig/Binds") {
        if let Some((source, rest)) = text(bind).split_once(':')
            && source.starts_with('/')
            && let Some(source) = replacement(source)?
        {
            *bind = format!("{source}:{rest}").into();
        }
    }

    for list in ["/HostConfig/Mounts", "/Mounts"] {
        for mount in items_mut(container, list).filter(|mount| mount["Type"] == "bind") {
            if let Some(source) = replacement(text(&mount["Source"]))? {
                mount["Source"] = source.into();
            }
        }
    }
    Ok(())
}
