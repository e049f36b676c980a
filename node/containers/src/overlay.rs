//! The steps of a container that concern the routers of its node.

use std::{
    fs,
    future::pending,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use actors_agent::agent::traits::ExecutorError;
use bollard::models::{Mount, MountType};
use network::{ContainerSetup, NodeNetwork, NotRouted, resolv_conf};
use protocol::wire::{self, container_spec::DnsConfig};
use tokio::net::UnixStream;

use super::{
    EngineAddress,
    observed_container::ObservedContainer,
    plan::{Routers, has_overlays, joins_host},
};

/// The path of the resolver's configuration, on the host and in containers.
pub(super) const RESOLV_CONF: &str = "/etc/resolv.conf";

/// One task in the network of its node, which tests of the executor leave out.
pub(super) struct TaskOverlays<'t> {
    pub(super) network: Option<&'t NodeNetwork>,
    pub(super) task: &'t wire::Task,
}

impl TaskOverlays<'_> {
    /// The networks of a container, or of the one that is about to be created.
    fn setup(&self, container: Option<&ObservedContainer>) -> ContainerSetup {
        let mut setup = ContainerSetup::of(self.task);
        if joins_host(self.task) || container.is_some_and(|container| !container.has_ingress) {
            setup.ingress = None;
        }
        setup
    }

    /// The network of the node, and the setup of a container that runs in a router.
    fn running(
        &self,
        container: &ObservedContainer,
    ) -> Option<(&NodeNetwork, i32, ContainerSetup)> {
        let (setup, pid) = (self.setup(Some(container)), container.status.pid);
        let is_routed = pid != 0 && setup.addresses().next().is_some();
        self.network.filter(|_| is_routed).map(|network| (network, pid, setup))
    }

    /// Waits for the routers. A new container that only has ports in ingress mode does without them on a
    /// node that has none.
    pub(super) async fn routers(
        &self,
        container: Option<&ObservedContainer>,
    ) -> Result<Routers, ExecutorError> {
        let setup = self.setup(container);
        let Some(network) = self.network.filter(|_| setup.addresses().next().is_some()) else {
            return Ok(Routers::new());
        };
        let mut attached = self.task.networks.iter().filter_map(|one| one.network.as_ref());
        if attached.any(|network| network.is_overlay() && network.is_encrypted()) {
            let text = "a network of the task is encrypted, which swarmd nodes do not support";
            return Err(ExecutorError::Temporary(text.to_owned()));
        }
        match network.routers(&self.task.id, &setup).await {
            Ok(routers) => Ok(routers),
            Err(NotRouted::Unavailable(error))
                if container.is_none() && self.gives_up_ingress(&error) =>
            {
                Ok(Routers::new())
            }
            Err(NotRouted::Unavailable(reason)) => Err(ExecutorError::Temporary(reason)),
            Err(NotRouted::Pending) => {
                let text = "waiting for the leader to send the overlay networks";
                Err(ExecutorError::Temporary(text.to_owned()))
            }
        }
    }

    /// Whether the container can run without routers after an error, which is then logged.
    pub(super) fn gives_up_ingress(&self, error: &str) -> bool {
        let (task_id, is_possible) = (&self.task.id, !has_overlays(self.task));
        if is_possible {
            tracing::warn!(task_id, error, "ports in ingress mode do not reach the container");
        }
        is_possible
    }

    /// Adds the routes and rules of a container that has started.
    pub(super) async fn complete(
        &self,
        container: &ObservedContainer,
    ) -> Result<(), ExecutorError> {
        let Some((network, pid, setup)) = self.running(container) else { return Ok(()) };
        let completed = network.complete(pid, setup).await;
        completed.map_err(|error| {
            ExecutorError::Temporary(format!("cannot set up its networks: {error}"))
        })
    }

    /// Returns the error of a container that has lost an interface, once it has.
    pub(super) async fn disconnection(&self, container: &ObservedContainer) -> ExecutorError {
        let Some((network, pid, setup)) = self.running(container) else { return pending().await };
        network.disconnection(pid, setup).await;
        ExecutorError::Failed(
            "the container has lost its interface to an overlay network".to_owned(),
        )
    }

    /// Takes a container that has failed out of the pools of its service.
    pub(super) async fn withdraw(&self, container: &ObservedContainer) {
        if let Some((network, ..)) = self.running(container) {
            network.withdraw(&self.task.id).await;
        }
    }

    /// Waits until a container has no connections and gets no new ones, for its grace period at most.
    pub(super) async fn drain(&self, container: &ObservedContainer) {
        if let Some((network, ..)) = self.running(container) {
            network.drain(&self.task.id, container.grace_period).await;
        }
    }
}

/// Writes the `resolv.conf` of a container, and returns its mount. The engine's own resolver would answer
/// with the names of all containers on the gateway bridge.
pub(super) fn write_resolv_conf(
    path: PathBuf,
    name_server: std::net::Ipv4Addr,
    spec: &DnsConfig,
) -> Result<Mount, ExecutorError> {
    let text = resolv_conf(name_server, spec, &fs::read_to_string(RESOLV_CONF).unwrap_or_default());
    let written = fs::write(&path, text)
        .and_then(|()| fs::set_permissions(&path, PermissionsExt::from_mode(0o644)));
    let source = written.and_then(|()| path.canonicalize()).map_err(|error| {
        ExecutorError::Temporary(format!("cannot write {}: {error}", path.display()))
    })?;
    Ok(Mount {
        typ: Some(MountType::BIND),
        source: Some(source.to_string_lossy().into_owned()),
        target: Some(RESOLV_CONF.to_owned()),
        read_only: Some(true),
        ..Mount::default()
    })
}

/// Returns a reason if an engine does not share the network namespace of this daemon.
pub(super) async fn engine_obstacle(address: &EngineAddress) -> Option<String> {
    let is_here = match address {
        EngineAddress::Unix(path) => {
            let pid = UnixStream::connect(path).await.ok()?.peer_cred().ok()?.pid()?;
            let namespace =
                |process: &str| Path::new("/proc").join(process).join("ns/net").read_link();
            namespace(&pid.to_string()).ok() == namespace("self").ok()
        }
        EngineAddress::Tcp(address) => {
            let mut addresses = tokio::net::lookup_host(address).await.ok()?;
            addresses.any(|address| std::net::UdpSocket::bind((address.ip(), 0)).is_ok())
        }
    };
    (!is_here)
        .then(|| "its Docker engine runs on another machine or in another namespace".to_owned())
}
