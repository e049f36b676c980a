//! The socket of the node's Docker API that a container gets in place of the engine's.

use std::{
    fs::{self, DirBuilder},
    future::pending,
    io,
    os::unix::{
        fs::{DirBuilderExt, MetadataExt, chown},
        net::UnixListener,
    },
    path::{Path, PathBuf},
    sync::Arc,
};

use actors_agent::agent::traits::ExecutorError;
use bollard::models::{ContainerCreateBody, MountType};
use protocol::{
    docker_api::{SocketRole, VIEWER_PLUGIN, is_engine_socket},
    wire::{self, task_spec::Runtime},
};
use tokio::{io::AsyncReadExt, net::UnixStream, time::sleep};

use super::{ApiChannels, Config, EngineAddress, RETRY_DELAY, socket_keeper};

/// The name of the socket in the folder of its task.
const SOCKET: &str = "docker.sock";

/// A socket that the API has to serve.
#[derive(Clone, Debug)]
pub struct TaskSocket {
    /// The socket.
    pub listener: Arc<UnixListener>,
    /// What its clients may do.
    pub role: SocketRole,
}

/// Returns the folder of all sockets and the socket of the engine, if this node substitutes the latter.
fn paths(config: &Config) -> Option<(&Path, &Path)> {
    match (&config.socket_folder, &config.engine) {
        (Some(folder), EngineAddress::Unix(engine)) => Some((folder, engine)),
        (None, _) | (_, EngineAddress::Tcp(_)) => None,
    }
}

