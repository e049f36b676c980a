//! The containers that have a dead socket, until they are restarted. Each has an empty file with its ID as the name, so
//! that the next daemon finishes what this one leaves. The files need no sync, because a reboot ends the containers.

use std::{fs, io, path::PathBuf, time::Duration};

use futures_util::future::join_all;
use http::Method;
use protocol::docker_api::SocketRole;
use tokio::time::timeout;

use crate::{
    engine::EngineProxy,
    error::{Error, Result},
    json::{items, text},
    node::Config,
};

/// How long a restart may take. Its socket is not checked meanwhile, but a container can have a long time to stop.
const RESTART_TIMEOUT: Duration = Duration::from_secs(600);

/// The restarts that are due for the socket of one role.
pub(super) struct DueRestarts {
    folder: PathBuf,
}

impl DueRestarts {
    pub(super) fn of(config: &Config, role: SocketRole) -> Self {
        Self { folder: config.socket_folder.join(format!("{}.restarts", role.name())) }
    }

    pub(super) fn add(&self, container: &str) -> io::Result<()> {
        fs::create_dir_all(&self.folder)?;
        fs::write(self.folder.join(container), "")
    }

    /// Restarts the containers, so that they mount the new socket. A restart that fails remains due.
    pub(super) async fn execute(&self, engine: &EngineProxy, api_version: u32) -> Result<()> {
        let due = self.containers();
        if due.is_empty() {
            return Ok(());
        }

        let running = engine.get(api_version, "/containers/json").await?;
        let mut restarts = Vec::new();
        for container in &due {
            if items(&running).any(|listed| text(&listed["Id"]) == container.as_str()) {
                restarts.push(self.restart(engine, api_version, container));
            } else {
                // A restart would undo a stop, and the next start mounts the new socket anyway.
                self.remove(container);
            }
        }

        join_all(restarts).await;
        Ok(())
    }

    async fn restart(&self, engine: &EngineProxy, api_version: u32, container: &str) {
        let target = format!("/containers/{container}/restart");
        let request = Box::pin(engine.ask(api_version, Method::POST, &target, None));
        let answer = timeout(RESTART_TIMEOUT, request).await;

        match answer.unwrap_or_else(|_| Err(Error::unavailable("no answer from the engine"))) {
            Ok(_) => {
                self.remove(container);
                tracing::info!(container, "container restarted with a new Docker API socket");
            }
            Err(error) => {
                let error = error.message;
                tracing::warn!(container, error, "container has a dead Docker API socket");
            }
        }
    }

    /// Returns the IDs of the containers. The folder exists only after a socket was lost.
    fn containers(&self) -> Vec<String> {
        let Ok(entries) = fs::read_dir(&self.folder) else { return Vec::new() };
        entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect()
    }

    fn remove(&self, container: &str) {
        if let Err(error) = fs::remove_file(self.folder.join(container)) {
            tracing::warn!(container, %error, "cannot record the restart of a container");
        }
    }
}
