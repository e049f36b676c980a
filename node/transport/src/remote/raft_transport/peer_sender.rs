//! Sends raft messages to one member: connects, sends one message after the other, and reports their delivery
//! to raft.

use std::{pin::pin, time::Duration};

use actors_runtime::supervision::{ExponentialBackoff, Recipient};
use actors_state::raft::{DeliveryReport, DeliveryStatus, MemberRemoved};
use futures_util::future::{BoxFuture, OptionFuture};
use protocol::random::os_random;
use protocol::{
    error_code::ErrorCode,
    raftpb::{self, MessageType},
    wire::{ResolveAddressRequest, raft_client::RaftClient},
};
use rand::RngExt;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};
use tonic::{Code, Status, metadata::AsciiMetadataValue};

use super::{
    TransportConfig,
    calls::{CHUNK_TIMEOUT, SendResult},
    coalesce::merge_waiting,
    member_channel::MemberChannel,
};
use crate::remote::{DialError, ExpectedPeer, ManagerConnection, dial, error_chain};

/// The delay before connecting to an unreachable member again.
const RECONNECT_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(100), max: Duration::from_secs(1) };

/// Consecutive failures after which a member counts as unreachable.
const UNREACHABLE_FAILURES_MIN: u32 = 3;

/// How often to connect to the leader again after its machine has refused a connection, in milliseconds. A
/// machine refuses connections at once.
const REFUSED_REPORT_INTERVAL_MS: std::ops::Range<u64> = 60..90;

/// How often, and with which delay, to connect again to a leader whose machine accepts connections and drops
/// them. A process that exits may close its connections before its port.
const DROPPED_MAX: u32 = 5;
const DROPPED_RETRY_DELAY: Duration = Duration::from_millis(5);

/// How long a connection may be idle before it is closed.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Sends messages to one member.
pub(super) struct PeerSender {
    to: u64,
    config: TransportConfig,
    /// The advertised address of this manager; `None` if it is not valid as metadata.
    address: Option<AsciiMetadataValue>,
    raft: Recipient<DeliveryReport>,
    waiting: mpsc::Receiver<raftpb::Message>,
    /// Consecutive failures to connect to the member.
    failures: u32,
    /// Whether the log says that the member is unreachable.
    is_reported_unreachable: bool,
}

/// Why a connection is no longer used.
enum DisconnectReason {
    /// The other end closed the connection, or it failed. The current message is lost.
    Closed,
    /// The member has a new address, or this node a new certificate: connect again.
    Again,
    /// No messages arrive.
    Idle,
}

/// A message that is being sent.
type SendFuture = BoxFuture<'static, SendResult>;

impl PeerSender {
    pub(super) fn new(
        to: u64,
        config: TransportConfig,
        raft: Recipient<DeliveryReport>,
        waiting: mpsc::Receiver<raftpb::Message>,
    ) -> Self {
        let address = AsciiMetadataValue::try_from(&config.address).ok();
        Self { to, config, address, raft, waiting, failures: 0, is_reported_unreachable: false }
    }

    /// Sends messages until none arrive for [`IDLE_MAX`]. Returns the raft ID of the member.
    pub(super) async fn run(mut self) -> u64 {
        while let Ok(Some(first)) = timeout(IDLE_MAX, self.waiting.recv()).await {
            let tried = self.config.directory.address(self.to);

            match self.connect().await {
                Ok((address, connection)) => {
                    self.on_reachable();
                    match self.send_until_disconnect(&address, connection, Some(first)).await {
                        DisconnectReason::Closed => self.report_refused_leader().await,
                        DisconnectReason::Again => {}
                        DisconnectReason::Idle => break,
                    }
                }
                Err(error) => {
                    self.on_unreachable(&error);
                    self.report_lost(&first).await;
                    if self.is_reported_unreachable {
                        let search = Box::pin(self.resolve());
                        self.config.directory.replace_wrong_address(self.to, tried, search).await;
                    }
                    self.back_off().await;
                }
            }
        }
        self.close().await;
        self.to
    }

    /// Closes the queue and reports the messages that are still in it as lost.
    async fn close(&mut self) {
        self.waiting.close();
        while let Some(message) = self.waiting.recv().await {
            self.report_lost(&message).await;
        }
    }

