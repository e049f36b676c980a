//! This API in place of the engine's socket, for containers that are no tasks. Those with one role share a socket.

use std::{fs::DirBuilder, os::unix::fs::DirBuilderExt, sync::Arc, time::Duration};

use http::Method;
use node_containers::{EngineAddress, SocketMount};
use protocol::docker_api::{ROLE_LABEL, SocketRole};
use serde_json::Value;
use tokio::{runtime::Handle, time::sleep};

use crate::{
    call::{Api, VERSION_MAX},
    error::{Error, Result},
    json::{items, items_mut, text},
    node::{Config, NodeState},
};

/// The label with the path that the client has named.
const SOURCE_LABEL: &str = "swarm.docker-api.source";

/// How often a keeper that has ended is replaced.
const WATCH_INTERVAL: Duration = Duration::from_secs(5);

const UNKNOWN_SETTING: &str = "the container gets the socket of the engine itself, because no leader has told this \
    node the setting task-docker-api; the label swarm.docker-api=full overrules that";

fn socket(config: &Config, role: SocketRole) -> Option<SocketMount> {
    let EngineAddress::Unix(engine) = &config.engine else { return None };
    (role != SocketRole::Engine)
        .then(|| SocketMount::shared(&config.socket_folder, engine, role, config.executor.clone()))
}

/// Replaces the sources of the bind mounts in a request or an answer.
fn map_sources(
    container: &mut Value,
    mut new: impl FnMut(&str) -> Result<Option<String>>,
) -> Result<()> {
    for bind in items_mut(container, "/HostConfig/Binds") {
        if let Some((source, rest)) = text(bind).split_once(':')
            && source.starts_with('/')
            && let Some(source) = new(source)?
        {
            *bind = format!("{source}:{rest}").into();
        }
    }
    for list in ["/HostConfig/Mounts", "/Mounts"] {
        for mount in items_mut(container, list).filter(|mount| mount["Type"] == "bind") {
            if let Some(source) = new(text(&mount["Source"]))? {
                mount["Source"] = source.into();
            }
        }
    }
    Ok(())
}

/// Changes the request for a container that mounts the engine's socket. Returns a warning.
pub(crate) async fn substitute(api: &Arc<Api>, body: &mut Value) -> Result<Option<String>> {
    let invalid =
        || Error::invalid(format!("the label {ROLE_LABEL} must be full, viewer or engine"));
    let named = body["Labels"][ROLE_LABEL]
        .as_str()
        .map(|name| SocketRole::named(name).ok_or_else(invalid))
        .transpose()?;
    let Some(socket) = socket(&api.config, named.unwrap_or(SocketRole::Full)) else {
        let text = "this node cannot enforce the role viewer: its engine has no Unix socket";
        return if named == Some(SocketRole::Viewer) {
            Err(Error::invalid(text))
        } else {
            Ok(None)
        };
    };
    let (mut changed, mut original) = (body.clone(), None);
    map_sources(&mut changed, |source| {
        let own =
            socket.substitute_for(source).map_err(|error| Error::invalid(error.to_string()))?;
        Ok(own.inspect(|_| original = Some(source.to_owned())))
    })?;
    let Some(original) = original else { return Ok(None) };
    if named.is_none() && !matches!(*api.config.state.borrow(), NodeState::Idle) {
        match api
            .config
            .executor
            .node_network
            .borrow()
            .as_ref()
            .and_then(|it| it.substitutes_engine_socket())
        {
            Some(true) => {}
            Some(false) => return Ok(None),
            None => return Ok(Some(UNKNOWN_SETTING.to_owned())),
        }
    }
    open(api, &socket).await?;
    if changed["Labels"].is_null() || changed["Labels"].is_object() {
        changed["Labels"][SOURCE_LABEL] = original.into();
    }
    *body = changed;
    Ok(None)
}

/// Reverts that in an answer of the engine, from which a client may create the container again.
pub(crate) fn restore(config: &Config, container: &mut Value) {
    let take = |labels| container.pointer_mut(labels)?.as_object_mut()?.remove(SOURCE_LABEL);
    if let Some(original) = ["/Labels", "/Config/Labels"].into_iter().find_map(take) {
        let is_own = |source: &str| std::path::Path::new(source).starts_with(&config.socket_folder);
        map_sources(container, |source| Ok(is_own(source).then(|| text(&original).to_owned())))
            .ok();
    }
}

/// Serves a socket. If it was lost, as by a reboot, the containers that have its dead predecessor are restarted.
async fn open(api: &Arc<Api>, socket: &SocketMount) -> Result<()> {
    let failed = |error: &dyn ToString| {
        Error::unavailable(format!(
            "cannot serve the Docker API to containers: {}",
            error.to_string()
        ))
    };
    let _alone = api.socket_creation.lock().await;
    if socket.adopt().await.map_err(|error| failed(&error))? {
        return Ok(());
    }
    let (running, path) =
        (api.engine.get(VERSION_MAX, "/containers/json").await?, socket.path().unwrap_or_default());
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&api.config.socket_folder)
        .map_err(|error| failed(&error))?;
    socket.create().await.map_err(|error| failed(&error))?;
    for user in items(&running)
        .filter(|it| items(&it["Mounts"]).any(|mount| mount["Source"].as_str() == path.to_str()))
    {
        let (api, container) = (api.clone(), text(&user["Id"]).to_owned());
        Handle::current().spawn(async move {
            match api
                .engine
                .ask(VERSION_MAX, Method::POST, &format!("/containers/{container}/restart"), None)
                .await
            {
                Ok(_) => {
                    tracing::info!(container, "container restarted with a new Docker API socket")
                }
                Err(error) => tracing::warn!(
                    container,
                    error = error.message,
                    "container has a dead Docker API socket"
                ),
            }
        });
    }
    Ok(())
}

/// Keeps the sockets open that containers have ever got. Never returns.
pub(crate) async fn keep_open(api: Arc<Api>) {
    loop {
        for socket in [SocketRole::Full, SocketRole::Viewer]
            .into_iter()
            .filter_map(|role| socket(&api.config, role))
        {
            if socket.path().is_some_and(|path| path.exists())
                && let Err(error) = open(&api, &socket).await
            {
                tracing::debug!(
                    error = error.message,
                    "socket for containers unavailable, retrying"
                );
            }
        }
        sleep(WATCH_INTERVAL).await;
    }
}
