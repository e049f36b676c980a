//! The sockets that outlast the role and the cluster of a node: the Docker API, and with `--idle` or after a
//! locked start the control socket.

use std::{
    fs::{self, Permissions},
    future::pending,
    os::{
        fd::AsFd,
        unix::{
            fs::{PermissionsExt, lchown},
            net::UnixListener,
        },
    },
    path::{self, Path},
    time::Duration,
};

use actors_manager::tree;
use actors_runtime::supervision::Tree;
use anyhow::{Context, Result, anyhow, bail};
use futures_util::{FutureExt, future::BoxFuture};
use nix::unistd::Group;
use node_api::service::{GrpcCalls, serve_socket};
use node_containers::EngineAddress;
use node_docker_api::NodeState;
use node_os::thread::ActorThread;
use node_transport::{
    identity::Credentials,
    socket::{self, ControlClients, ControlSocket},
};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot, watch},
    time::timeout,
};
use tonic::{Status, body::Body};
use tower::{ServiceExt, service_fn};

use crate::{
    configuration::Configuration,
    daemon::{ProcessLinks, SharedControl},
    state_directory::CONTAINER_SOCKETS,
};

/// How long a call waits for a node that starts or changes its role.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) const LOCKED: &str = "this manager is locked: run `swarmctl cluster unlock`";

pub(super) struct ProcessSockets {
    /// Removes the file of the Docker API when it is dropped.
    _docker_api: Option<ControlSocket>,
    thread: ActorThread,
    failures: mpsc::Receiver<anyhow::Error>,
    /// Serves the control socket, and ends it when the sender is dropped.
    control: Option<(BoxFuture<'static, Result<()>>, oneshot::Sender<()>)>,
}

impl ProcessSockets {
    pub(super) async fn open(
        configuration: &Configuration,
        links: &mut ProcessLinks,
        local_node: GrpcCalls,
    ) -> Result<Self> {
        let docker_api = match &configuration.listen_docker_api {
            Some(path) => Some(bind_docker_api(path, configuration).await?),
            None => None,
        };
        let control = match configuration.idle || links.is_locked() {
            true => Some(serve_control(configuration, links, local_node.clone()).await?),
            false => None,
        };
        let listener = docker_api.as_ref().map(|it| it.listener().as_fd().try_clone_to_owned());
        let listener = listener.transpose()?.map(UnixListener::from);
        let config = node_docker_api::Config {
            engine: configuration.engine_addr.clone(),
            state: links.node_state.subscribe(),
            local_node,
            executor: links.executor.clone(),
            socket_folder: path::absolute(configuration.state_dir.join(CONTAINER_SOCKETS))?,
            audit: links.audit.clone(),
        };
        let ((lost, failures), registry, pool) =
            (mpsc::channel(1), links.registry.clone(), Handle::current());
        let started = ActorThread::start_detaching("docker-api", async move || {
            let lost = move |failed| drop(lost.try_send(anyhow::Error::from(failed)));
            let tree = Tree::root("docker-api", tree::AGENT, registry, lost);
            node_docker_api::start(&tree, config, listener, pool);
            (tree, ())
        });
        let (thread, ()) = started.await.context("cannot start Docker API thread")?;
        Ok(Self { _docker_api: docker_api, thread, failures, control })
    }

    /// Serves the sockets until one of them fails.
    pub(super) async fn failure(&mut self) -> anyhow::Error {
        let control = async {
            let Some((served, _)) = &mut self.control else { return pending().await };
            let outcome = served.await;
            self.control = None;
            outcome.err().unwrap_or_else(|| anyhow!("cannot serve control socket"))
        };
        tokio::select! {
            biased;
            Some(error) = self.failures.recv() => error,
            error = control => error,
        }
    }