/// Returns the plugin with which a node says that it enforces the role `viewer`.
pub(super) fn plugin(config: &Config) -> Option<wire::PluginDescription> {
    let (r#type, name) = (VIEWER_PLUGIN.0.to_owned(), VIEWER_PLUGIN.1.to_owned());
    paths(config).map(|_| wire::PluginDescription { r#type, name })
}

/// The socket of one task, which may need none, or that of all other containers with a role.
pub struct SocketMount {
    task_id: String,
    role: SocketRole,
    /// Whether the spec has one of the usual paths.
    is_named: bool,
    /// The folder of the task and the socket of the engine, if the task may get a socket.
    paths: Option<(PathBuf, PathBuf)>,
    api: ApiChannels,
}

impl SocketMount {
    pub(super) fn new(config: &Config, task: &wire::Task) -> Self {
        let role = SocketRole::of(task.service_annotations.as_ref());
        let runtime = task.spec.as_ref().and_then(|spec| spec.runtime.as_ref());
        let is_named = matches!(runtime, Some(Runtime::Container(it)) if it.mounts.iter().any(is_engine_socket));
        let paths = paths(config).filter(|_| role != SocketRole::Engine);
        let paths = paths.map(|(folder, engine)| (folder.join(&task.id), engine.to_owned()));
        Self { task_id: task.id.clone(), role, is_named, paths, api: config.api.clone() }
    }

    /// Returns the socket in `folder` for the containers that are no tasks.
    pub fn shared(folder: &Path, engine: &Path, role: SocketRole, api: ApiChannels) -> Self {
        let paths = Some((folder.join(role.name()), engine.to_owned()));
        Self { task_id: format!("containers/{}", role.name()), role, is_named: false, paths, api }
    }

    /// Whether the key of a served socket is the ID of a task. The leader answers a worker only for those.
    pub fn is_of_task(key: &str) -> bool {
        !key.contains('/')
    }

    /// The path of the socket.
    pub fn path(&self) -> Option<PathBuf> {
        Some(self.paths.as_ref()?.0.join(SOCKET))
    }

    /// Returns what a container gets if this source is the engine's socket. Refuses a viewer that would reach
    /// that socket anyway.
    pub fn substitute_for(&self, source: &str) -> Result<Option<String>, ExecutorError> {
        let Some((folder, engine)) = &self.paths else { return Ok(None) };
        let named = wire::Mount { source: source.to_owned(), ..wire::Mount::default() };
        let found = fs::canonicalize(source).ok().zip(engine.canonicalize().ok());
        if is_engine_socket(&named) || found.as_ref().is_some_and(|(path, engine)| path == engine) {
            return Ok(Some(folder.join(SOCKET).to_string_lossy().into_owned()));
        }
        if self.role == SocketRole::Viewer
            && found.is_some_and(|(path, engine)| engine.starts_with(path))
        {
            return Err(ExecutorError::Failed(format!(
                "a viewer cannot mount {source}, which contains the socket of the engine"
            )));
        }
        Ok(None)
    }

    /// Serves the socket if this daemon or a keeper has it. Returns whether one does.
    pub async fn adopt(&self) -> io::Result<bool> {
        let Some((folder, _)) = self.paths.as_ref().filter(|(folder, _)| folder.exists()) else {
            return Ok(false);
        };
        Ok(self.reclaim(folder).await?.is_some())
    }

    /// Replaces the mounts of the engine's socket.
    pub(super) fn substitute(&self, body: &mut ContainerCreateBody) -> Result<(), ExecutorError> {
        if self.paths.is_none() && self.role == SocketRole::Viewer {
            let text = "this node cannot enforce the role viewer: its engine has no Unix socket";
            return Err(ExecutorError::Failed(text.to_owned()));
        }
        let mounts = body.host_config.iter_mut().flat_map(|host| host.mounts.iter_mut().flatten());
        let binds = mounts.filter(|mount| mount.typ == Some(MountType::BIND));
        for source in binds.filter_map(|mount| mount.source.as_mut()) {
            if let Some(own) = self.substitute_for(source)? {
                *source = own;
            }
        }
        Ok(())
    }

    /// Creates the socket if a container that has yet to start mounts it.
    pub(super) async fn provide(&self, body: &ContainerCreateBody) -> Result<(), ExecutorError> {
        let Some(path) = self.path() else { return Ok(()) };
        let mut mounts = body.host_config.iter().flat_map(|host| host.mounts.iter().flatten());
        if self.served().is_some() || !mounts.any(|it| it.source.as_deref() == path.to_str()) {
            return Ok(());
        }
        self.create().await
    }

    /// Creates the socket in place of an earlier one, and serves it.
    pub async fn create(&self) -> Result<(), ExecutorError> {
        let Some((folder, engine)) = &self.paths else { return Ok(()) };
        let path = folder.join(SOCKET);
        let created = async {
            // The folder above it is private. A container under `userns-remap` has to pass this one.
            DirBuilder::new().recursive(true).mode(0o711).create(folder)?;
            let (listener, original) =
                (socket_keeper::bind(folder, SOCKET)?, fs::metadata(engine)?);
            // Only root can give a file away. Its owner can still choose one of its own groups.
            let owned = chown(&path, Some(original.uid()), Some(original.gid()));
            owned.or_else(|_| chown(&path, None, Some(original.gid()))).ok();
            fs::set_permissions(&path, original.permissions())?;
            socket_keeper::start(folder, &listener)?;
            socket_keeper::ask(folder).await?;
            io::Result::Ok(listener)
        };
        let listener = created.await.map_err(|error| {
            ExecutorError::Temporary(format!("cannot create {}: {error}", path.display()))
        })?;
        self.serve(listener);
        Ok(())
    }

    fn served(&self) -> Option<Arc<UnixListener>> {
        self.api.sockets.borrow().get(&self.task_id).map(|socket| socket.listener.clone())
    }

    fn serve(&self, listener: UnixListener) {
        let socket = TaskSocket { listener: listener.into(), role: self.role };
        self.api.sockets.send_modify(|sockets| drop(sockets.insert(self.task_id.clone(), socket)));
    }

    /// Serves the socket of a container that runs, and replaces its keeper if that ends. Returns if the
    /// container has a socket that cannot be served.
    pub(super) async fn loss(&self) -> ExecutorError {
        let Some((folder, _)) = self.paths.as_ref().filter(|(folder, _)| folder.exists()) else {
            if self.role != SocketRole::Viewer || !self.is_named {
                return pending().await;
            }
            let text = "the viewer has the socket of the engine, from an earlier version of swarmd";
            return ExecutorError::Failed(text.to_owned());
        };
        loop {
            match self.reclaim(folder).await {
                Ok(Some(mut keeper)) => drop(keeper.read_u8().await),
                Ok(None) => {
                    let text =
                        "the socket of the Docker API was lost with swarmd and its socket-keeper";
                    return ExecutorError::Failed(text.to_owned());
                }
                Err(error) => {
                    tracing::warn!(task_id = self.task_id, %error, "socket keeper failed, retrying");
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Makes sure that both this daemon and a keeper have the socket, if one of them has it.
    async fn reclaim(&self, folder: &Path) -> io::Result<Option<UnixStream>> {
        match (socket_keeper::ask(folder).await?, self.served()) {
            (Some((_, keeper)), Some(_)) => Ok(Some(keeper)),
            (Some((listener, keeper)), None) => {
                self.serve(listener);
                Ok(Some(keeper))
            }
            (None, Some(listener)) => {
                socket_keeper::start(folder, &listener)?;
                let (_, keeper) =
                    socket_keeper::ask(folder).await?.ok_or(io::ErrorKind::BrokenPipe)?;
                Ok(Some(keeper))
            }
            (None, None) => Ok(None),
        }
    }

    /// Closes the socket and its connections. The keeper ends when it misses the folder.
    pub(super) fn remove(&self) {
        self.api.sockets.send_if_modified(|sockets| sockets.remove(&self.task_id).is_some());
        if let Some((folder, _)) = &self.paths {
            fs::remove_dir_all(folder).ok();
        }
    }
}
