//! Gives this API, in place of the engine's socket, to containers that are no tasks. All
//! containers with the same role share one socket.
//!
//! The actor in this file opens the sockets, keeps them open, and restarts the containers whose socket was lost.

mod logic;
mod mounts;
mod restarts;
#[cfg(test)]
mod tests;

use std::{fmt::Display, fs::DirBuilder, os::unix::fs::DirBuilderExt, time::Duration};

use actix::{Actor, AsyncContext, AtomicResponse, Context, Handler, Message, fut::wrap_future};
use actors_runtime::{
    supervised,
    supervision::{Address, Tree},
};
use node_containers::{EngineAddress, SocketMount};
use protocol::docker_api::SocketRole;
use tokio::time::sleep;

pub(crate) use self::mounts::{restore, substitute};
use self::restarts::DueRestarts;
use crate::{
    engine::EngineProxy,
    error::{Error, Result},
    node::Config,
};

/// How often the actor checks that a `socket-keeper` process still holds each socket, and repeats failed restarts.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Only the daemon's user may enter the folder of the sockets.
const FOLDER_MODE: u32 = 0o700;

/// The actor that opens the shared sockets. It handles one message at a time, because a second
/// creation of a socket would replace the socket that a container has just been given.
#[derive(Clone)]
pub(crate) struct ContainerSockets {
    config: Config,
    engine: EngineProxy,
    /// The API version of the requests to the engine.
    api_version: u32,
    address: Address<Self>,
}

supervised!(ContainerSockets, mailbox = 16);

/// Asks the actor to serve a socket, and to create it if necessary.
struct OpenSocket(SocketMount);

impl Message for OpenSocket {
    type Result = Result<()>;
}

impl Actor for ContainerSockets {
    type Context = Context<Self>;

    /// Begins to reopen the sockets of an earlier daemon without waiting for a request, because running containers
    /// may still have them mounted.
    fn started(&mut self, ctx: &mut Self::Context) {
        for role in [SocketRole::Full, SocketRole::Viewer] {
            ctx.spawn(wrap_future(self.clone().keep_open(role)));
        }
    }
}

impl Handler<OpenSocket> for ContainerSockets {
    type Result = AtomicResponse<Self, Result<()>>;

    /// Opens a socket. `AtomicResponse` holds back the next message meanwhile, so no socket is created twice.
    fn handle(&mut self, OpenSocket(socket): OpenSocket, _: &mut Self::Context) -> Self::Result {
        AtomicResponse::new(Box::pin(wrap_future(self.clone().adopt_or_create(socket))))
    }
}

impl ContainerSockets {
    /// Starts the actor as a child of `tree`.
    pub(crate) fn start_in(
        tree: &Tree,
        config: Config,
        engine: EngineProxy,
        api_version: u32,
    ) -> Address<Self> {
        tree.child_with_address("container-sockets", move |_, address| Self {
            config: config.clone(),
            engine: engine.clone(),
            api_version,
            address: address.clone(),
        })
    }

    /// Serves a socket. If the socket was lost, as in a reboot, the containers that mount it become due
    /// for a restart: a bind mount keeps the dead socket even after a new one has taken its path.
    async fn adopt_or_create(self, socket: SocketMount) -> Result<()> {
        let is_adopted = socket.adopt().await.map_err(cannot_serve)?;
        if is_adopted {
            return Ok(());
        }

        // The containers are listed before the socket is created, so that none is restarted that
        // already has the new socket.
        let running = self.engine.get(self.api_version, "/containers/json").await?;

        let folder = &self.config.socket_folder;
        DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(folder).map_err(cannot_serve)?;

        // Once the new socket exists, nothing else shows which containers have the old one.
        let restarts = DueRestarts::of(&self.config, socket.role());
        let path = socket.path().unwrap_or_default();
        for container in logic::containers_that_mount(&running, &path) {
            restarts.add(&container).map_err(cannot_serve)?;
        }

        socket.create().await.map_err(cannot_serve)
    }

    /// Looks after the shared socket of a role if its file exists, at the start and then periodically.
    async fn keep_open(self, role: SocketRole) {
        while let Some(socket) = shared_socket(&self.config, role) {
            let was_created = socket.path().is_some_and(|path| path.exists());
            if was_created && let Err(error) = self.repair(socket).await {
                tracing::debug!(
                    error = error.message,
                    "socket for containers unavailable, retrying"
                );
            }

            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Opens a socket, and then restarts the containers that have a dead one. Opening takes a socket over from an earlier
    /// daemon. It also replaces a dead `socket-keeper`, the process that holds the socket open while the daemon restarts.
    async fn repair(&self, socket: SocketMount) -> Result<()> {
        let restarts = DueRestarts::of(&self.config, socket.role());

        open(&self.address, socket).await?;
        restarts.execute(&self.engine, self.api_version).await
    }
}

/// Waits until the actor serves `socket`.
async fn open(actor: &Address<ContainerSockets>, socket: SocketMount) -> Result<()> {
    actor.send(OpenSocket(socket)).await.map_err(cannot_serve)?
}

/// Returns the socket for the containers with a role. Returns `None` if nothing is substituted:
/// the role asks for the engine itself, or the engine has no Unix socket.
fn shared_socket(config: &Config, role: SocketRole) -> Option<SocketMount> {
    let EngineAddress::Unix(engine) = &config.engine else { return None };
    if role == SocketRole::Engine {
        return None;
    }

    Some(SocketMount::shared(&config.socket_folder, engine, role, config.executor.clone()))
}

fn cannot_serve(error: impl Display) -> Error {
    Error::unavailable(format!("cannot serve the Docker API to containers: {error}"))
}
