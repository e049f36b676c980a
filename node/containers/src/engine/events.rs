//! One stream of events per executor, which wakes the containers that the events name.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::ready,
    io,
    rc::Rc,
    time::Duration,
};

use actors_runtime::supervision::ExponentialBackoff;
use bollard::{Docker, errors::Error};
use futures_util::TryStreamExt;
use http::Method;
use node_os::background::OnDemandTask;
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{
    engine::answers,
    engine::event_history::EventHistory,
    engine::{Engine, EngineError},
};

/// The events after which a container has another state, and signals. Health checks alone cause
/// many others.
const ACTIONS: [&str; 13] = [
    "connect",
    "destroy",
    "die",
    "disconnect",
    "health_status",
    "kill",
    "oom",
    "pause",
    "rename",
    "start",
    "stop",
    "unpause",
    "update",
];

/// How long the engine may take to answer a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(10);

const RECONNECT_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_secs(1), max: Duration::from_secs(10) };

/// The events of the engine's containers.
#[derive(Debug)]
pub(crate) struct ContainerEvents {
    engine: Rc<Engine>,
    /// The subscribed containers, by ID. Subscribers look at the container themselves, so the value
    /// has only what an inspection does not show.
    subscribed: RefCell<BTreeMap<String, watch::Sender<EventHistory>>>,
    is_open: Cell<bool>,
    network_removals: watch::Sender<()>,
    /// The task that reads the stream, while there are subscriptions.
    pub(crate) reader: OnDemandTask,
}

/// Follows one container until it is dropped.
#[derive(Debug)]
pub(crate) struct EventSubscription {
    events: Rc<ContainerEvents>,
    container: String,
    changes: watch::Receiver<EventHistory>,
}

impl ContainerEvents {
    /// Begins to read with the first subscription.
    pub(crate) fn new(engine: Rc<Engine>) -> Self {
        Self {
            engine,
            subscribed: RefCell::default(),
            is_open: Cell::default(),
            network_removals: watch::Sender::default(),
            reader: OnDemandTask::default(),
        }
    }

    /// Subscribes to the events of the container with this ID.
    pub(crate) fn subscribe(self: &Rc<Self>, container: &str) -> EventSubscription {
        let mut subscribed = self.subscribed.borrow_mut();
        if subscribed.is_empty() {
            self.is_open.set(false);
            let events = self.clone();
            self.reader.start(move || events.clone().read());
        }
        let sender = subscribed.entry(container.to_owned());
        let mut changes = sender.or_default().subscribe();
        if self.is_open.get() {
            changes.mark_changed();
        }
        EventSubscription { events: self.clone(), container: container.to_owned(), changes }
    }

    /// Subscribes for a caller that is about to inspect the container, and so needs only later changes.
    /// Returns `None` unless the stream is open.
    pub(crate) fn subscribe_before_look(
        self: &Rc<Self>,
        container: &str,
    ) -> Option<EventSubscription> {
        // Without subscriptions, the reader has stopped, and `is_open` is outdated.
        if !self.is_open.get() || self.subscribed.borrow().is_empty() {
            return None;
        }

        let mut subscription = self.subscribe(container);
        subscription.changes.mark_unchanged();
        Some(subscription)
    }

    /// Returns a channel that changes when the engine may have removed a network while a container has a subscription.
    pub(crate) fn network_removals(&self) -> watch::Receiver<()> {
        self.network_removals.subscribe()
    }

    /// Reads events until the task is aborted.
    async fn read(self: Rc<Self>) {
        let mut failures = 0_u32;
        loop {
            let ping = |docker: Docker| async move { docker.ping().await };
            if self.engine.call_at_once(PING_TIMEOUT, ping).await.is_ok() {
                let begun = Instant::now();
                // What happens before the stream begins is in its first events.
                self.is_open.set(true);
                self.wake_all();
                self.network_removals.send_replace(());
                let end = self.forward().await;
                for sender in self.subscribed.borrow().values() {
                    record_quietly(sender, EventHistory::record_gap);
                }
                self.is_open.set(false);
                tracing::warn!(reason = %end, "Docker event stream interrupted, reconnecting");
                if begun.elapsed() > RECONNECT_BACKOFF.max {
                    failures = 0;
                }
            }
            failures = failures.saturating_add(1);
            sleep(RECONNECT_BACKOFF.delay(failures)).await;
        }
    }

