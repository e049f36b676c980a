//! The clients of the control socket, and which of them is closed for the next one.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

use node_os::audit::LocalProcess;
use tokio::time::{Duration, Instant};

use crate::incoming::{AbortableStream, ConnectionRegistry};

/// How long a client that has connected may take until its first call. It is not closed before.
const FIRST_CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// The open connections of the control socket. Clones share the same ones.
#[derive(Clone, Default)]
pub struct ControlClients(Arc<ControlClientsState>);

#[derive(Default)]
struct ControlClientsState {
    connections: ConnectionRegistry<ControlClient>,
    /// Connections that were closed for others.
    evicted: AtomicU64,
    /// Counts connections and the ends of calls, which orders clients by their last activity.
    activity: Arc<AtomicU64>,
}

/// One client, in every request of its connection.
#[derive(Clone)]
pub struct ControlClient(Arc<ClientState>);

struct ClientState {
    process: Option<LocalProcess>,
    connected: Instant,
    unary_calls: AtomicUsize,
    streams: AtomicUsize,
    last_activity: AtomicU64,
    activity: Arc<AtomicU64>,
}

/// A call in progress.
pub struct OpenCall {
    client: ControlClient,
    is_stream: bool,
}

impl ControlClients {
    /// How many connections are open.
    pub fn count(&self) -> u64 {
        self.0.connections.open().len() as u64
    }

    /// How many connections were closed for others.
    pub fn evicted(&self) -> u64 {
        self.0.evicted.load(Ordering::Relaxed)
    }

    /// Adds a client, which stays until its connection ends.
    pub(super) fn add<S>(
        &self,
        stream: S,
        process: Option<LocalProcess>,
    ) -> (ControlClient, AbortableStream<S, ControlClient>) {
        let client = ControlClient(Arc::new(ClientState {
            process,
            connected: Instant::now(),
            unary_calls: AtomicUsize::default(),
            streams: AtomicUsize::default(),
            last_activity: AtomicU64::default(),
            activity: self.0.activity.clone(),
        }));
        client.record_activity();
        (client.clone(), self.0.connections.track(client, stream))
    }

    /// Closes one connection if more than `connections_max` are open: the one that has been idle for the
    /// longest time, or else the one whose streams are the oldest, which clients begin again.
    ///
    /// Never one with a unary call: its client would not know whether anything was written.
    pub(super) fn evict(&self, connections_max: usize) {
        let open = self.0.connections.open();
        if open.len() <= connections_max {
            return;
        }
        let candidates =
            open.iter().filter_map(|(id, one)| Some((one.client.eviction_rank()?, *id)));
        if let Some((_, id)) = candidates.min() {
            self.0.connections.close(id);
            self.0.evicted.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl ControlClient {
    /// The process that has connected.
    pub fn process(&self) -> Option<LocalProcess> {
        self.0.process
    }

    /// Marks a call as in progress until the returned value is dropped.
    pub fn begin_call(&self, is_stream: bool) -> OpenCall {
        let call = OpenCall { client: self.clone(), is_stream };
        call.counter().fetch_add(1, Ordering::Relaxed);
        call
    }

    /// The lowest rank is closed first; a client without a rank is kept.
    fn eviction_rank(&self) -> Option<(bool, u64)> {
        let has_streams = self.0.streams.load(Ordering::Relaxed) > 0;
        let is_new = self.0.connected.elapsed() < FIRST_CALL_TIMEOUT;
        let is_evictable = !is_new && self.0.unary_calls.load(Ordering::Relaxed) == 0;
        is_evictable.then(|| (has_streams, self.0.last_activity.load(Ordering::Relaxed)))
    }

    fn record_activity(&self) {
        let now = self.0.activity.fetch_add(1, Ordering::Relaxed);
        self.0.last_activity.store(now, Ordering::Relaxed);
    }
}

impl OpenCall {
    fn counter(&self) -> &AtomicUsize {
        if self.is_stream { &self.client.0.streams } else { &self.client.0.unary_calls }
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.client.record_activity();
        self.counter().fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    /// Which of these clients are left after an eviction.
    fn left(clients: &ControlClients, all: &[&ControlClient]) -> Vec<usize> {
        clients.evict(clients.count() as usize - 1);
        let open = clients.0.connections.open();
        let is_open =
            |client: &ControlClient| open.values().any(|one| Arc::ptr_eq(&one.client.0, &client.0));
        (0..all.len()).filter(|position| is_open(all[*position])).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn new_client_is_kept_although_all_others_have_streams() {
        let clients = ControlClients::default();
        let (one, _a) = clients.add((), None);
        let _watch = one.begin_call(true);
        advance(FIRST_CALL_TIMEOUT).await;
        let (two, _b) = clients.add((), None);
        assert_eq!(left(&clients, &[&one, &two]), [1]);
        assert_eq!(left(&clients, &[&one, &two]), [1], "its first call is on its way");
        advance(FIRST_CALL_TIMEOUT).await;
        assert!(left(&clients, &[&one, &two]).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn longest_idle_client_is_closed_first_and_a_unary_call_is_never_cut() {
        let clients = ControlClients::default();
        let [(one, _a), (two, _b), (three, _c), (four, _d)] =
            [(); 4].map(|()| clients.add((), None));
        advance(FIRST_CALL_TIMEOUT).await;
        let all = [&one, &two, &three, &four];
        clients.evict(4);
        assert_eq!(clients.count(), 4, "the limit is not exceeded");
        let watch = one.begin_call(true);
        let write = two.begin_call(false);
        drop(three.begin_call(false));
        assert_eq!(
            left(&clients, &all),
            [0, 1, 2],
            "the fourth was idle for longer than the third"
        );
        assert_eq!(left(&clients, &all), [0, 1]);
        assert_eq!(left(&clients, &all), [1], "a stream begins again");
        assert_eq!(left(&clients, &all), [1], "its outcome would be unknown");
        drop(write);
        assert!(left(&clients, &all).is_empty());
        drop(watch);
        assert_eq!(clients.evicted(), 4);
    }
}
