//! Publishes the logs of this node's tasks that a manager asks for, while a session is open.

mod controllers;
mod logic;
mod selected_logs;
mod task_log;
#[cfg(test)]
mod tests;

use std::{cell::Cell, collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use actix::{Actor, AsyncContext, Context, Handler, Message, fut::wrap_future};
use actors_runtime::{supervised, supervision::Address};
use futures_util::TryStreamExt;
use protocol::wire::{PublishLogsMessage, SubscriptionMessage};
use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    time::{Instant, sleep, sleep_until},
};

use super::traits::{Manager, ManagerError};

pub(super) use controllers::TaskControllers;
use selected_logs::SelectedLogs;
use task_log::SentLogs;

/// How many subscriptions are published at once. Others wait until one has ended.
const SUBSCRIPTIONS_MAX: usize = 256;

/// The highest rate of all subscriptions together. SwarmKit's managers keep in memory what a client
/// has not read yet. As for Docker's agents, only the text of the lines counts.
const BYTES_PER_SECOND: u32 = 10 << 20;

/// How far the subscriptions may be ahead of that rate. Even the shortest sleep lasts until the next tick of the timer.
const BURST_TIME: Duration = Duration::from_millis(10);

/// The delay before a manager that has failed to send subscriptions is asked again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Passes the subscriptions of a manager to the publisher. The session runs this future; when it is
/// dropped, the subscriptions end. The manager sends them again in the next session.
pub(super) async fn follow_subscriptions(
    manager: Arc<dyn Manager>,
    publisher: Address<TaskLogPublisher>,
) {
    while let Err(error) = pass_subscriptions(&manager, &publisher).await {
        tracing::debug!(%error, "log subscriptions interrupted, retrying");
        sleep(RETRY_DELAY).await;
    }
}

async fn pass_subscriptions(
    manager: &Arc<dyn Manager>,
    publisher: &Address<TaskLogPublisher>,
) -> Result<(), ManagerError> {
    // Dropping a sender ends its subscription.
    let mut open = BTreeMap::new();
    let mut subscriptions = manager.listen_subscriptions();
    while let Some(subscription) = subscriptions.try_next().await? {
        if subscription.close {
            open.remove(&subscription.id);
        } else if !open.contains_key(&subscription.id) {
            let (end, ended) = oneshot::channel();
            open.insert(subscription.id.clone(), end);
            let publish = PublishLogs { subscription, manager: manager.clone(), ended };
            publisher.send(publish).await.ok();
        }
    }
    Ok(())
}

/// The actor that reads and publishes logs.
pub(super) struct TaskLogPublisher {
    sources: TaskControllers,
    permits: Arc<Semaphore>,
    rate: SharedRate,
    /// How far each subscription was published, by its ID. SwarmKit's managers send the same
    /// subscription again in the next session.
    sent: BTreeMap<String, SentLogs>,
}

supervised!(TaskLogPublisher, mailbox = 64);

impl TaskLogPublisher {
    pub(super) fn new(sources: TaskControllers) -> Self {
        let permits = Arc::new(Semaphore::new(SUBSCRIPTIONS_MAX));
        let rate = SharedRate(Rc::new(Cell::new(Instant::now())));
        Self { sources, permits, rate, sent: BTreeMap::new() }
    }

    /// Returns how far a subscription was published. Once there are many, those that are not being
    /// published are forgotten.
    fn sent_logs(&mut self, subscription_id: &str) -> SentLogs {
        if let Some(sent) = self.sent.get(subscription_id) {
            return sent.clone();
        }
        if self.sent.len() >= SUBSCRIPTIONS_MAX {
            self.sent.retain(|_, sent| Rc::strong_count(sent) > 1);
        }
        let sent = SentLogs::default();
        self.sent.insert(subscription_id.to_owned(), sent.clone());
        sent
    }
}

/// Limits how many bytes all subscriptions send per second. Clones share the limit.
#[derive(Clone)]
struct SharedRate(Rc<Cell<Instant>>);

impl SharedRate {
    /// Waits as long as these bytes take, after all others that were sent before.
    async fn spend(&self, bytes: u64) {
        let now = Instant::now();
        let begin = self.0.get().max(now);
        let end = begin + Duration::from_secs(bytes) / BYTES_PER_SECOND;
        self.0.set(end);

        if end > now + BURST_TIME {
            sleep_until(end - BURST_TIME).await;
        }
    }
}

/// Publishes the logs of one subscription.
#[derive(Message)]
#[rtype(result = "()")]
struct PublishLogs {
    subscription: SubscriptionMessage,
    manager: Arc<dyn Manager>,
    /// Resolves when the subscription has ended, or its session.
    ended: oneshot::Receiver<()>,
}

impl Actor for TaskLogPublisher {
    type Context = Context<Self>;
}

impl Handler<PublishLogs> for TaskLogPublisher {
    type Result = ();

    fn handle(&mut self, message: PublishLogs, ctx: &mut Self::Context) {
        let PublishLogs { subscription, manager, ended } = message;
        let (sources, permits) = (self.sources.clone(), self.permits.clone());
        let (sent, rate) = (self.sent_logs(&subscription.id), self.rate.clone());
        let published = async move {
            let _permit = permits.acquire().await;
            let SubscriptionMessage { id, selector, options, .. } = subscription;
            let (selector, options) = (selector.unwrap_or_default(), options.unwrap_or_default());
            let logs = SelectedLogs::open(selector, options, &sources, sent);
            publish(&id, logs, &*manager, &rate).await;
        };
        ctx.spawn(wrap_future::<_, Self>(async move {
            tokio::select! {
                biased;
                _ = ended => {}
                () = published => {}
            }
        }));
    }
}

/// Publishes the selected logs until they have ended, or until the manager ends the call.
async fn publish(
    subscription_id: &str,
    logs: SelectedLogs,
    manager: &dyn Manager,
    rate: &SharedRate,
) {
    // The manager sets the pace: the next lines are read when it has taken the last ones.
    let (messages, taken) = mpsc::channel(2);
    let mut call = manager.publish_logs(taken);
    tokio::select! {
        biased;
        result = &mut call => {
            if let Err(error) = result {
                tracing::debug!(%error, "log subscription interrupted");
            }
        }
        () = send_logs(subscription_id, logs, messages, rate) => {
            // SwarmKit's managers do not answer after the last message, which is an error here.
            call.await.ok();
        }
    }
}

/// Sends the selected logs. The last message says that there are no more.
async fn send_logs(
    subscription_id: &str,
    mut logs: SelectedLogs,
    messages: mpsc::Sender<PublishLogsMessage>,
    rate: &SharedRate,
) {
    let message = |lines: PublishLogsMessage, close: bool| PublishLogsMessage {
        subscription_id: subscription_id.to_owned(),
        close,
        ..lines
    };
    // The first message has no lines. If the call fails later, the manager knows what is missing.
    messages.send(message(PublishLogsMessage::default(), false)).await.ok();
    // Lines count as sent once they are read, so they are read only when there is room for them.
    while let Ok(room) = messages.reserve().await {
        let Some(lines) = logs.next().await else {
            room.send(message(PublishLogsMessage::default(), true));
            return;
        };
        let bytes = lines.messages.iter().map(|line| line.data.len() as u64).sum();
        room.send(message(lines, false));
        rate.spend(bytes).await;
    }
}
