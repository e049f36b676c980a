//! The events of the cluster. One watch fills a buffer, from which every client reads at its own pace.

mod describe;

use std::{collections::VecDeque, sync::Arc, time::Duration};

use protocol::{
    error_code::ErrorCode,
    wire::{Version, WatchMessage, WatchRequest, watch_request::WatchEntry},
};
use swarm_client::time::now;
use tokio::{sync::watch, time::sleep};
use tonic::Status;

pub(crate) use self::describe::SwarmEvent;
use crate::{cluster::streaming, node::ClusterMember};

/// How many events are kept for `since` and for slow clients.
const EVENTS_MAX: usize = 16_384;

/// The delay before a watch that has ended begins again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The sum of create, update and remove.
const ALL_ACTIONS: i32 = 7;

#[derive(Default)]
struct EventBuffer {
    /// The number of the oldest event.
    first: u64,
    events: VecDeque<Arc<SwarmEvent>>,
}

/// The last events.
#[derive(Default)]
pub(crate) struct EventFeed(watch::Sender<EventBuffer>);

/// The position of one client.
pub(crate) struct EventReader {
    buffer: watch::Receiver<EventBuffer>,
    next: u64,
}

/// The next event of a client is no longer in the buffer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FellBehind;

impl EventFeed {
    /// Reads the events that are kept and all later ones, or only those.
    pub(crate) fn reader(&self, replays: bool) -> EventReader {
        let buffer = self.0.subscribe();
        let EventBuffer { first, events } = &*self.0.borrow();
        EventReader { buffer, next: first + if replays { 0 } else { events.len() as u64 } }
    }

    pub(crate) fn publish(&self, event: SwarmEvent) {
        self.0.send_modify(|buffer| {
            if buffer.events.len() == EVENTS_MAX {
                buffer.events.pop_front();
                buffer.first += 1;
            }
            buffer.events.push_back(event.into());
        });
    }

    /// Publishes the events of a cluster. Never returns.
    pub(crate) async fn follow(&self, member: &ClusterMember) {
        // The earlier ones may be those of another cluster, and some are missing since.
        self.0.send_modify(|buffer| buffer.first += buffer.events.drain(..).count() as u64);
        let mut position = None;
        loop {
            if let Err(status) = self.watch(member, &mut position).await {
                tracing::debug!(
                    error = status.message(),
                    "watch for Docker events ended, retrying"
                );
                if ErrorCode::of(&status) == Some(ErrorCode::VersionCompacted) {
                    position = None;
                    // Every reader falls behind: it has missed events.
                    self.0.send_modify(|it| it.first += it.events.drain(..).count() as u64 + 1);
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn watch(
        &self,
        member: &ClusterMember,
        position: &mut Option<Version>,
    ) -> Result<(), Status> {
        let entry =
            |kind: &str| WatchEntry { kind: kind.into(), action: ALL_ACTIONS, filters: vec![] };
        let entries = ["config", "network", "node", "secret", "service"].map(entry).into();
        let request = WatchRequest { entries, resume_from: *position, include_old_object: true };
        let path = match member.is_manager {
            true => "/docker.swarmkit.v1.Watch/Watch",
            false => "/swarm.v1.Viewer/Watch",
        };
        let mut messages = streaming::<WatchMessage>(&member.calls, path, request).await?;
        while let Some(WatchMessage { events, version }) = messages.message().await? {
            let events = events.into_iter().filter_map(|change| SwarmEvent::of(change, now()));
            events.for_each(|event| self.publish(event));
            *position = version.or(*position);
        }
        Ok(())
    }
}

impl EventReader {
    /// Returns the next event if it has happened.
    pub(crate) fn try_next(&mut self) -> Result<Option<Arc<SwarmEvent>>, FellBehind> {
        let buffer = self.buffer.borrow_and_update();
        let position = self.next.checked_sub(buffer.first).ok_or(FellBehind)?;
        let event = buffer.events.get(position as usize).cloned();
        self.next += u64::from(event.is_some());
        Ok(event)
    }

    /// Waits until there may be another event.
    pub(crate) async fn changed(&mut self) {
        self.buffer.changed().await.expect("the API outlives its clients");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_reader_ends_and_holds_up_no_other() {
        let feed = EventFeed::default();
        let (mut slow, mut fast) = (feed.reader(false), feed.reader(false));
        for number in 0..=EVENTS_MAX {
            feed.publish(SwarmEvent { id: number.to_string(), ..SwarmEvent::default() });
            assert_eq!(fast.try_next().unwrap().unwrap().id, number.to_string());
        }
        assert_eq!(slow.try_next(), Err(FellBehind));
        assert_eq!(fast.try_next(), Ok(None));
        assert_eq!(feed.reader(true).try_next().unwrap().unwrap().id, "1");
        assert_eq!(feed.reader(false).try_next(), Ok(None));
    }
}
