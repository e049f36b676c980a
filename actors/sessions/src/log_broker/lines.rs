//! The way of log lines from the calls of agents to the call of a client. They do not pass the
//! broker's actor, so that no amount of lines delays the control loops on its thread.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use actors_runtime::environment::Clock;
use actors_state::store::Store;
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use prost::Message;
use protocol::{id::NodeId, wire};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::{
    Error,
    logic::{AgentWarnings, ReceivedLines, ResumeTime, node_warnings},
    viewer::ViewerFilter,
};

/// How many bytes of lines wait for one client. A larger message waits until there are no others.
const BUFFER_BYTES: u32 = 1 << 20;

/// The least that a message takes of the buffer, so that no more than 1024 messages wait.
const MESSAGE_BYTES_MIN: u32 = 1 << 10;

/// How many messages of agents wait for one client.
const MESSAGES_MAX: usize = (BUFFER_BYTES / MESSAGE_BYTES_MIN) as usize;

/// Log lines that wait for their client.
struct BufferedLines {
    /// The call of the agent that has sent them; 0 for the broker.
    call: u64,
    message: wire::SubscribeLogsMessage,
    /// Their share of the buffer, released when they are sent to the client.
    _held: OwnedSemaphorePermit,
}

/// Passes lines to one client. Clones share its buffer.
#[derive(Clone)]
pub(super) struct ClientBuffer {
    lines: mpsc::Sender<BufferedLines>,
    room: Arc<Semaphore>,
    /// How many messages the client has taken.
    taken: Arc<AtomicU64>,
}

impl ClientBuffer {
    /// Whether the client has left.
    pub(super) fn is_closed(&self) -> bool {
        self.lines.is_closed()
    }

    /// The number of the first message that waits for the client, if any does.
    pub(super) fn first_unread(&self) -> Option<u64> {
        (self.lines.capacity() < MESSAGES_MAX).then(|| self.taken.load(Ordering::Relaxed))
    }

    /// Refuses further lines, also those that wait for room.
    pub(super) fn close(&self) {
        self.room.close();
    }

    /// Adds a warning of the broker. Returns whether there was room for it.
    pub(super) fn warn(&self, warning: String) -> bool {
        let message = wire::SubscribeLogsMessage { messages: Vec::new(), warnings: vec![warning] };
        let held = self.room.clone().try_acquire_many_owned(MESSAGE_BYTES_MIN);
        held.is_ok_and(|held| {
            self.lines.try_send(BufferedLines { call: 0, message, _held: held }).is_ok()
        })
    }

    /// Waits for room.
    async fn add(&self, call: u64, message: wire::SubscribeLogsMessage) -> Result<(), Error> {
        let bytes = u32::try_from(message.encoded_len()).unwrap_or(BUFFER_BYTES);
        let bytes = bytes.clamp(MESSAGE_BYTES_MIN, BUFFER_BYTES);
        let held = self.room.clone().acquire_many_owned(bytes).await;
        let held = held.map_err(|_| Error::UnknownSubscription)?;
        let added = self.lines.send(BufferedLines { call, message, _held: held }).await;
        added.map_err(|_| Error::UnknownSubscription)
    }
}

/// The lines of a subscription, for its client.
pub(super) struct ClientLines {
    lines: mpsc::Receiver<BufferedLines>,
    taken: Arc<AtomicU64>,
    /// Resolves when the subscription ends.
    ending: oneshot::Receiver<Result<(), Error>>,
    outcome: Option<Result<(), Error>>,
    received: ReceivedLines,
    /// The warnings for the end. A client that follows has none, and gets each at once.
    warnings: Option<AgentWarnings>,
    /// Set if the client has the role viewer.
    filter: Option<ViewerFilter>,
    store: Store,
}

impl ClientLines {
    /// Opens the way to a client. The sender ends the subscription.
    pub(super) fn new(
        store: Store,
        follows: bool,
    ) -> (ClientBuffer, oneshot::Sender<Result<(), Error>>, Self) {
        let (sender, lines) = mpsc::channel(MESSAGES_MAX);
        let (end, ending) = oneshot::channel();
        let room = Arc::new(Semaphore::new(BUFFER_BYTES as usize));
        let buffer = ClientBuffer { lines: sender, room, taken: Arc::default() };
        let (taken, received) = (buffer.taken.clone(), ReceivedLines::default());
        let warnings = (!follows).then(AgentWarnings::default);
        (
            buffer,
            end,
            Self { lines, taken, ending, outcome: None, received, warnings, filter: None, store },
        )
    }