    /// Wakes subscribers until the stream ends, and returns why it did.
    async fn forward(&self) -> EngineError {
        // A filter for the label of this node would drop the events of networks, which have none.
        let filters = json!({ "type": ["container", "network"], "event": ACTIONS }).to_string();
        let stream = self.engine.call_at_once(Duration::MAX, |docker| async move {
            // With `since`, the engine also sends the latest events that it remembers.
            let query = serde_urlencoded::to_string([("since", "0"), ("filters", &*filters)])?;
            let events = answers::lines(docker, Method::GET, &format!("/events?{query}"), None);
            let forwarded = events.try_for_each(|event| {
                self.wake(&event);
                ready(Ok(()))
            });
            forwarded.await?;
            Err::<(), Error>(io::Error::other("the event stream ended").into())
        });
        stream.await.expect_err("the end of the stream is an error")
    }

    fn wake(&self, event: &Value) {
        let container = match event["Type"] == "network" {
            true => &event["Actor"]["Attributes"]["container"],
            false => &event["Actor"]["ID"],
        };
        match container.as_str() {
            Some(id) => {
                if let Some(sender) = self.subscribed.borrow().get(id) {
                    match answers::text(&event["Action"]) {
                        "kill" => record_quietly(sender, |history| {
                            history.record_signal();
                            history.set_signal_time(event["timeNano"].as_i64());
                        }),
                        "die" => sender.send_modify(EventHistory::record_exit),
                        "start" => sender.send_modify(EventHistory::record_start),
                        "stop" => sender.send_modify(EventHistory::record_stop_event),
                        _ => sender.send_modify(|_| {}),
                    }
                }
            }
            None if event["Type"] == "network" => self.network_removals.send_replace(()),
            // An event that cannot be read may be about any container.
            None => self.wake_all(),
        }
    }

    fn wake_all(&self) {
        for sender in self.subscribed.borrow().values() {
            sender.send_modify(|_| {});
        }
    }
}

/// Changes the history of a container without waking its subscribers.
fn record_quietly(sender: &watch::Sender<EventHistory>, record: impl FnOnce(&mut EventHistory)) {
    sender.send_if_modified(|history| {
        record(history);
        false
    });
}

impl EventSubscription {
    /// Returns what the events have shown since the container got its first subscriber.
    pub(crate) fn history(&self) -> EventHistory {
        *self.changes.borrow()
    }

    /// Records that an inspection has found the container running.
    pub(crate) fn record_running(&self, is_restarted: bool) {
        if let Some(sender) = self.events.subscribed.borrow().get(&self.container) {
            record_quietly(sender, EventHistory::record_running);
            if is_restarted {
                record_quietly(sender, EventHistory::record_restarted);
            }
        }
    }

    /// Waits until the container may have changed since the last call: an event named it, or the
    /// stream was interrupted and is back. After `subscribe`, the first call returns when the engine is
    /// reachable, and the caller then misses no later change. Can be cancelled.
    pub(crate) async fn changed(&mut self) {
        self.changes.changed().await.expect("the sender stays while there are subscriptions");
    }
}

