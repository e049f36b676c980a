//! Connects containers to the routers and the resolver of their machine.

use std::{collections::BTreeMap, io, net::SocketAddr, time::Duration};

use actors_agent::agent::traits::WantedNetworks;
use nix::net::if_::if_nametoindex;
use tokio::time::timeout;

use super::NodeNetwork;
use crate::{
    TaskAddress,
    apply::AppliedNetworks,
    kernel::{
        container,
        router::{self, boot_id, link_alias, link_name},
    },
    logic::container::ContainerSetup,
    machine::NameSources,
    programmer::blocking,
};

/// How long a task waits for its routers before it reports why.
pub(super) const ROUTER_TIMEOUT: Duration = Duration::from_secs(3);

/// The link of the host through which containers join a router.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouterLink {
    /// The name of the link.
    pub name: String,
    /// Differs from that of every earlier link with the name.
    pub identity: String,
    /// The MTU of the link.
    pub mtu: u32,
    /// Whether the container stays out of this network. That holds for the ingress network if another router of the task
    /// is the entrance for its ports.
    pub is_indirect: bool,
}

/// Why a task has no routers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotRouted {
    /// This node or its leader has no overlay networks, or one of them has an error.
    Unavailable(String),
    /// The leader has yet to send them.
    Pending,
}

impl NodeNetwork {
    /// Waits a few seconds until the routers of a task know it. Returns their links by network.
    pub async fn routers(
        &self,
        task_id: &str,
        setup: &ContainerSetup,
    ) -> Result<BTreeMap<String, RouterLink>, NotRouted> {
        let mut applied = self.shared.applied.subscribe();
        let mut result = self.links(task_id, setup);

        let waited = async {
            while result.is_err() && self.obstacle().is_none() && applied.changed().await.is_ok() {
                result = self.links(task_id, setup);
            }
        };
        timeout(ROUTER_TIMEOUT, waited).await.ok();
        result
    }

    /// Why this node has no routers at all.
    fn obstacle(&self) -> Option<String> {
        if *self.shared.wanted.borrow() == WantedNetworks::Unsupported {
            return Some(
                "the leader runs Docker, which has no overlay networks for swarmd nodes: demote it"
                    .to_owned(),
            );
        }
        let reason = self.data_path.borrow().as_ref()?.obstacle.clone()?;
        Some(format!("this node cannot route containers: {reason}"))
    }

    fn links(
        &self,
        task_id: &str,
        setup: &ContainerSetup,
    ) -> Result<BTreeMap<String, RouterLink>, NotRouted> {
        if let Some(reason) = self.obstacle() {
            return Err(NotRouted::Unavailable(reason));
        }

        let applied = self.shared.applied.borrow();
        let mut links = BTreeMap::new();
        for TaskAddress { network_id, .. } in &setup.overlays {
            links.insert(network_id.clone(), self.link(&applied, network_id, task_id)?);
        }

        if let Some(TaskAddress { network_id, .. }) = &setup.ingress {
            let passages = applied.state.passages.as_ref();
            let keeps_link = passages.is_some_and(|passages| passages.keeps_ingress_link(task_id));
            let is_indirect = !setup.overlays.is_empty() && !keeps_link;
            let link = self.link(&applied, network_id, task_id)?;
            links.insert(network_id.clone(), RouterLink { is_indirect, ..link });
        }
        Ok(links)
    }

    /// Returns the link to the router of a network, once that router knows the task.
    fn link(
        &self,
        applied: &AppliedNetworks,
        network_id: &str,
        task_id: &str,
    ) -> Result<RouterLink, NotRouted> {
        let problem = applied.problems.iter().find(|problem| problem.network_id == network_id);
        if let Some(problem) = problem {
            let reason = format!("overlay network not ready: {}", problem.error);
            return Err(NotRouted::Unavailable(reason));
        }

        let network = applied.state.networks.networks.get(network_id).ok_or(NotRouted::Pending)?;
        let settings = network.settings.as_ref().ok_or(NotRouted::Pending)?;
        let router = applied.state.routers.get(network_id).ok_or(NotRouted::Pending)?;
        if !network.endpoints.contains_key(task_id) {
            return Err(NotRouted::Pending);
        }

        let machine = self.shared.node.machine.number();
        let identity = format!("{}/{machine}/{}", boot_id(), router.link);
        let name =
            if router.has_alias { link_alias(router.link) } else { link_name(settings.vxlan_id) };
        Ok(RouterLink { name, identity, mtu: settings.mtu, is_indirect: false })
    }

    /// Whether two names are those of one link of the host.
    pub fn is_same_link(&self, one: &str, other: &str) -> bool {
        if_nametoindex(one).is_ok_and(|index| if_nametoindex(other) == Ok(index))
    }

    /// Gives the link of a router a further name, unless a link has that name.
    pub async fn add_link_name(&self, link: &str, name: &str) -> io::Result<()> {
        let link = link.to_owned();
        let name = name.to_owned();
        blocking(move || router::add_link_name(&link, &name)).await
    }

    /// Adds the routes and rules of a container that has started. A repetition changes nothing.
    pub async fn complete(&self, pid: i32, setup: ContainerSetup) -> io::Result<()> {
        let state = self.shared.applied.borrow().state.clone();
        let node = self.shared.node.clone();

        blocking(move || {
            // An earlier container, or an earlier run, may have had the address with another MAC address.
            for task in setup.interfaces() {
                let settings = state
                    .networks
                    .networks
                    .get(&task.network_id)
                    .and_then(|network| network.settings.as_ref());
                if let Some(namespace) =
                    settings.and_then(|settings| node.open_namespace(settings.vxlan_id))
                {
                    router::forget_container(&namespace, task.address)?;
                }
            }
            container::complete(pid, &setup)
        })
        .await
    }

    /// Leads the clients of a TCP port to a server that listens only in another overlay network than the one of their arrival.
    pub async fn translate_port(
        &self,
        pid: i32,
        setup: ContainerSetup,
        listener: SocketAddr,
    ) -> io::Result<()> {
        blocking(move || container::translate_port(pid, &setup, listener)).await
    }

    /// Reverts [`Self::complete`] for a container that keeps running without these networks.
    pub async fn detach(&self, pid: i32, setup: ContainerSetup) -> io::Result<()> {
        blocking(move || container::detach(pid, &setup)).await
    }

    /// Saves a container's DNS settings for the resolver, which needs them to forward queries for
    /// names outside the cluster. A container without an overlay network does not use the resolver.
    pub fn set_name_sources(
        &self,
        setup: &ContainerSetup,
        sources: &NameSources,
    ) -> io::Result<()> {
        // The container sends its queries from its address in its first overlay network.
        let Some(first) = setup.overlays.first() else { return Ok(()) };
        self.shared.node.machine.set_name_sources(first.address, sources)
    }

    /// Returns when a container that runs has lost an interface, because its router was deleted.
    pub async fn disconnection(&self, pid: i32, setup: ContainerSetup) {
        let mut applied = self.shared.applied.subscribe();
        let mut checked_links = None;

        loop {
            let link_of = |address: &TaskAddress| {
                applied.borrow().state.routers.get(&address.network_id).map(|router| router.link)
            };
            let links = Vec::from_iter(setup.interfaces().map(link_of));

            if checked_links.as_ref() != Some(&links) {
                checked_links = Some(links);

                let setup = setup.clone();
                let is_disconnected =
                    blocking(move || container::is_disconnected(pid, &setup)).await;
                if is_disconnected.unwrap_or(false) {
                    return;
                }
            }

            applied.changed().await.expect("the handle has the sender");
        }
    }
}