    /// Sends `first` and the queued messages until the connection ends, and then reports what was lost.
    /// Without that report, raft would wait for a lost snapshot and send the member nothing else.
    async fn send_until_disconnect(
        &mut self,
        address: &str,
        connection: ManagerConnection,
        mut first: Option<raftpb::Message>,
    ) -> DisconnectReason {
        let mut snapshot = None;
        let end = self.send_messages(address, connection, &mut first, &mut snapshot).await;
        if snapshot.is_some() {
            self.report(DeliveryStatus::SnapshotFailed).await;
        }
        if let Some(unsent) = first {
            self.report_lost(&unsent).await;
        }
        end
    }

    /// Sends one message after the other, merged where possible. A snapshot is sent in parallel. When the
    /// connection ends, `snapshot` contains the snapshot that was not delivered, and `first` the next
    /// message.
    async fn send_messages(
        &mut self,
        address: &str,
        connection: ManagerConnection,
        first: &mut Option<raftpb::Message>,
        snapshot: &mut Option<SendFuture>,
    ) -> DisconnectReason {
        let ManagerConnection { channel, mut ended, shown, .. } = connection;
        let mut channel = MemberChannel::new(channel, self.address.clone());
        loop {
            let arrived: OptionFuture<_> = snapshot.as_mut().into();
            let waiting = async {
                match first.take() {
                    Some(first) => Some(first),
                    None => timeout(IDLE_MAX, self.waiting.recv()).await.unwrap_or_default(),
                }
            };
            let message = tokio::select! {
                biased;
                status = channel.stream_failure() => {
                    self.report_result(MessageType::MsgApp, Err(status)).await;
                    return DisconnectReason::Closed;
                }
                _ = &mut ended => return DisconnectReason::Closed,
                Some(outcome) = arrived => {
                    *snapshot = None;
                    if !self.report_result(MessageType::MsgSnap, outcome).await {
                        return DisconnectReason::Closed;
                    }
                    continue;
                }
                message = waiting => message,
            };
            let Some(message) = message else { return DisconnectReason::Idle };
            let has_moved =
                self.config.directory.address(self.to).is_some_and(|now| now != address);
            // The member uses the certificate with which the connection was made.
            if has_moved || snapshot.is_none() && shown.is_outdated() {
                self.report_lost(&message).await;
                return DisconnectReason::Again;
            }
            if message.r#type() == MessageType::MsgSnap {
                if snapshot.is_some() {
                    self.report(DeliveryStatus::SnapshotFailed).await;
                } else {
                    *snapshot = Some(Box::pin(channel.call(message)));
                }
                continue;
            }
            let (message, next) = merge_waiting(message, &mut self.waiting).await;
            *first = next;
            if !self.report_result(message.r#type(), channel.send(message).await).await {
                return DisconnectReason::Closed;
            }
        }
    }

    /// Reports the delivery of a message to raft. Returns whether the connection is still usable.
    async fn report_result(&mut self, kind: MessageType, outcome: SendResult) -> bool {
        match outcome {
            Ok(()) => {
                if kind == MessageType::MsgSnap {
                    self.report(DeliveryStatus::SnapshotDelivered).await;
                }
                true
            }
            Err(status) if is_removal(&status) => {
                self.report(DeliveryStatus::MemberRemoved).await;
                true
            }
            Err(status) => {
                tracing::debug!(
                    raft_id = self.to,
                    error = status.message(),
                    "raft message not delivered"
                );
                report_lost(&self.raft, self.to, kind).await;
                false
            }
        }
    }

    async fn report_lost(&self, message: &raftpb::Message) {
        report_lost(&self.raft, self.to, message.r#type()).await;
    }

    async fn report(&self, delivery: DeliveryStatus) {
        self.raft.send(DeliveryReport { to: self.to, delivery }).await.ok();
    }

    /// Logs that an unreachable member is reachable again.
    fn on_reachable(&mut self) {
        self.failures = 0;
        if std::mem::take(&mut self.is_reported_unreachable) {
            tracing::info!(raft_id = self.to, "raft peer reachable again");
        }
    }

    /// Logs that a member is unreachable. The first failures are no warning, because the member may be
    /// starting.
    fn on_unreachable(&mut self, error: &DialError) {
        self.failures = self.failures.saturating_add(1);
        let (raft_id, error) = (self.to, error_chain(error));
        if self.failures == UNREACHABLE_FAILURES_MIN {
            self.is_reported_unreachable = true;
            tracing::warn!(raft_id, error, "raft peer unreachable");
        } else {
            tracing::debug!(raft_id, error, "raft peer unreachable");
        }
    }

    /// Waits before the next connection attempt. Messages that arrive meanwhile would be outdated and are
    /// dropped.
    async fn back_off(&mut self) {
        let until = Instant::now() + RECONNECT_BACKOFF.delay(self.failures);
        let mut waited = pin!(tokio::time::sleep_until(until));
        loop {
            tokio::select! {
                biased;
                () = &mut waited => return,
                message = self.waiting.recv() => match message {
                    Some(message) => self.report_lost(&message).await,
                    None => return,
                },
            }
        }
    }

    /// Reports to raft that the machine of the leader refuses connections, until another member leads. Raft
    /// can then elect a new leader without waiting for the election timeout. The report is repeated, because
    /// a delayed message of the old leader can make raft follow it again.
    async fn report_refused_leader(&self) {
        let leads = |leader| leader == self.to;
        if !self.leader().is_some_and(leads) {
            return;
        }
        let mut dropped = 0;
        while self.leader().is_none_or(leads) {
            match self.connect().await {
                Err(DialError::Refused { .. }) => {
                    self.report(DeliveryStatus::ConnectionRefused).await;
                    sleep(Duration::from_millis(
                        os_random().random_range(REFUSED_REPORT_INTERVAL_MS),
                    ))
                    .await;
                }
                Err(DialError::Handshake { .. }) if dropped < DROPPED_MAX => {
                    dropped += 1;
                    sleep(DROPPED_RETRY_DELAY * dropped).await;
                }
                Ok(_) | Err(_) => return,
            }
        }
    }

    fn leader(&self) -> Option<u64> {
        self.config.directory.group().status().leader
    }

    async fn connect(&self) -> Result<(String, ManagerConnection), DialError> {
        let address = match self.config.directory.address(self.to) {
            Some(address) => address,
            None => self.resolve().await.unwrap_or_default(),
        };
        let connection = dial(&address, ExpectedPeer::Manager, self.config.tls.clone()).await?;
        let expected = self.config.directory.node_id(self.to);
        if connection.node_id.is_none() || connection.node_id != expected {
            return Err(DialError::WrongNode { address });
        }
        Ok((address, connection))
    }

    /// Asks other managers for the address of the member. One of the known managers may be the member itself.
    async fn resolve(&self) -> Option<String> {
        let wanted = self.config.directory.node_id(self.to);
        let known = self.config.directory.other_addresses();
        let remembered = self.config.remotes.addresses().into_iter();
        let remembered: Vec<_> = remembered.filter(|other| !known.contains(other)).collect();
        for other in known.into_iter().chain(remembered) {
            let Ok(connection) = dial(&other, ExpectedPeer::Manager, self.config.tls.clone()).await
            else {
                continue;
            };
            // The member itself may only know its former address.
            if connection.node_id.is_some() && connection.node_id == wanted {
                return Some(other);
            }
            let asked = ResolveAddressRequest { raft_id: self.to };
            let mut other = RaftClient::new(connection.channel);
            if let Ok(Ok(found)) = timeout(CHUNK_TIMEOUT, other.resolve_address(asked)).await {
                return Some(found.into_inner().addr);
            }
        }
        None
    }
}

/// Reports to raft that a message was not delivered.
pub(super) async fn report_lost(raft: &Recipient<DeliveryReport>, to: u64, kind: MessageType) {
    if kind == MessageType::MsgSnap {
        raft.send(DeliveryReport { to, delivery: DeliveryStatus::SnapshotFailed }).await.ok();
    }
    raft.send(DeliveryReport { to, delivery: DeliveryStatus::Unreachable }).await.ok();
}

fn is_removal(status: &Status) -> bool {
    let is_text = |text: &str| status.code() == Code::NotFound && text == MemberRemoved.to_string();
    ErrorCode::MemberRemoved.matches(status, is_text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_of_an_error_decides_before_its_text() {
        let removed = MemberRemoved.to_string();
        for (status, expected) in [
            (Status::not_found(&removed), true),
            (ErrorCode::MemberRemoved.add_to(Status::not_found("another text")), true),
            (ErrorCode::NotLeader.add_to(Status::not_found(&removed)), false),
            (Status::not_found("another text"), false),
        ] {
            assert_eq!(is_removal(&status), expected, "{status:?}");
        }
    }
}
