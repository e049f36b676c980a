//! The relay: connects other nodes to the tasks of this one, and counts the connections of each task.
//!
//! A caller names a task and a published port, as [`node_proxy::handshake`] describes.
//! The relay answers `OWN_PORT` or `FIXED_PORT` when it is connected to the task, or closes
//! the connection. Until then no byte of the client is passed on, so the caller can try another task.
//! Connections from addresses of no node are closed unread.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use actors_agent::published_ports::task_ports::TaskListener;
use futures_util::{FutureExt, future::OptionFuture};
use node_proxy::handshake::{ADMISSION_TIMEOUT, RelayProtocol, RelayRequest};
use protocol::id::TaskId;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, Interest},
    net::TcpStream,
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::{Instant, timeout},
};

use super::{
    copy::{copy_both_ways, reset_on_close},
    state::IngressState,
};

const PROTOCOL: RelayProtocol = RelayProtocol::PublishedPorts;

const OWN_PORT: u8 = 1;
const FIXED_PORT: u8 = 2;

/// The least time between two log lines about refused addresses.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A connection that leads to a task.
pub(super) struct TaskConnection {
    stream: TcpStream,
    /// Whether the task uses the port in its variable.
    pub(super) is_own_port: bool,
    /// For a task of this node: its drain waits until this is dropped.
    open: Option<watch::Receiver<()>>,
}

impl TaskConnection {
    /// Serves a client, whose socket is reset on close, to the end of its connection.
    pub(super) async fn serve(self, client: TcpStream) {
        let Self { stream, open, .. } = self;
        copy_both_ways(client, stream).await;
        drop(open);
    }
}

/// The permission for one connection to a task of this node.
struct LocalAdmission {
    /// Where the task may listen.
    addresses: Vec<SocketAddr>,
    is_own_port: bool,
    open: watch::Receiver<()>,
}

/// Counts a new connection to a task, and returns where the task listens for a published port.
/// Returns `None` if the task is unknown, draining or without that port. A drain begins under the
/// lock of `state.tasks`, which is held here, so the drain misses no connection.
fn admit_to_task(state: &IngressState, task: &TaskId, published: u16) -> Option<LocalAdmission> {
    let tasks = state.tasks.borrow();
    let task = tasks.get(task)?;
    if task.drain_end.is_some() {
        return None;
    }

    let port = task.ports.iter().find(|port| port.key() == u32::from(published))?;
    Some(LocalAdmission {
        addresses: port.addresses(),
        is_own_port: !matches!(port.listener, TaskListener::Fixed(_)),
        open: task.connections.subscribe(),
    })
}

/// Connects to a task of this node. `None` if it is unknown, is being drained, or does not listen.
pub(super) async fn connect_local(
    state: &IngressState,
    task: &TaskId,
    published: u16,
) -> Option<TaskConnection> {
    let LocalAdmission { addresses, is_own_port, open } = admit_to_task(state, task, published)?;

    let stream = TcpStream::connect(&addresses[..]).await.ok()?;
    reset_on_close(&stream);
    Some(TaskConnection { stream, is_own_port, open: Some(open) })
}

/// Connects to a task through the relay of its node. `None` if the relay refuses.
pub(super) async fn connect_remote(
    relay: SocketAddr,
    task: &TaskId,
    published: u16,
) -> io::Result<Option<TaskConnection>> {
    let Some(request) = PROTOCOL.encode_request(task.as_str(), published) else { return Ok(None) };
    let mut stream = TcpStream::connect(relay).await?;
    reset_on_close(&stream);
    stream.write_all(&request).await?;

    let Ok(answer @ (OWN_PORT | FIXED_PORT)) = stream.read_u8().await else { return Ok(None) };
    Ok(Some(TaskConnection { stream, is_own_port: answer == OWN_PORT, open: None }))
}

/// Waits until there is room for another request. Returns the future that serves the caller.
pub(super) async fn admit(
    state: &Arc<IngressState>,
    requests: &Arc<Semaphore>,
    caller: TcpStream,
) -> impl Future<Output = ()> + use<> {
    // Other hosts take no place from the nodes.
    let mut served = None;
    if is_from_node(state, &caller) {
        let reading = requests.clone().acquire_owned().await;
        served =
            Some(serve(state.clone(), caller, reading.expect("the semaphore is never closed")));
    }
    OptionFuture::from(served).map(drop)
}

fn is_from_node(state: &IngressState, caller: &TcpStream) -> bool {
    let (Ok(peer), Ok(local)) = (caller.peer_addr(), caller.local_addr()) else { return false };
    let is_node = state.callers.borrow().is_allowed(peer.ip(), local.ip());
    let now = Instant::now();
    let is_due = |next: &mut Option<Instant>| {
        let is_due = next.is_none_or(|next| next <= now);
        if is_due {
            *next = Some(now + REFUSAL_LOG_INTERVAL);
        }
        is_due
    };
    if !is_node && state.next_refusal_log.send_if_modified(is_due) {
        tracing::warn!(addr = %peer, "relay connection refused, unknown source address");
    }
    is_node
}

/// Serves a connection from another node. It holds `reading` until it knows the port.
async fn serve(state: Arc<IngressState>, mut caller: TcpStream, reading: OwnedSemaphorePermit) {
    let request = timeout(ADMISSION_TIMEOUT, PROTOCOL.read_request(&mut caller)).await;
    drop(reading);
    let Ok(Some(RelayRequest { task_id, port })) = request else { return };
    let task = TaskId::from(task_id);

    // The caller of a port at its limit tries other tasks.
    let Some(_permit) = state.relayed.try_acquire(port) else { return };
    let connection = tokio::select! {
        biased;
        connection = timeout(ADMISSION_TIMEOUT, connect_local(&state, &task, port)) => connection,
        _ = caller.ready(Interest::ERROR) => return,
    };
    let Ok(Some(connection)) = connection else { return };

    reset_on_close(&caller);
    if caller.write_u8(if connection.is_own_port { OWN_PORT } else { FIXED_PORT }).await.is_ok() {
        connection.serve(caller).await;
    }
}
