//! The nodes of a temporary cluster.

use std::{
    io::{self, Write},
    net::Ipv4Addr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, anyhow, bail};
use futures_util::future::{join_all, select_all};
use hyper_util::rt::TokioIo;
use node_daemon::configuration::Configuration;
use node_transport::listen_addresses::ListenAddresses;
use protocol::wire::{
    JoinTokens, ListClustersRequest, ListNodesRequest, NodeRole, control_client::ControlClient,
    node_status, raft_member_status::Reachability,
};
use tokio::{
    net::UnixStream,
    time::{sleep, timeout},
};
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::{
    LISTING_BYTES_MAX, Options,
    node::{DevNode, DevNodeConfig, JoinTarget},
    view,
};

/// The maximum time for a node to join the cluster.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// All nodes, the managers first.
pub(super) struct Swarm {
    nodes: Vec<DevNode>,
}

impl Swarm {
    /// Starts every node in a folder. Managers start one after the other, workers all at once.
    pub(super) async fn start(
        configuration: &Configuration,
        options: &Options,
        folder: &Path,
    ) -> Result<Self> {
        let places = places(configuration, options, folder);
        let (managers, workers) = places.split_at(usize::from(options.managers));
        let mut swarm = Self { nodes: Vec::new() };
        let Some((first, others)) = managers.split_first() else { bail!("there is no manager") };
        swarm.add(DevNode::start(first.clone(), configuration, None)?).await?;

        let mut members = ClusterObserver::of(swarm.channel().await?);
        if places.len() == 1 {
            // The node must be ready, because a Compose project is built for its platform.
            swarm.unless_node_exits(members.are(1, 1)).await?;
            return Ok(swarm);
        }

        let JoinTokens { manager, worker } = swarm.unless_node_exits(members.tokens()).await?;
        let address = ListenAddresses::remote_api_of(swarm.nodes[0].state());
        let address = address.context("the first manager does not say where it listens")?;
        let target = |token: String| anyhow::Ok(JoinTarget { address, token: token.parse()? });
        let (manager, worker) = (target(manager)?, target(worker)?);
        for (place, count) in others.iter().zip(2..) {
            swarm.add(DevNode::start(place.clone(), configuration, Some(&manager))?).await?;
            swarm.unless_node_exits(members.are(count, count)).await?;
        }
        for place in workers {
            swarm.nodes.push(DevNode::start(place.clone(), configuration, Some(&worker))?);
        }
        swarm.unless_node_exits(members.are(managers.len(), places.len())).await?;
        Ok(swarm)
    }

    /// Adds a manager and waits until its control socket accepts connections.
    async fn add(&mut self, node: DevNode) -> Result<()> {
        let socket = node.socket().to_owned();
        self.nodes.push(node);
        let listens = async {
            while UnixStream::connect(&socket).await.is_err() {
                sleep(POLL_INTERVAL).await;
            }
        };
        self.unless_node_exits(listens).await
    }

    /// Waits for `what`. Fails if a node exits first or the timeout elapses.
    async fn unless_node_exits<T>(&mut self, what: impl Future<Output = T>) -> Result<T> {
        let waited = timeout(JOIN_TIMEOUT, what);
        tokio::select! {
            biased;
            (name, why) = self.next_exit() => match self.nodes.len() {
                1 => bail!("{why}"),
                _ => bail!("{name} exited before it joined the cluster: {why}"),
            },
            waited = waited => waited.map_err(|_| {
                anyhow!("nodes did not form a cluster within {} seconds", JOIN_TIMEOUT.as_secs())
            }),
        }
    }

    /// Waits for the next node that exits by itself. Returns its name and the reason.
    async fn next_exit(&mut self) -> (String, String) {
        let running = self.nodes.iter_mut().filter(|node| node.is_alive());
        let ends = running.map(|node| {
            Box::pin(async {
                let status = node.ended().await;
                (node, status)
            })
        });
        let ((node, status), ..) = select_all(ends).await;
        let why = node.exit_reason(status).await;
        (node.name().to_owned(), why)
    }

    /// Reports nodes that exit. Returns an error when the last one has exited.
    pub(super) async fn watch(&mut self) -> anyhow::Error {
        loop {
            let (name, why) = self.next_exit().await;
            let is_last = !self.nodes.iter().any(DevNode::is_alive);
            if is_last && self.nodes.len() == 1 {
                return anyhow!("{why}");
            }
            // A closed standard error is not a reason to stop.
            writeln!(view::stderr(), "{name} has ended, and its tasks run on: {why}").ok();
            if is_last {
                return anyhow!("no node of the swarm is left");
            }
        }
    }

