//! This crate is the proxy for the published ports of processes
//! (`docs/internals/design/ingress.md`). It listens on them, and forwards each connection to a
//! task: directly, or through the relay of the task's node. Before a task stops, it is drained: it
//! gets no new connections, and the open ones get time to end.
//!
//! A `RouteTable` lists the tasks behind each published port. HTTP routes are served by another
//! process, which `http_keeper` keeps running.

mod callers_file;
mod challenge_server;
mod client;
mod copy;
mod http_keeper;
mod limits;
mod pipes;
mod port_claims;
mod proxy;
mod relay;
mod sockets;
mod state;
#[cfg(test)]
mod tests;
mod withdrawn_tasks;

use std::{
    collections::BTreeMap,
    fmt, io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    ops::RangeInclusive,
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use actors_agent::{
    agent::traits::ProxyChannels,
    published_ports::{
        callers::RelayCallers,
        table::RouteTable,
        task_ports::{TaskListener, TaskPort},
    },
};
use actors_runtime::supervision::{Address, Tree};
use node_os::background::supervise;
use protocol::random::os_random;
use protocol::{id::TaskId, stop};
use rand::RngExt;
use tokio::{
    net::TcpSocket,
    sync::watch,
    time::{Instant, timeout_at},
};

use self::{
    http_keeper::HttpKeeper,
    port_claims::PortClaims,
    proxy::{IngressProxy, UpdateListeners},
    state::{IngressState, LocalTask},
};
pub use self::{
    http_keeper::HttpProxyConfig, state::Config, withdrawn_tasks::exclude_withdrawn_tasks,
};

/// The own ports of tasks. Linux takes the ports of outgoing connections from below them.
const OWN_PORTS: RangeInclusive<u16> = 61_000..=u16::MAX;

/// The port number that lets the kernel choose a free port.
const ANY_PORT: u16 = 0;

/// The executor's handle on the proxy. Clones share it, and any thread may use it.
#[derive(Clone)]
pub struct Ingress {
    state: Arc<IngressState>,
    proxy: Address<IngressProxy>,
    /// Counts through the own ports. It starts at random, because daemons may share a machine.
    next_port: Arc<AtomicUsize>,
    claims: Arc<PortClaims>,
}

impl fmt::Debug for Ingress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ingress").finish_non_exhaustive()
    }
}

impl Ingress {
    /// Starts the proxy in `tree`. It opens no socket before it has a route or a task.
    pub fn start(tree: &Tree, config: Config) -> Self {
        let state = Arc::new(IngressState::new(config));
        let shared = state.clone();
        let proxy = tree.child("proxy", move |_| IngressProxy::new(shared.clone()));
        let next_port = Arc::new(AtomicUsize::new(os_random().random_range(0..OWN_PORTS.len())));
        Self { state, proxy, next_port, claims: Arc::new(PortClaims::open()) }
    }

    /// Returns the routes, which the agent writes.
    pub fn routes(&self) -> watch::Sender<RouteTable> {
        self.state.routes.clone()
    }

    /// Returns the addresses that may call the relay, which the agent writes.
    pub fn callers(&self) -> watch::Sender<RelayCallers> {
        self.state.callers.clone()
    }

    /// Keeps these addresses in a folder, so that the relay of the next daemon serves them without a leader.
    pub fn keep_callers(&self, tree: &Tree, folder: PathBuf) {
        let callers = self.callers();
        callers.send_replace(callers_file::read(&folder));
        supervise(tree, "callers-writer", move || {
            callers_file::write_changes(folder.clone(), callers.subscribe())
        });
    }

    /// Returns the published ports that cannot be opened, each with the reason.
    pub fn closed_ports(&self) -> watch::Receiver<BTreeMap<u16, String>> {
        self.state.closed_ports.subscribe()
    }

    /// Returns the address of the relay. The first call opens it: on the preferred port, or on any
    /// if that is taken.
    pub fn relay(&self) -> io::Result<SocketAddr> {
        self.open_relay(&self.state.relay, self.state.config.relay_port)
    }

    /// Returns the address at which the HTTP proxies of other nodes reach the processes of this
    /// node. The first call opens this relay, preferably one port above the relay for published
    /// ports.
    pub fn http_relay(&self) -> io::Result<SocketAddr> {
        let preferred_port = match self.state.config.relay_port {
            ANY_PORT => ANY_PORT,
            port => port.wrapping_add(1),
        };
        self.open_relay(&self.state.http_relay, preferred_port)
    }

    /// Runs the HTTP proxy while there are routes. It must be called before the first task starts,
    /// so that the task reports the relay of a proxy that already runs.
    pub fn keep_http_proxy(&self, tree: &Tree, config: HttpProxyConfig) {
        HttpKeeper::start_in(tree, self.state.clone(), config);
    }

    /// Answers the challenges for the wildcards in the leader's table, while it has any.
    pub fn answer_dns_challenges(&self, tree: &Tree, channels: ProxyChannels) {
        let own_ip = self.state.config.ip;
        supervise(tree, "challenge-server", move || {
            challenge_server::run(own_ip, channels.clone())
        });
    }

    /// Returns the address of the listener in `socket`, which the first call opens. Any port will
    /// do if the preferred one is taken, because tasks report the address of their relay.
    fn open_relay(
        &self,
        socket: &OnceLock<TcpListener>,
        preferred_port: u16,
    ) -> io::Result<SocketAddr> {
        if let Some(relay) = socket.get() {
            return relay.local_addr();
        }

        let ip = self.state.config.ip;
        let listener = sockets::listen((ip, preferred_port).into())
            .or_else(|_| sockets::listen((ip, ANY_PORT).into()))?
            .into_std()?;

        let addr = socket.get_or_init(|| listener).local_addr()?;
        tracing::info!(%addr, "relay for processes opened");
        Ok(addr)
    }

