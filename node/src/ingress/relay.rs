//! The relay: connects other nodes to the tasks of this one, and counts the connections of each task.
//!
//! A caller sends `MAGIC`, the published port as two bytes, the length of a task's ID as one byte,
//! and the ID. The relay answers `OWN_PORT` or `FIXED_PORT` when it is connected to the task, or closes
//! the connection. Until then no byte of the client is passed on, so the caller can try another task.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use actors::ingress::logic::task_ports::TaskListener;
use protocol::id::TaskId;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::watch,
    time::timeout,
};

use super::{sockets::copy_both_ways, state::IngressState};

const MAGIC: [u8; 4] = *b"SWI1";
const OWN_PORT: u8 = 1;
const FIXED_PORT: u8 = 2;

/// How long a caller may take to name a task, and the task to accept.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection that leads to a task.
pub(super) struct TaskConnection {
    stream: TcpStream,
    /// Whether the task uses the port in its variable.
    pub(super) is_own_port: bool,
    /// For a task of this node: its drain waits until this is dropped.
    open: Option<watch::Receiver<()>>,
}

impl TaskConnection {
    /// Serves a client to the end of its connection.
    pub(super) async fn serve(self, client: TcpStream) {
        let Self { stream, open, .. } = self;
        copy_both_ways(client, stream).await;
        drop(open);
    }
}

/// Connects to a task of this node. `None` if it is unknown, is being drained, or does not listen.
pub(super) async fn connect_local(
    state: &IngressState,
    task: &TaskId,
    published: u16,
) -> Option<TaskConnection> {
    let (addresses, is_own_port, open) = {
        // A drain begins under the same lock, so it misses no connection.
        let tasks = state.tasks.borrow();
        let task = tasks.get(task).filter(|task| task.drain_end.is_none())?;
        let port = task.ports.iter().find(|port| port.published == published)?;
        let addresses: Vec<SocketAddr> = match port.listener {
            TaskListener::Fixed(address) => vec![address],
            TaskListener::Unknown | TaskListener::OwnPort => {
                vec![
                    (Ipv4Addr::LOCALHOST, port.own?).into(),
                    (Ipv6Addr::LOCALHOST, port.own?).into(),
                ]
            }
        };
        (addresses, !matches!(port.listener, TaskListener::Fixed(_)), task.connections.subscribe())
    };
    let stream = TcpStream::connect(&addresses[..]).await.ok()?;
    Some(TaskConnection { stream, is_own_port, open: Some(open) })
}

/// Connects to a task through the relay of its node. `None` if the relay refuses.
pub(super) async fn connect_remote(
    relay: SocketAddr,
    task: &TaskId,
    published: u16,
) -> io::Result<Option<TaskConnection>> {
    let id = task.as_str().as_bytes();
    let Ok(length) = u8::try_from(id.len()) else { return Ok(None) };
    let request = [&MAGIC[..], &published.to_be_bytes(), &[length], id].concat();
    let mut stream = TcpStream::connect(relay).await?;
    stream.write_all(&request).await?;
    let Ok(answer @ (OWN_PORT | FIXED_PORT)) = stream.read_u8().await else { return Ok(None) };
    Ok(Some(TaskConnection { stream, is_own_port: answer == OWN_PORT, open: None }))
}

/// Serves a connection from another node.
pub(super) async fn serve(state: Arc<IngressState>, mut caller: TcpStream) {
    if let Ok(Some(connection)) = timeout(ADMISSION_TIMEOUT, admit(&state, &mut caller)).await {
        connection.serve(caller).await;
    }
}

async fn admit(state: &IngressState, caller: &mut TcpStream) -> Option<TaskConnection> {
    let mut head = [0; 7];
    caller.read_exact(&mut head).await.ok()?;
    let [magic @ .., high, low, length] = head;
    if magic != MAGIC {
        return None;
    }
    let mut id = vec![0; length.into()];
    caller.read_exact(&mut id).await.ok()?;
    let task = TaskId::from(String::from_utf8(id).ok()?);
    let connection = connect_local(state, &task, u16::from_be_bytes([high, low])).await?;
    caller.write_u8(if connection.is_own_port { OWN_PORT } else { FIXED_PORT }).await.ok()?;
    Some(connection)
}