    /// Restarts the nodes that have exited, because only they can stop their tasks.
    pub(super) fn complete(&mut self) -> Result<()> {
        self.nodes.iter_mut().filter(|node| !node.is_alive()).try_for_each(DevNode::restart)
    }

    /// Stops all nodes.
    pub(super) async fn end(self) {
        join_all(self.nodes.into_iter().map(DevNode::stop)).await;
    }

    pub(super) fn nodes(&self) -> &[DevNode] {
        &self.nodes
    }

    /// Returns a channel to the first manager that accepts connections. After a failure it connects
    /// to the next one.
    pub(super) async fn channel(&self) -> Result<Channel> {
        connect(self.nodes.iter().map(|node| node.socket().to_owned()).collect()).await
    }
}

/// Connects to the first of these sockets that accepts connections, and does so again whenever the
/// connection is lost.
pub(crate) async fn connect(sockets: Vec<PathBuf>) -> Result<Channel> {
    let connector = service_fn(move |_| {
        let sockets = sockets.clone();
        async move {
            let mut last = io::Error::from(io::ErrorKind::NotFound);
            for socket in sockets {
                match UnixStream::connect(socket).await {
                    Ok(stream) => return Ok(TokioIo::new(stream)),
                    Err(error) => last = error,
                }
            }
            Err(last)
        }
    });
    // Only HTTP needs this address; the connector ignores it.
    let endpoint = Endpoint::from_static("http://swarm");
    endpoint.connect_with_connector(connector).await.context("the swarm's own socket is closed")
}

/// Returns the names and paths of all nodes. A single node gets the configured hostname, or that of
/// the machine.
fn places(configuration: &Configuration, options: &Options, folder: &Path) -> Vec<DevNodeConfig> {
    let managers = (1..=options.managers).map(|number| format!("manager-{number}"));
    let workers = (1..=options.workers).map(|number| format!("worker-{number}"));
    let names: Vec<_> = managers.chain(workers).collect();
    let is_alone = names.len() == 1;
    let place = |(number, name): (u32, String)| {
        let hostname = match &configuration.hostname {
            Some(prefix) if !is_alone => Some(format!("{prefix}-{name}")),
            None if !is_alone => Some(name.clone()),
            given => given.clone(),
        };
        let socket = if is_alone { "swarm.sock".to_owned() } else { format!("{name}.sock") };
        DevNodeConfig {
            state: folder.join(&name),
            socket: folder.join(socket),
            // Each node has a loopback address of its own, from 127.0.0.1 on.
            ingress_addr: Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + number).into(),
            hostname,
            label: (!is_alone).then_some(name),
        }
    };
    (0..).zip(names).map(place).collect()
}

/// Reads the state of the cluster from a manager.
struct ClusterObserver {
    control: ControlClient<Channel>,
}

impl ClusterObserver {
    fn of(channel: Channel) -> Self {
        let control = ControlClient::new(channel).max_decoding_message_size(LISTING_BYTES_MAX);
        Self { control }
    }

    /// Returns the join tokens as soon as the first manager leads.
    async fn tokens(&mut self) -> JoinTokens {
        loop {
            let listed = self.control.list_clusters(ListClustersRequest::default()).await;
            let clusters = listed.map(|listed| listed.into_inner().clusters).unwrap_or_default();
            let root = clusters.into_iter().find_map(|cluster| cluster.root_ca);
            if let Some(tokens) = root.and_then(|root| root.join_tokens) {
                return tokens;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the cluster has this number of ready nodes and, among them, of reachable managers.
    async fn are(&mut self, managers: usize, nodes: usize) {
        loop {
            let listed = self.control.list_nodes(ListNodesRequest::default()).await;
            let listed = listed.map(|listed| listed.into_inner().nodes).unwrap_or_default();
            let ready = listed.iter().filter(|node| {
                let status = node.status.as_ref();
                status.is_some_and(|status| status.state() == node_status::State::Ready)
            });
            let reachable = ready.clone().filter(|node| {
                let status = node.manager_status.as_ref();
                node.role() == NodeRole::Manager
                    && status.is_some_and(|it| it.reachability() == Reachability::Reachable)
            });
            if ready.count() == nodes && reachable.count() == managers {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
