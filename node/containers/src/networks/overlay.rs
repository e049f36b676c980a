//! The steps of a container that concern the routers of its node. They also tell the node's resolver where to look
//! up names outside the cluster.

use std::{future::pending, net::Ipv4Addr, path::Path};

use actors_agent::agent::traits::ExecutorError;
use network::{ContainerSetup, NameSources, NodeNetwork, NotRouted};
use protocol::{http::proxy_address, wire};
use tokio::net::UnixStream;

use crate::{
    EngineAddress, NodeEngine,
    engine::settings::EngineSettings,
    observed_container::ObservedContainer,
    plan::{Routers, has_overlays, is_gateway, joins_host, network_name, network_names},
};

/// The PID of a container that does not run, for both the engine and the resolver.
const NO_PROCESS: i32 = 0;

/// One task in the network of its node, which tests of the executor leave out.
pub(crate) struct TaskOverlays<'t> {
    pub(crate) node: &'t NodeEngine,
    pub(crate) task: &'t wire::Task,
}

impl TaskOverlays<'_> {
    /// The networks of a container, or of the one that is about to be created.
    pub(crate) fn setup(&self, container: Option<&ObservedContainer>) -> ContainerSetup {
        let mut setup = ContainerSetup::of(self.task);
        if joins_host(self.task) || container.is_some_and(|container| !container.has_ingress) {
            setup.ingress = None;
        }
        if let Some(container) = container
            && let Some(endpoints) = &container.settings.endpoints
        {
            let published = container.ports.as_ref().map_or(&[][..], |status| &status.ports);
            setup.links = endpoints.links(&setup, published);
        }
        setup
    }

    /// The network of the node, and the setup of a container that runs in a router.
    fn running(
        &self,
        container: &ObservedContainer,
    ) -> Option<(&NodeNetwork, i32, ContainerSetup)> {
        let network = self.node.network.as_ref()?;
        let setup = self.setup(Some(container));
        let pid = container.status.pid;

        let is_routed = pid != NO_PROCESS && setup.has_routers();
        is_routed.then_some((network, pid, setup))
    }

    /// Returns the address at which the HTTP proxy of this machine reaches a container, if it can.
    pub(crate) fn proxy_address(&self, container: &ObservedContainer) -> Option<Ipv4Addr> {
        Some(proxy_address(self.setup(Some(container)).ingress?.address))
    }

    /// Waits for the routers. A new container that only has ports in ingress mode does without them on a
    /// node that has none.
    pub(crate) async fn routers(
        &self,
        container: Option<&ObservedContainer>,
    ) -> Result<Routers, ExecutorError> {
        let setup = self.setup(container);
        let Some(network) = &self.node.network else { return Ok(Routers::new()) };
        if !setup.has_routers() {
            return Ok(Routers::new());
        }

        match network.routers(&self.task.id, &setup).await {
            Ok(routers) => Ok(routers),
            Err(NotRouted::Unavailable(error))
                if container.is_none() && self.gives_up_ingress(&error) =>
            {
                Ok(Routers::new())
            }
            Err(NotRouted::Unavailable(reason)) => Err(ExecutorError::Temporary(reason)),
            Err(NotRouted::Pending) if container.is_none() && self.may_have_lasting_address() => {
                Err(ExecutorError::InProgress(
                    "waiting for the address of the previous task".to_owned(),
                ))
            }
            Err(NotRouted::Pending) => {
                let text = "waiting for the leader to send the overlay networks";
                Err(ExecutorError::Temporary(text.to_owned()))
            }
        }
    }

    /// The same for a task that only pulls. The routers learn of a task with a lasting address only after the end of its
    /// predecessor, which waits for the pull. Such a task gets placeholders, with which its spec can be checked.
    pub(crate) async fn routers_for_pull(&self) -> Result<Routers, ExecutorError> {
        if !self.may_have_lasting_address() {
            return self.routers(None).await;
        }
        let setup = self.setup(None);
        let addresses = setup.overlays.iter().chain(&setup.ingress);
        Ok(addresses.map(|address| (address.network_id.clone(), Default::default())).collect())
    }

    fn may_have_lasting_address(&self) -> bool {
        self.task.endpoint.as_ref().is_some_and(|endpoint| !endpoint.lasting_addresses.is_empty())
    }

    /// Whether the container can run without routers after an error, which is then logged.
    pub(crate) fn gives_up_ingress(&self, error: &str) -> bool {
        let (task_id, is_possible) = (&self.task.id, !has_overlays(self.task));
        if is_possible {
            tracing::warn!(task_id, error, "ports in ingress mode do not reach the container");
        }
        is_possible
    }

    /// Adds the routes and rules of a container that has started.
    pub(crate) async fn complete(
        &self,
        container: &ObservedContainer,
    ) -> Result<(), ExecutorError> {
        let Some((network, pid, setup)) = self.running(container) else { return Ok(()) };
        let completed = network.complete(pid, setup).await;
        completed.map_err(|error| {
            ExecutorError::Temporary(format!("cannot set up its networks: {error}"))
        })
    }

    /// Removes the routes and packet rules of this task's overlay networks from the container with the process
    /// `pid`. A container that leaves the network of an attachment may go on running, and would keep them.
    pub(crate) async fn detach(&self, pid: i32) {
        let Some(network) = &self.node.network else { return };
        if let Err(error) = network.detach(pid, self.setup(None)).await {
            let task_id = &self.task.id;
            tracing::warn!(task_id, %error, "removal of rules from a container failed");
        }
    }

    /// Tells our resolver where to look up the names outside the cluster for a container in an
    /// overlay network. `None` stands for a container that is about to start.
    pub(crate) async fn set_name_sources(&self, container: Option<&ObservedContainer>) {
        let Some(network) = &self.node.network else { return };
        if !has_overlays(self.task) {
            return;
        }

        let sources = NameSources {
            servers: EngineSettings::read(&self.node.config.engine).await.get("dns"),
            has_engine_names: self.has_engine_names(container),
            pid: container.map_or(NO_PROCESS, |container| container.status.pid),
        };
        if let Err(error) = network.set_name_sources(&self.setup(None), &sources) {
            let task_id = &self.task.id;
            tracing::warn!(task_id, %error, "container does not get the names of its engine");
        }
    }

    /// Whether a container is also in a network of the engine itself, such as a bridge. Our resolver does not know
    /// the containers there, and has to ask the engine for their names.
    fn has_engine_names(&self, container: Option<&ObservedContainer>) -> bool {
        // An operator may have connected the container to more networks than its task has.
        let observed = container.and_then(|container| container.settings.endpoints.as_ref());
        let observed = observed.map(|endpoints| endpoints.0.keys().cloned().collect());
        let has_ingress = false;
        let joined = observed.unwrap_or_else(|| network_names(self.task, has_ingress));

        let api = &self.node.config.api;
        let is_overlay = |name: &str| {
            api.find_network(|network| network.is_overlay() && network_name(network) == name)
                .is_some()
        };
        joined.iter().any(|name| !is_gateway(name) && !is_overlay(name))
    }

    /// Returns the error of a container that has lost an interface, once it has.
    pub(crate) async fn disconnection(&self, container: &ObservedContainer) -> ExecutorError {
        let Some((network, pid, setup)) = self.running(container) else { return pending().await };
        network.disconnection(pid, setup).await;
        ExecutorError::Failed(
            "the container has lost its interface to an overlay network".to_owned(),
        )
    }

    /// Takes a container that has ended out of the pools of its service, and waits for nothing.
    pub(crate) fn stop_traffic(&self) {
        if let Some(network) = &self.node.network
            && !self.task.networks.is_empty()
        {
            network.stop_traffic(&self.task.id);
        }
    }

    /// Reverts [`Self::stop_traffic`].
    pub(crate) fn resume_traffic(&self) {
        if let Some(network) = &self.node.network {
            network.resume_traffic(&self.task.id);
        }
    }

    /// Takes a container that has failed out of the pools of its service.
    pub(crate) async fn withdraw(&self, container: &ObservedContainer) {
        if let Some((network, ..)) = self.running(container) {
            network.withdraw(&self.task.id).await;
        }
    }

    /// Waits until the clients of a container have gone to other tasks, if there are any, for its grace period at most.
    pub(crate) async fn drain(&self, container: &ObservedContainer) {
        let Some((network, ..)) = self.running(container) else { return };
        let task_id = &self.task.id;

        let aliases = Vec::from_iter(
            self.task.networks.iter().flat_map(|attachment| attachment.aliases.clone()),
        );

        // The clients of a service's last task fail with or without its withdrawal, unless the proxy holds their requests.
        let is_proxied = self.task.spec.as_ref().is_some_and(wire::TaskSpec::is_proxied_container);
        tokio::select! {
            biased;
            () = network.await_withdrawal(task_id) => {}
            () = network.await_end_of_service(task_id, &aliases), if !is_proxied => {}
        }

        network.drain(task_id, container.grace_period).await;
    }
}

/// Returns a reason if an engine does not share the network namespace of this daemon.
pub(crate) async fn engine_obstacle(address: &EngineAddress) -> Option<String> {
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
