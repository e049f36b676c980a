//! The last events of the cluster.

use std::collections::VecDeque;

use protocol::wire::{object::Object, watch_message::Event};
use swarm_client::{
    Client, Error,
    events::{ChangeReader, ClusterEvent, EventDetector, ReadChanges, newest},
    human::shortened,
    time,
};
use tokio::{sync::watch, time::sleep};

use super::{REFRESH_INTERVAL, reconnect};
use crate::widgets::spec_changes;

/// How many events of tasks are kept, and how many others.
const EVENTS_MAX: usize = 2_000;

/// How many transactions from before its start the dashboard reads.
const EARLIER_VERSIONS_MAX: u64 = 500;

/// The states that every task passes on its way. They are events only with an error.
const ROUTINE_STATES: [&str; 5] = ["assigned", "accepted", "preparing", "ready", "starting"];

/// The newest events come first. Those of tasks are apart, because they would displace all others.
#[derive(Default)]
pub(crate) struct Timeline {
    pub(crate) of_tasks: VecDeque<ClusterEvent>,
    pub(crate) others: VecDeque<ClusterEvent>,
}

impl Timeline {
    fn add(&mut self, event: ClusterEvent) {
        if event.kind == "task"
            && event.detail.is_empty()
            && ROUTINE_STATES.contains(&&*event.event)
        {
            return;
        }
        let events = if event.kind == "task" { &mut self.of_tasks } else { &mut self.others };
        events.push_front(event);
        events.truncate(EVENTS_MAX);
    }
}

pub(super) async fn follow(
    managers: Vec<Client>,
    mut clients: watch::Receiver<Client>,
    timeline: watch::Sender<Timeline>,
) {
    let (mut position, mut detector) = (None, EventDetector::default());
    loop {
        // The banner of every page shows why the cluster does not answer.
        tokio::select! {
            biased;
            _ = clients.changed() => {}
            _ = record(&managers, &mut position, &mut detector, &timeline) => {}
        }
        sleep(REFRESH_INTERVAL).await;
    }
}

async fn record(
    managers: &[Client],
    position: &mut Option<u64>,
    detector: &mut EventDetector,
    timeline: &watch::Sender<Timeline>,
) -> Result<(), Error> {
    let mut client = reconnect(managers).await?;
    let newest = newest(&mut client).await?;
    let start = position.unwrap_or(newest.saturating_sub(EARLIER_VERSIONS_MAX));
    let mut reader = ChangeReader::new(start.min(newest), None).without_retries();
    while let Some(changes) = reader.next(&mut client).await? {
        let ReadChanges::Transaction(message) = changes else { continue };
        let version = *position.insert(message.version.unwrap_or_default().index);
        for change in &message.events {
            for event in detector.events(change) {
                let time = event.time.or_else(|| (version > newest).then(time::now));
                let detail = if event.event == "updated" {
                    &redacted_changes(change)
                } else {
                    &event.detail
                };
                let event = ClusterEvent { version, time, detail: shortened(detail, 400), ..event };
                timeline.send_modify(|timeline| timeline.add(event));
            }
        }
    }
    Ok(())
}

fn redacted_changes(change: &Event) -> String {
    let object = change.object.as_ref().and_then(|it| it.object.as_ref());
    let Some(Object::Service(service)) = object else { return String::new() };
    // After a rollback, a service has no previous spec.
    let old = change.old_object.as_ref().and_then(|it| it.object.as_ref());
    let before =
        if let Some(Object::Service(old)) = old { &old.spec } else { &service.previous_spec };
    let specs = before.iter().zip(&service.spec);
    let changes = specs.flat_map(|(before, after)| spec_changes(before, after));
    Vec::from_iter(changes.map(|it| it.to_string())).join("; ")
}
