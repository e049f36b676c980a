//! The socket of the node's Docker API that a container gets in place of the engine's.

use std::{
    fs::{self, DirBuilder, Permissions},
    future::pending,
    io,
    os::unix::{
        fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown},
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

use crate::{ApiChannels, Config, EngineAddress, RETRY_DELAY, socket_keeper};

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
pub(crate) fn plugin(config: &Config) -> Option<wire::PluginDescription> {
    let (r#type, name) = (VIEWER_PLUGIN.0.to_owned(), VIEWER_PLUGIN.1.to_owned());
    paths(config).map(|_| wire::PluginDescription { r#type, name })
}

/// Lets every user of a container use the socket in `folder`: monitors such as Prometheus do not run as root. The
/// container has the socket as a mount, while the users of the host would have to pass the folder above.
fn open_to_container(folder: &Path) -> io::Result<()> {
    let all_sockets = folder.parent().ok_or(io::ErrorKind::NotFound)?;

    fs::set_permissions(all_sockets, Permissions::from_mode(0o700))?;
    fs::set_permissions(folder.join(SOCKET), Permissions::from_mode(0o666))
}

/// Where a substitute for the socket of the engine is, and what it stands for.
struct SocketPaths {
    /// The folder with the substitute.
    folder: PathBuf,
    /// The socket of the engine.
    engine: PathBuf,
}

/// The socket that a container gets in place of the engine's. Each task has its own, if it needs
/// one. Containers that are no tasks share one for each role.
pub struct SocketMount {
    task_id: String,
    role: SocketRole,
    /// Whether the spec has one of the usual paths.
    is_named: bool,
    /// `None` if the task keeps the socket of the engine.
    paths: Option<SocketPaths>,
    api: ApiChannels,
}

impl SocketMount {
    /// Returns the socket of a task whose container was created for the task `creator`.
    pub(crate) fn new(config: &Config, task: &wire::Task, creator: &str) -> Self {
        let role = SocketRole::of(task.service_annotations.as_ref());
        let runtime = task.spec.as_ref().and_then(|spec| spec.runtime.as_ref());
        let is_named = matches!(runtime, Some(Runtime::Container(it)) if it.mounts.iter().any(is_engine_socket));
        let paths = paths(config).filter(|_| role != SocketRole::Engine);
        let paths = paths.map(|(folder, engine)| SocketPaths {
            folder: folder.join(creator),
            engine: engine.to_owned(),
        });
        Self { task_id: task.id.clone(), role, is_named, paths, api: config.api.clone() }
    }

    /// Returns the socket that all containers with `role` share if they are no tasks. The socket is
    /// in a subfolder of `folder` with the name of the role.
    pub fn shared(folder: &Path, engine: &Path, role: SocketRole, api: ApiChannels) -> Self {
        // Served sockets are registered by task ID. This key, such as `containers/viewer`, stands
        // in for an ID, and its slash shows that it is none.
        let key = format!("containers/{}", role.name());
        let paths = SocketPaths { folder: folder.join(role.name()), engine: engine.to_owned() };
        Self { task_id: key, role, is_named: false, paths: Some(paths), api }
    }

    /// Whether the key of a served socket is the ID of a task, and not `containers/ROLE`. The
    /// leader answers a worker only on behalf of tasks.
    pub fn is_of_task(key: &str) -> bool {
        !key.contains('/')
    }

    /// Returns what the containers with this socket may do.
    pub fn role(&self) -> SocketRole {
        self.role
    }

    /// Returns the path of the socket; `None` if the task keeps the socket of the engine.
    pub fn path(&self) -> Option<PathBuf> {
        Some(self.paths.as_ref()?.folder.join(SOCKET))
    }

    /// Returns the folder of the socket, if this daemon or an earlier one has created it.
    fn existing_folder(&self) -> Option<&Path> {
        let folder = self.paths.as_ref()?.folder.as_path();
        folder.exists().then_some(folder)
    }

    /// Returns the path to mount in place of `source`, if `source` is the socket of the engine. Fails if a
    /// viewer mounts a folder with the engine's socket, through which it could do more than read.
    pub fn substitute_for(&self, source: &str) -> Result<Option<String>, ExecutorError> {
        let Some(SocketPaths { folder, engine }) = &self.paths else { return Ok(None) };
        let substitute = || folder.join(SOCKET).to_string_lossy().into_owned();

        let mount = wire::Mount { source: source.to_owned(), ..wire::Mount::default() };
        if is_engine_socket(&mount) {
            return Ok(Some(substitute()));
        }

        // `source` is none of the usual paths of the socket, but may be a symbolic link to the socket.
        let Ok(real_source) = fs::canonicalize(source) else { return Ok(None) };
        let Ok(real_socket) = engine.canonicalize() else { return Ok(None) };
        if real_source == real_socket {
            return Ok(Some(substitute()));
        }

        if self.role == SocketRole::Viewer && real_socket.starts_with(real_source) {
            return Err(ExecutorError::Failed(format!(
                "a viewer cannot mount {source}, which contains the socket of the engine"
            )));
        }
        Ok(None)
    }

    /// Resumes serving a socket that running containers have mounted. A `socket-keeper` process
    /// holds the socket open across restarts of the daemon. Returns false if neither that process
    /// nor this daemon has the socket.
    pub async fn adopt(&self) -> io::Result<bool> {
        let Some(folder) = self.existing_folder() else {
            return Ok(false);
        };
        Ok(self.reclaim(folder).await?.is_some())
    }

    /// Replaces the mounts of the engine's socket.
    pub(crate) fn substitute(&self, body: &mut ContainerCreateBody) -> Result<(), ExecutorError> {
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
    pub(crate) async fn provide(&self, body: &ContainerCreateBody) -> Result<(), ExecutorError> {
        let Some(path) = self.path() else { return Ok(()) };
        let mut mounts = body.host_config.iter().flat_map(|host| host.mounts.iter().flatten());
        if self.served().is_some() || !mounts.any(|it| it.source.as_deref() == path.to_str()) {
            return Ok(());
        }
        self.create().await
    }

    /// Creates the socket in place of an earlier one, and serves it.
    pub async fn create(&self) -> Result<(), ExecutorError> {
        let Some(SocketPaths { folder, engine }) = &self.paths else { return Ok(()) };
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
            if self.role == SocketRole::Viewer {
                open_to_container(folder)?;
            }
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
    pub(crate) async fn loss(&self) -> ExecutorError {
        let Some(folder) = self.existing_folder() else {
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
    pub(crate) fn remove(&self) {
        self.api.sockets.send_if_modified(|sockets| sockets.remove(&self.task_id).is_some());
        if let Some(SocketPaths { folder, .. }) = &self.paths {
            fs::remove_dir_all(folder).ok();
        }
    }
}
