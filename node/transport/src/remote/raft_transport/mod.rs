//! Sends raft messages to other managers, with one queue and connection for each.

mod calls;
mod chunks;
mod coalesce;
mod member_channel;
mod peer_sender;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, mem, sync::Arc};

use actors_runtime::supervision::Recipient;
use actors_state::raft::{DeliveryReport, DeliveryStatus, Transport};
use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use protocol::raftpb::{self, MessageType};
use rustls::ClientConfig;
use tokio::sync::mpsc::{self, error::TrySendError};

pub use self::chunks::{ChunkAssembler, ChunkError};
use self::peer_sender::{PeerSender, report_lost};
use super::{MemberAddresses, PersistentRemotes};

/// Messages for all members that are not in the queue of a member yet.
const ON_THE_WAY_MAX: usize = 4096;

/// Snapshots that are not in the queue of a member yet. Raft sends a member only one at a time, so there are
/// never more than members.
const SNAPSHOTS_ON_THE_WAY_MAX: usize = 256;

/// Messages in the queue of one member. Further ones are dropped and reported to raft.
const WAITING_MAX: usize = 4096;

/// The metadata key for the advertised address of the caller. SwarmKit does not know it.
pub const ADDRESS: &str = "raft-address";

/// Queues messages from raft. A [`TransportWorker`] sends them.
pub struct RaftTransport {
    messages: mpsc::Sender<raftpb::Message>,
    /// A separate queue that always has space, because raft waits for the result of each snapshot.
    snapshots: mpsc::Sender<raftpb::Message>,
}

/// Sends the messages that its [`RaftTransport`] has queued.
pub struct TransportWorker {
    messages: mpsc::Receiver<raftpb::Message>,
    snapshots: mpsc::Receiver<raftpb::Message>,
    senders: BTreeMap<u64, mpsc::Sender<raftpb::Message>>,
    running: FuturesUnordered<BoxFuture<'static, u64>>,
    config: TransportConfig,
}

/// How the transport connects to members.
#[derive(Clone)]
pub struct TransportConfig {
    /// The addresses of the members.
    pub directory: MemberAddresses,
    /// Managers that the log may not contain. They may know the address of a member.
    pub remotes: PersistentRemotes,
    /// The TLS configuration with this node's certificate.
    pub tls: Arc<ClientConfig>,
    /// The advertised address of this manager.
    pub address: String,
}

impl RaftTransport {
    /// Returns the transport and the worker that sends its messages.
    pub fn new(config: TransportConfig) -> (Arc<Self>, TransportWorker) {
        let (give, messages) = mpsc::channel(ON_THE_WAY_MAX);
        let (give_snapshot, snapshots) = mpsc::channel(SNAPSHOTS_ON_THE_WAY_MAX);
        let (senders, running) = (BTreeMap::new(), FuturesUnordered::new());
        let transport = Self { messages: give, snapshots: give_snapshot };
        (Arc::new(transport), TransportWorker { messages, snapshots, senders, running, config })
    }
}

impl Transport for RaftTransport {
    fn send(&self, message: raftpb::Message) {
        let queue =
            if message.r#type() == MessageType::MsgSnap { &self.snapshots } else { &self.messages };
        // A message that does not fit is lost, as on any network. Raft sends it again.
        queue.try_send(message).ok();
    }
}

impl TransportWorker {
    /// Sends messages until the transport is dropped, and reports their delivery to `raft`. A call
    /// after a panic continues with new connections.
    pub async fn run(&mut self, raft: Recipient<DeliveryReport>) {
        self.running.clear();
        // Raft would wait for ever for the result of a snapshot that the previous call has lost.
        for to in mem::take(&mut self.senders).into_keys() {
            raft.send(DeliveryReport { to, delivery: DeliveryStatus::SnapshotFailed }).await.ok();
        }
        loop {
            tokio::select! {
                biased;
                Some(ended) = self.running.next() => drop(self.senders.remove(&ended)),
                Some(snapshot) = self.snapshots.recv() => self.queue(snapshot, &raft).await,
                message = self.messages.recv() => match message {
                    Some(message) => self.queue(message, &raft).await,
                    None => return,
                },
            }
        }
    }

    async fn queue(&mut self, message: raftpb::Message, raft: &Recipient<DeliveryReport>) {
        let to = message.to.unwrap_or_default();
        let sender = self.senders.entry(to).or_insert_with(|| {
            let (sender, waiting) = mpsc::channel(WAITING_MAX);
            let reports = raft.clone();
            self.running
                .push(Box::pin(PeerSender::new(to, self.config.clone(), reports, waiting).run()));
            sender
        });
        if let Err(TrySendError::Full(message) | TrySendError::Closed(message)) =
            sender.try_send(message)
        {
            report_lost(raft, to, message.r#type()).await;
        }
    }
}
