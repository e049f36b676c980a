//! Connects proxies to the processes of this node, and counts the connections to each process. A
//! process that is about to stop is drained: it gets no new connections, and its stop waits for the
//! open ones. The module also has the calling side, which reaches a process through the relay of
//! another node.
//!
//! A caller sends a port and the ID of a task. The relay answers with one byte. Only
//! `CONNECTED` is followed by the data of the task.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, ErrorKind},
    net::{IpAddr, SocketAddr},
};

use arc_swap::ArcSwap;
use protocol::swarm::RelayedTask;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::{
    control::ALL_CALLERS,
    handshake::{ADMISSION_TIMEOUT, RelayProtocol},
    logic::origin::is_this_machine,
    traffic::{Gauge, GaugeUnit},
    transport::reset_on_close,
    tunnel::tunnel,
};

const PROTOCOL: RelayProtocol = RelayProtocol::HttpRoutes;

const CONNECTED: u8 = 1;
const NOT_LISTENING: u8 = 2;
const NOT_SERVING: u8 = 3;

/// A task that runs as a process on this node.
#[derive(Clone, Default)]
struct LocalProcess {
    task: RelayedTask,
    connections: Gauge,
}

impl LocalProcess {
    fn is_connected(&self) -> bool {
        self.connections.get() > 0
    }
}

/// A connection that leads to a task.
pub(crate) struct TaskStream {
    pub(crate) socket: TcpStream,
    /// Set for a process of this node, whose drain waits until this is dropped.
    pub(crate) drain_hold: Option<GaugeUnit>,
}

#[derive(Default)]
pub(crate) struct TaskRelay {
    /// The processes by the IDs of their tasks.
    processes: ArcSwap<BTreeMap<String, LocalProcess>>,
    /// The IPs that may call the relay, or [`ALL_CALLERS`].
    callers: ArcSwap<BTreeSet<String>>,
    /// The connections from other nodes.
    pub(crate) connections: Gauge,
}

/// Returns the error for a task to which its relay admits no connection.
fn not_serving() -> io::Error {
    io::Error::other("it is stopping, or has too many connections")
}

impl TaskRelay {
    /// Applies the daemon's list of tasks. A daemon that has just started does not know its tasks
    /// yet, so an unlisted task stays while it is routed or connected.
    pub(crate) fn update_tasks(
        &self,
        listed: BTreeMap<String, RelayedTask>,
        is_routed: impl Fn(&str) -> bool,
    ) {
        let mut processes = BTreeMap::clone(&self.processes.load());
        processes.retain(|id, process| {
            listed.contains_key(id) || is_routed(id) || process.is_connected()
        });

        for (id, task) in listed {
            processes.entry(id).or_default().task = task;
        }
        self.processes.store(processes.into());
    }

    /// Replaces the allowed callers. An empty list means that the daemon does not know them yet.
    pub(crate) fn update_callers(&self, callers: Vec<String>) {
        if !callers.is_empty() {
            self.callers.store(BTreeSet::from_iter(callers).into());
        }
    }

    /// Returns the IDs of the tasks with open connections, whose drains must go on.
    pub(crate) fn connected_tasks(&self) -> Vec<String> {
        let processes = self.processes.load();
        let connected = processes.iter().filter(|(_, process)| process.is_connected());
        connected.map(|(id, _)| id.clone()).collect()
    }

    /// Returns whether `peer`, which has called this machine's address `local`, is this machine or
    /// a node. While a node reports no addresses,
    /// `ALL_CALLERS` admits every peer.
    pub(crate) fn admits(&self, peer: IpAddr, local: IpAddr) -> bool {
        let callers = self.callers.load();
        is_this_machine(peer, local)
            || callers.contains(ALL_CALLERS)
            || callers.contains(&peer.to_string())
    }

    /// Connects to a process on any node. `ConnectionRefused` means that the process does not
    /// listen.
    pub(crate) async fn connect(
        &self,
        relay: SocketAddr,
        task_id: &str,
        port: u16,
    ) -> io::Result<TaskStream> {
        if self.processes.load().contains_key(task_id) {
            self.connect_local(task_id, port).await
        } else {
            connect_remote(relay, task_id, port).await
        }
    }

    /// Connects to a process of this node, unless it is being drained.
    async fn connect_local(&self, task_id: &str, port: u16) -> io::Result<TaskStream> {
        // The connection counts before the check for a drain, so a drain misses no connection.
        let counted = self.processes.load().get(task_id).ok_or_else(not_serving)?.connections.add();
        let addresses = self.serving_addresses(task_id, port).ok_or_else(not_serving)?;

        let socket =
            TcpStream::connect(&addresses[..]).await.or(Err(ErrorKind::ConnectionRefused))?;
        Ok(TaskStream { socket, drain_hold: Some(counted) })
    }