    /// Leaves out the lines that an operator with the role viewer may not read.
    pub(super) fn for_viewer(self) -> Self {
        Self { filter: Some(ViewerFilter::default()), ..self }
    }

    /// Returns the messages for the client, and the error if lines are missing.
    pub(super) fn into_stream(
        self,
    ) -> BoxStream<'static, Result<wire::SubscribeLogsMessage, Error>> {
        let next = |client: Option<Self>| async move {
            let mut client = client?;
            match client.next().await {
                Ok(Some(message)) => Some((Ok(message), Some(client))),
                Ok(None) => None,
                Err(error) => Some((Err(error), None)),
            }
        };
        stream::unfold(Some(self), next).boxed()
    }

    async fn next(&mut self) -> Result<Option<wire::SubscribeLogsMessage>, Error> {
        while let Some(BufferedLines { call, mut message, .. }) = self.receive().await {
            self.taken.fetch_add(1, Ordering::Relaxed);
            message.messages.retain(|line| self.received.add(call, line));
            let view = self.store.view();
            self.received.prune(|task| view.task(task).is_some());
            if let Some(kept) = &mut self.warnings {
                message.warnings.drain(..).for_each(|warning| kept.add(warning));
            }
            // Hidden lines are no failure, so their warning is not kept for the error at the end.
            if let Some(filter) = &mut self.filter {
                filter.apply(&mut message, &view);
            }
            if !message.messages.is_empty() || !message.warnings.is_empty() {
                return Ok(Some(message));
            }
        }
        let outcome = self.outcome.take().unwrap_or(Ok(()));
        self.warnings.take().unwrap_or_default().add_to(outcome).map(|()| None)
    }

    /// Waits for lines. Returns none after the last ones of a subscription that has ended.
    async fn receive(&mut self) -> Option<BufferedLines> {
        if self.outcome.is_none() {
            tokio::select! {
                biased;
                Some(lines) = self.lines.recv() => return Some(lines),
                outcome = &mut self.ending => {
                    // A broker that stops drops the sender.
                    self.outcome = Some(outcome.unwrap_or(Err(Error::Stopped)));
                    self.lines.close();
                }
            }
        }
        self.lines.recv().await
    }
}

/// Passes the lines of one call of an agent to a client. The broker notices when it is dropped.
pub(super) struct LogPublisher {
    /// The node that calls.
    pub(super) node: NodeId,
    /// The ID under which the node was asked for the lines.
    pub(super) subscription_id: String,
    /// The number of the call.
    pub(super) call: u64,
    /// The client.
    pub(super) client: ClientBuffer,
    /// Shows the broker that the call is open, and where another one would continue.
    pub(super) resume: ResumeTime,
    pub(super) clock: Arc<dyn Clock>,
}

impl LogPublisher {
    /// Passes on lines that were waited for, and waits while the client is slower than its agents.
    pub(super) async fn send(
        &mut self,
        message: wire::PublishLogsMessage,
        waited: Duration,
    ) -> Result<(), Error> {
        let wire::PublishLogsMessage { subscription_id, messages, warnings, .. } = message;
        if subscription_id.is_empty() {
            return Err(Error::NoSubscriptionId);
        }
        if subscription_id != self.subscription_id {
            return Err(Error::OtherSubscription);
        }
        for line in &messages {
            let received = line.context.as_ref().map_or("", |context| &context.node_id);
            if received != self.node.as_str() {
                let (expected, received) = (self.node.to_string(), received.to_owned());
                return Err(Error::ForeignNode { expected, received });
            }
        }
        let seconds = |line: &wire::LogMessage| line.timestamp.map_or(0, |time| time.seconds);
        let oldest = messages.iter().map(seconds).min();
        if oldest.is_none() && warnings.is_empty() {
            return Ok(());
        }
        let warnings = node_warnings(&self.node, &warnings);
        self.client.add(self.call, wire::SubscribeLogsMessage { messages, warnings }).await?;
        if let Some(oldest) = oldest {
            self.resume.record(oldest, waited, self.clock.now().seconds);
        }
        Ok(())
    }
}
