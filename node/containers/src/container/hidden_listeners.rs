//! Lets published ports and routes reach a server that listens only on its project address, as with `$HOSTNAME`.
//! Under Compose, that is the only address of the container.

use std::{collections::BTreeSet, time::Duration};

use actors_runtime::supervision::ExponentialBackoff;
use network::{ContainerSetup, NodeNetwork};
use node_os::listening_sockets;
use protocol::wire::port_config::{Protocol, PublishMode};
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::sleep,
};

use super::TaskContainer;

/// The pauses between two looks at a container that has yet to open a port.
const SEARCH_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(50), max: Duration::from_secs(5) };

impl TaskContainer {
    /// Begins the search for the present run, unless it has begun.
    pub(super) fn search_hidden_listeners(&self) {
        let Some(network) = self.node.network.as_ref().filter(|_| self.is_of_project()) else {
            return;
        };
        let Some(pid) = self.process.borrow().as_ref().map(|process| process.identity.pid) else {
            return;
        };
        if self.listener_search.borrow().as_ref().is_some_and(|(searched, _)| *searched == pid) {
            return;
        }

        let published = self.endpoint_ports().iter().filter(|port| {
            port.protocol() == Protocol::Tcp && port.publish_mode() == PublishMode::Ingress
        });
        let mut ports = BTreeSet::from_iter(published.map(|port| port.target_port));
        ports.extend(self.route_targets());

        let mut search = JoinSet::new();
        search.spawn_local(translate(network.clone(), pid, ContainerSetup::of(&self.task), ports));
        self.listener_search.replace(Some((pid, search)));
    }
}

/// Waits until each port has a listener, and translates the ports that need it.
async fn translate(
    network: NodeNetwork,
    pid: i32,
    setup: ContainerSetup,
    mut ports: BTreeSet<u32>,
) {
    let mut looks = 0_u32;
    while !ports.is_empty() {
        looks = looks.saturating_add(1);
        sleep(SEARCH_BACKOFF.delay(looks)).await;

        let Ok(Ok(sockets)) = spawn_blocking(move || listening_sockets::of_process(pid)).await
        else {
            return;
        };
        let mut listeners = Vec::from_iter(sockets.iter().map(|socket| socket.local_address));
        // Some servers listen on loopback first, while they initialise their data.
        listeners.retain(|listener| !listener.ip().to_canonical().is_loopback());

        for listener in ports.iter().filter_map(|port| setup.hidden_listener(*port, &listeners)) {
            if let Err(error) = network.translate_port(pid, setup.clone(), listener).await {
                tracing::warn!(%listener, %error, "port of a container not translated");
            }
        }
        ports.retain(|port| listeners.iter().all(|listener| u32::from(listener.port()) != *port));
    }
}
