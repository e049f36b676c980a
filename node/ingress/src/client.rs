//! Finds a task for a client of a published port.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use protocol::id::TaskId;
use tokio::{
    io::Interest,
    net::TcpStream,
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep, timeout},
};

use super::{
    copy::reset_on_close,
    relay::{TaskConnection, connect_local, connect_remote},
    state::IngressState,
};

/// How long a client waits for a task. A new task is RUNNING before it listens.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(15);

/// How long one task may take to admit the client.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// The delay after all tasks have refused.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// How long a relay that did not answer is only tried after all others.
const UNREACHABLE_DELAY: Duration = Duration::from_secs(10);

/// The limit of a port's clients is divided by this number for those that have no task yet.
const SEARCHES_SHARE: usize = 8;

/// How long a client waits for its turn to search before that is logged. Any burst reaches the limit.
const SEARCHES_REPORT_DELAY: Duration = Duration::from_secs(1);

/// Admits the clients of one published port.
pub(super) struct PortClients {
    state: Arc<IngressState>,
    port: u16,
    turn: usize,
    searches: Arc<Semaphore>,
}

impl PortClients {
    pub(super) fn new(state: Arc<IngressState>, port: u16) -> Self {
        let searches = Arc::new(Semaphore::new(state.sockets_max.div_ceil(SEARCHES_SHARE)));
        Self { state, port, turn: 0, searches }
    }

    /// Waits until the port has room for a client. Returns the future that serves it.
    pub(super) async fn admit(&mut self, client: TcpStream) -> impl Future<Output = ()> + use<> {
        reset_on_close(&client);
        let (state, port) = (self.state.clone(), self.port);
        let searching = loop {
            match timeout(SEARCHES_REPORT_DELAY, self.searches.clone().acquire_owned()).await {
                Ok(searching) => break searching.expect("the semaphore is never closed"),
                Err(_) => state.clients.report_limit(port),
            }
        };
        let permit = state.clients.acquire(port).await;
        self.turn = self.turn.wrapping_add(1);
        let turn = self.turn;
        async move {
            serve(state, port, turn, client, searching).await;
            drop(permit);
        }
    }
}

/// Serves connection number `turn` of a published port. It holds `searching` until it has a task.
async fn serve(
    state: Arc<IngressState>,
    port: u16,
    turn: usize,
    client: TcpStream,
    searching: OwnedSemaphorePermit,
) {
    let found = tokio::select! {
        biased;
        found = timeout(SEARCH_TIMEOUT, find_task(&state, port, turn)) => found,
        _ = client.ready(Interest::ERROR) => return,
    };
    drop(searching);
    match found {
        Ok(Some(connection)) => {
            state.usage.send_modify(|usage| usage.record_connection(port, connection.is_own_port));
            connection.serve(client).await;
        }
        Ok(None) | Err(_) => tracing::debug!(port, "no task for a connection, reset"),
    }
}

/// Tries the tasks of the current route until one admits the client. `None` if the port is no
/// longer published.
async fn find_task(state: &IngressState, port: u16, turn: usize) -> Option<TaskConnection> {
    let mut tried = BTreeSet::new();
    loop {
        let selected = {
            let (unreachable, now) = (state.unreachable.borrow(), Instant::now());
            let is_avoided =
                |relay: &SocketAddr| unreachable.get(relay).is_some_and(|end| *end > now);
            state.routes.borrow().get(&port)?.select(turn, &tried, is_avoided)
        };
        let Some((task, relay)) = selected else {
            tried.clear();
            sleep(RETRY_DELAY).await;
            continue;
        };
        if let Some(connection) = connect(state, &task, relay, port).await {
            return Some(connection);
        }
        tried.insert(task);
    }
}

async fn connect(
    state: &IngressState,
    task: &TaskId,
    relay: SocketAddr,
    port: u16,
) -> Option<TaskConnection> {
    let is_local = state.tasks.borrow().contains_key(task);
    if is_local {
        return timeout(ATTEMPT_TIMEOUT, connect_local(state, task, port)).await.ok()?;
    }
    // A node that names a published port as its relay would make proxies call each other without end.
    if relay.port() != state.config.relay_port && state.routes.borrow().contains_key(&relay.port())
    {
        return None;
    }
    let error = match timeout(ATTEMPT_TIMEOUT, connect_remote(relay, task, port)).await {
        Ok(Ok(connection)) => return connection,
        Ok(Err(error)) => error,
        Err(elapsed) => elapsed.into(),
    };
    let (now, mut is_new) = (Instant::now(), false);
    state.unreachable.send_modify(|unreachable| {
        unreachable.retain(|_, end| *end > now);
        is_new = unreachable.insert(relay, now + UNREACHABLE_DELAY).is_none();
    });
    if is_new {
        tracing::warn!(addr = %relay, %error, "relay of another node unreachable");
    }
    None
}