    pub(super) async fn close(self) {
        if let Some((served, stop)) = self.control {
            drop(stop);
            served.await.ok();
        }
        self.thread.stop().await;
    }
}

async fn bind_docker_api(path: &Path, configuration: &Configuration) -> Result<ControlSocket> {
    let resolved = |path: &Path| {
        Some(path::absolute(path).ok()?.parent()?.canonicalize().ok()?.join(path.file_name()?))
    };
    let is_same = |other: &Path| {
        other == path || resolved(other).is_some_and(|it| Some(it) == resolved(path))
    };
    let is_engine =
        matches!(&configuration.engine_addr, EngineAddress::Unix(engine) if is_same(engine));
    let (shown, advice) = (path.display(), "choose another path with --listen-docker-api");
    if is_engine || is_same(&configuration.listen_control_api) {
        bail!("Docker API socket {shown} is that of the engine or the control socket: {advice}");
    }
    let socket = ControlSocket::bind(path).await.map_err(|error| match error {
        socket::Error::InUse { .. } | socket::Error::NoSocket { .. } => {
            anyhow!("Docker API socket {shown} is in use or is not a socket: {advice}")
        }
        socket::Error::Refused { source, .. } => {
            anyhow!("cannot create Docker API socket {shown}: {source}")
        }
    })?;
    if let Some(name) = &configuration.docker_api_group {
        share(path, name).with_context(|| format!("cannot use --docker-api-group {name}"))?;
    }
    Ok(socket)
}

/// Lets the members of a group connect to a socket.
fn share(socket: &Path, group: &str) -> Result<()> {
    let group = Group::from_name(group)?.context("no such group: create it with groupadd")?;
    lchown(socket, None, Some(group.gid.as_raw()))?;
    Ok(fs::set_permissions(socket, Permissions::from_mode(0o660))?)
}

async fn serve_control(
    configuration: &Configuration,
    links: &mut ProcessLinks,
    local_node: GrpcCalls,
) -> Result<(BoxFuture<'static, Result<()>>, oneshot::Sender<()>)> {
    let socket = ControlSocket::bind(&configuration.listen_control_api).await?;
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(["swarm-manager".into()])?;
    let chain = [cert.der().clone()];
    let credentials = Credentials::new(&chain, &signing_key.into(), &chain)?;
    let (tls, clients) = (credentials.control_config()?, ControlClients::default());
    let path = path::absolute(&configuration.listen_control_api)?;
    links.control = Some(SharedControl { path, clients: clients.clone(), credentials });
    let states = links.node_state.subscribe();
    let calls = GrpcCalls::new(service_fn(move |request: http::Request<Body>| {
        let (states, local_node) = (states.clone(), local_node.clone());
        async move {
            let is_local = request.uri().path().starts_with("/swarm.v1.LocalNode/");
            match if is_local { Ok(local_node) } else { manager_calls(states).await } {
                Ok(calls) => calls.oneshot(request).await,
                Err(status) => Ok(status.into_http()),
            }
        }
    }));
    let (stop, stopped) = oneshot::channel::<()>();
    let served = serve_socket(socket, tls, clients, calls, stopped.map(drop).boxed().shared());
    Ok((served.map(|served| served.context("cannot serve control socket")).boxed(), stop))
}

async fn manager_calls(mut states: watch::Receiver<NodeState>) -> Result<GrpcCalls, Status> {
    timeout(CHANGE_TIMEOUT, states.wait_for(|state| !matches!(state, NodeState::Changing)))
        .await
        .ok();
    match &*states.borrow() {
        NodeState::Member(member) if member.is_manager => Ok(member.calls.clone()),
        NodeState::Member(_) => {
            Err(Status::failed_precondition("this node is a worker: run the command on a manager"))
        }
        NodeState::Idle => Err(Status::failed_precondition(
            "this node has no cluster: run `swarmctl cluster init` or `swarmctl cluster join`",
        )),
        NodeState::Locked => Err(Status::failed_precondition(LOCKED)),
        NodeState::Changing => Err(Status::unavailable(
            "this node is starting or changing its role: request not executed",
        )),
    }
}
