//! One stream of events per executor, which wakes the containers that the events name.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::ready,
    io,
    rc::Rc,
    time::Duration,
};

use actors::supervision::ExponentialBackoff;
use bollard::{Docker, errors::Error, models::EventMessage, query_parameters::EventsOptions};
use futures_util::TryStreamExt;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    engine::{Engine, EngineError},
    plan::NODE_LABEL,
};

/// The events after which a container has another state. Health checks alone cause many others.
const ACTIONS: [&str; 6] = ["destroy", "die", "health_status", "oom", "start", "stop"];

/// How long the engine may take to answer a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(10);

const RECONNECT_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_secs(1), max: Duration::from_secs(10) };

/// The events of this node's containers.
#[derive(Debug)]
pub(super) struct ContainerEvents {
    engine: Rc<Engine>,
    node_id: String,
    /// The subscribed containers, by ID. A change without a value is enough, because subscribers
    /// look at the container themselves.
    subscribed: RefCell<BTreeMap<String, watch::Sender<()>>>,
    is_open: Cell<bool>,
    /// The task that reads the stream, while there are subscriptions.
    reader: RefCell<JoinSet<()>>,
}

/// Follows one container until it is dropped.
#[derive(Debug)]
pub(super) struct EventSubscription {
    events: Rc<ContainerEvents>,
    container: String,
    changes: watch::Receiver<()>,
}

impl ContainerEvents {
    /// Begins to read with the first subscription.
    pub(super) fn new(engine: Rc<Engine>, node_id: String) -> Self {
        Self {
            engine,
            node_id,
            subscribed: RefCell::default(),
            is_open: Cell::default(),
            reader: RefCell::default(),
        }
    }

    /// Subscribes to the events of the container with this ID.
    pub(super) fn subscribe(self: &Rc<Self>, container: &str) -> EventSubscription {
        let mut subscribed = self.subscribed.borrow_mut();
        if subscribed.is_empty() {
            self.is_open.set(false);
            self.reader.borrow_mut().spawn_local(self.clone().read());
        }
        let sender = subscribed.entry(container.to_owned());
        let mut changes = sender.or_insert_with(|| watch::Sender::new(())).subscribe();
        if self.is_open.get() {
            changes.mark_changed();
        }
        EventSubscription { events: self.clone(), container: container.to_owned(), changes }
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
                for sender in self.subscribed.borrow().values() {
                    sender.send_replace(());
                }
                let end = self.forward().await;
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
        let filters = [
            ("type".to_owned(), vec!["container".to_owned()]),
            ("label".to_owned(), vec![format!("{NODE_LABEL}={}", self.node_id)]),
            ("event".to_owned(), ACTIONS.map(str::to_owned).to_vec()),
        ];
        let options = EventsOptions {
            // The engine also sends the latest events that it remembers.
            since: Some("0".to_owned()),
            filters: Some(filters.into()),
            ..EventsOptions::default()
        };
        let stream = self.engine.call_at_once(Duration::MAX, |docker| async move {
            let events = docker.events(Some(options));
            let forwarded = events.try_for_each(|event| {
                self.wake(&event);
                ready(Ok(()))
            });
            forwarded.await?;
            Err::<(), Error>(io::Error::other("the event stream ended").into())
        });
        stream.await.expect_err("the end of the stream is an error")
    }

    fn wake(&self, event: &EventMessage) {
        let container = event.actor.as_ref().and_then(|actor| actor.id.as_ref());
        let subscribed = self.subscribed.borrow();
        if let Some(sender) = container.and_then(|id| subscribed.get(id)) {
            sender.send_replace(());
        }
    }
}

impl EventSubscription {
    /// Waits until the container may have changed since the last call: an event named it, or the
    /// stream was interrupted and is back. The first call returns when the engine is reachable, and
    /// the caller then misses no later change. Can be cancelled.
    pub(super) async fn changed(&mut self) {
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
            // This aborts the task.
            drop(self.events.reader.take());
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::time::timeout;

    use super::*;
    use crate::executor::docker::tests::fake_engine::{FakeEngine, run};

    /// Whether a subscriber is woken within a minute.
    async fn is_woken(subscription: &mut EventSubscription) -> bool {
        timeout(Duration::from_secs(60), subscription.changed()).await.is_ok()
    }

    /// Adds containers of this node and returns their events.
    fn events(fake: &FakeEngine, containers: &[&str]) -> Rc<ContainerEvents> {
        for container in containers {
            fake.add_container(container, json!({ "Labels": { NODE_LABEL: "n" } }));
        }
        let engine = Rc::new(Engine::new(fake.address()));
        Rc::new(ContainerEvents::new(engine, "n".to_owned()))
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
    fn containers_of_other_nodes_are_not_followed() {
        run(async |fake: FakeEngine| {
            let events = events(&fake, &[]);
            fake.add_container("a", json!({ "Labels": { NODE_LABEL: "m" } }));
            let mut a = events.subscribe("id-of-a");
            assert!(is_woken(&mut a).await);
            fake.emit("a", "die");
            assert!(!is_woken(&mut a).await);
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