    /// Returns a port that nothing on this machine uses, and that none of its daemons has given to a task.
    /// The port is claimed until its task is closed.
    pub fn free_port(&self) -> Option<u16> {
        let is_free = |port: &u16| {
            let is_needed = |task: &LocalTask| task.ports.iter().any(|known| known.needs(*port));
            let bind = |socket: TcpSocket| socket.bind((Ipv4Addr::UNSPECIFIED, *port).into());
            let is_published = self.state.routes.borrow().contains_key(port);
            !is_published
                && TcpSocket::new_v4().and_then(bind).is_ok()
                && !self.state.tasks.borrow().values().any(is_needed)
        };
        let next = |_: u16| {
            let position = self.next_port.fetch_add(1, Ordering::Relaxed) % OWN_PORTS.len();
            u16::try_from(position).ok().map(|position| OWN_PORTS.start() + position)
        };
        let free_ports = || OWN_PORTS.filter_map(next).filter(is_free);

        // Claims only prevent accidents. Any user can make them, so they must not keep all tasks from starting.
        free_ports().find(|port| self.claims.try_claim(*port)).or_else(|| free_ports().next())
    }

    /// Admits connections to a task. Returns when the proxy has closed the ports that it may need.
    /// A repeated call changes nothing.
    pub async fn open(&self, task: &TaskId, ports: &[TaskPort]) {
        // An earlier daemon may have chosen the ports.
        for own in ports.iter().filter_map(|port| port.own) {
            self.claims.hold(own);
        }

        self.state.tasks.send_modify(|tasks| {
            tasks.entry(task.clone()).or_insert_with(|| LocalTask {
                ports: ports.to_vec(),
                drain_end: None,
                connections: watch::Sender::default(),
            });
        });
        // If the proxy fails, it closes all ports.
        self.proxy.send(UpdateListeners).await.ok();
    }

    /// Records whether a task listens on its own port or on a fixed one, so that connections go
    /// there. `key` is the [`TaskPort::key`] of a published port or of the target of an HTTP route.
    pub fn set_listener(&self, task: &TaskId, key: u32, listener: TaskListener) {
        // Usage is recorded only for published ports, whose key is their number. The key of an HTTP
        // target does not fit into 16 bits.
        if let Ok(published) = u16::try_from(key) {
            self.state.usage.send_modify(|usage| usage.record_listener(published, listener));
        }

        self.state.tasks.send_modify(|tasks| {
            let ports = tasks.get_mut(task).into_iter().flat_map(|task| &mut task.ports);
            for port in ports.filter(|port| port.key() == key) {
                port.listener = listener;
            }
        });
    }

    /// Admits no more connections to a task, and waits for the end of the open ones, at most for
    /// `limit` from the first call. The last task of a port does not wait, because the port serves
    /// no new client until the task is replaced.
    pub async fn drain(&self, task: &TaskId, limit: Duration) {
        let Some(drain) = self.begin_drain(task, limit) else { return };

        let mut routes = self.state.routes.subscribe();
        let drained = async {
            tokio::select! {
                biased;
                () = drain.connections.closed() => {}
                _ = routes.wait_for(|routes| drain.has_unserved_port(routes)) => {}
            }
        };

        if timeout_at(drain.end, drained).await.is_err() {
            let connections = drain.connections.receiver_count();
            tracing::info!(task_id = %task, connections, "task stops with open connections");
        }
    }

    /// Marks a known task as draining. A repeated call keeps the deadline of the first call.
    /// Returns what the drain waits for, or `None` for an unknown task.
    fn begin_drain(&self, task: &TaskId, limit: Duration) -> Option<TaskDrain> {
        let mut drain = None;
        self.state.tasks.send_modify(|tasks| {
            let Some(task) = tasks.get_mut(task) else { return };
            let end = *task.drain_end.get_or_insert(Instant::now() + stop::drain_timeout(limit));
            drain = Some(TaskDrain {
                end,
                connections: task.connections.clone(),
                ports: task.ports.clone(),
            });
        });
        drain
    }

    /// Forgets a task that has ended. One that never listened may have needed the published port, so the
    /// next one gets it.
    pub fn close(&self, task: &TaskId) {
        if let Some(ended) = self.state.tasks.borrow().get(task) {
            if ended.drain_end.is_none() {
                self.state.usage.send_modify(|usage| usage.record_failure(&ended.ports));
            }
            for own in ended.ports.iter().filter_map(|port| port.own) {
                self.claims.release(own);
            }
        }
        self.state.tasks.send_if_modified(|tasks| tasks.remove(task).is_some());
    }
}

/// What the drain of a task waits for.
struct TaskDrain {
    end: Instant,
    /// Has one receiver for each open connection.
    connections: watch::Sender<()>,
    ports: Vec<TaskPort>,
}

impl TaskDrain {
    /// Returns whether a published port of the task has no task left that takes connections. The
    /// drain then ends early, because waiting would only lengthen the outage.
    fn has_unserved_port(&self, routes: &RouteTable) -> bool {
        let mut own_routes = self.ports.iter().filter_map(|port| routes.get(&port.published));
        own_routes.any(|route| route.tasks.is_empty())
    }
}