    /// Returns where a process may listen for a port, or `None` if it takes no connections there.
    fn serving_addresses(&self, task_id: &str, port: u16) -> Option<Vec<SocketAddr>> {
        let processes = self.processes.load();
        let task = &processes.get(task_id)?.task;
        if task.is_draining {
            return None;
        }

        let addresses = task.addresses.get(&port.into())?;
        Some(addresses.split(' ').filter_map(|address| address.parse().ok()).collect())
    }

    /// Serves a connection from another node: answers its handshake, then copies bytes both ways.
    pub(crate) async fn serve(&self, mut caller: TcpStream, limit: usize) -> io::Result<()> {
        let admission = self.connect_requested_task(&mut caller, limit);
        let mut task = match timeout(ADMISSION_TIMEOUT, admission).await? {
            Ok(task) => task,
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
                return caller.write_u8(NOT_LISTENING).await;
            }
            Err(_) => return caller.write_u8(NOT_SERVING).await,
        };
        task.socket.set_nodelay(true)?;
        caller.write_u8(CONNECTED).await?;

        if tunnel(&mut caller, &mut task.socket).await.is_err() {
            // After an orderly close, the caller could take a broken response for a complete one.
            reset_on_close(&caller)?;
        }
        Ok(())
    }

    /// Reads which task a caller wants, and connects to that task unless the task already has its
    /// share of `limit`.
    async fn connect_requested_task(
        &self,
        caller: &mut TcpStream,
        limit: usize,
    ) -> io::Result<TaskStream> {
        let request = PROTOCOL.read_request(caller).await.ok_or_else(not_serving)?;
        if !self.has_room_for(&request.task_id, limit) {
            return Err(not_serving());
        }
        self.connect_local(&request.task_id, request.port).await
    }

    /// Returns whether a task may get another connection. The task's relayed connections count
    /// twice, alone and within the relay's total, so the task gets at most half of what the other
    /// tasks leave of `limit`.
    fn has_room_for(&self, task_id: &str, limit: usize) -> bool {
        let processes = self.processes.load();
        let Some(process) = processes.get(task_id) else { return false };
        process.connections.get() + self.connections.get() <= limit
    }
}

/// Connects to a process through the relay of its node.
async fn connect_remote(relay: SocketAddr, task_id: &str, port: u16) -> io::Result<TaskStream> {
    let request = PROTOCOL.encode_request(task_id, port).ok_or_else(not_serving)?;
    // The kind of this error is hidden, because callers read `ConnectionRefused` as "the process
    // does not listen", while here the relay itself is unreachable.
    let mut socket = TcpStream::connect(relay).await.map_err(io::Error::other)?;
    socket.write_all(&request).await?;

    match socket.read_u8().await? {
        CONNECTED => Ok(TaskStream { socket, drain_hold: None }),
        NOT_LISTENING => Err(ErrorKind::ConnectionRefused.into()),
        _ => Err(not_serving()),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const CONNECTIONS_MAX: usize = 10;

    /// Sends `call` to the relay on a new connection, and returns the byte that it answers.
    async fn answer_to(relay: &TaskRelay, call: &[u8]) -> u8 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut caller = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        caller.write_all(call).await.unwrap();
        caller.shutdown().await.unwrap();

        let (accepted, _) = listener.accept().await.unwrap();
        relay.serve(accepted, CONNECTIONS_MAX).await.unwrap();
        caller.read_u8().await.unwrap()
    }

    /// The task has no usable address, so a call that gets to it is answered with `NOT_LISTENING`.
    #[tokio::test]
    async fn only_a_call_for_a_known_port_gets_to_a_task() {
        let relay = TaskRelay::default();
        let task =
            RelayedTask { addresses: [(0x50, "no address".into())].into(), ..Default::default() };
        relay.update_tasks([("t".into(), task)].into(), |_| true);

        // A call is `SWH1`, the port in two bytes, the length of the task's ID in one byte, and the
        // ID.
        for (case, call, expected) in [
            ("known port", &b"SWH1\0\x50\x01t"[..], NOT_LISTENING),
            ("other port", b"SWH1\0\x51\x01t", NOT_SERVING),
            ("other protocol", b"SWH2\0\x50\x01t", NOT_SERVING),
            ("ID is no text", b"SWH1\0\x50\x01\xff", NOT_SERVING),
            ("ID is incomplete", b"SWH1\0\x50\xfft", NOT_SERVING),
            ("no request", b"", NOT_SERVING),
        ] {
            assert_eq!(answer_to(&relay, call).await, expected, "{case}");
        }
    }
}