impl Drop for EventSubscription {
    fn drop(&mut self) {
        let mut subscribed = self.events.subscribed.borrow_mut();
        // This subscription still counts.
        let receivers = subscribed.get(&self.container).map_or(0, watch::Sender::receiver_count);
        if receivers <= 1 {
            subscribed.remove(&self.container);
        }
        if subscribed.is_empty() {
            self.events.reader.stop();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;
    use crate::tests::fake_engine::{FakeEngine, run};

    /// Whether a subscriber is woken within a minute.
    async fn is_woken(subscription: &mut EventSubscription) -> bool {
        timeout(Duration::from_secs(60), subscription.changed()).await.is_ok()
    }

    /// Adds containers and returns their events.
    fn events(fake: &FakeEngine, containers: &[&str]) -> Rc<ContainerEvents> {
        for container in containers {
            fake.add_container(container, json!({}));
        }
        let engine = Rc::new(Engine::new(fake.address()));
        Rc::new(ContainerEvents::new(engine))
    }

    fn streams(fake: &FakeEngine) -> usize {
        fake.calls().iter().filter(|call| call.starts_with("GET /events")).count()
    }

    #[test]
    fn events_wake_the_container_that_they_name() {
        run(async |fake: FakeEngine| {
            let events = events(&fake, &["a", "b"]);
            let (mut a, mut b) = (events.subscribe("id-of-a"), events.subscribe("id-of-b"));
            assert!(is_woken(&mut a).await && is_woken(&mut b).await, "the stream is open");
            assert!(!is_woken(&mut a).await && !is_woken(&mut b).await);
            for action in ["start", "health_status: healthy", "oom", "die", "stop", "destroy"] {
                fake.emit("a", action);
                assert!(is_woken(&mut a).await, "{action}");
                assert!(!is_woken(&mut b).await, "{action}");
            }
            for action in ["exec_start: true", "exec_die", "top", "attach", "create"] {
                fake.emit("a", action);
                assert!(!is_woken(&mut a).await, "{action}");
            }
            assert_eq!(streams(&fake), 1);
        });
    }

    #[test]
    fn events_that_cannot_be_read_do_not_end_the_stream() {
        run(async |fake: FakeEngine| {
            let events = events(&fake, &["a", "b"]);
            let (mut a, mut b) = (events.subscribe("id-of-a"), events.subscribe("id-of-b"));
            assert!(is_woken(&mut a).await && is_woken(&mut b).await, "the stream is open");
            assert!(!is_woken(&mut a).await);
            let actor = json!({ "ID": "id-of-a", "Attributes": { "name": null } });
            fake.send_event(&json!({ "Type": "new", "scope": 7, "Actor": actor }));
            assert!(is_woken(&mut a).await && !is_woken(&mut b).await);
            fake.send_event(&json!("nonsense"));
            assert!(is_woken(&mut a).await && is_woken(&mut b).await);
            assert_eq!(streams(&fake), 1);
        });
    }

    #[test]
    fn every_subscriber_looks_again_after_an_interruption() {
        run(async |fake: FakeEngine| {
            let events = events(&fake, &["a", "b"]);
            let mut a = events.subscribe("id-of-a");
            assert!(is_woken(&mut a).await);
            fake.stop();
            assert!(!is_woken(&mut a).await, "the engine is gone");
            let mut b = events.subscribe("id-of-b");
            assert!(!is_woken(&mut b).await, "the engine is gone");
            fake.exit("a", 137);
            fake.restart();
            assert!(is_woken(&mut a).await && is_woken(&mut b).await);
            let mut late = events.subscribe("id-of-b");
            assert!(is_woken(&mut late).await, "the stream is open");
        });
    }

    #[test]
    fn last_subscription_ends_the_stream() {
        run(async |fake: FakeEngine| {
            let events = events(&fake, &["a"]);
            let (mut first, second) = (events.subscribe("id-of-a"), events.subscribe("id-of-a"));
            assert!(is_woken(&mut first).await);
            drop(second);
            fake.emit("a", "die");
            assert!(is_woken(&mut first).await);
            assert_eq!((streams(&fake), fake.followers()), (1, 1));
            drop(first);
            sleep(Duration::from_secs(1)).await;
            assert_eq!(fake.followers(), 0);
            assert!(is_woken(&mut events.subscribe("id-of-a")).await);
        });
    }
}
