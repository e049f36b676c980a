//! Waits for several services at once.

use std::{collections::BTreeMap, time::Duration};

use protocol::remedy;
use rollout::convergence::{ServiceWait, Slot, Stage, Step};
use tokio::time::{Instant, sleep};

use super::poll::ServicePoller;
use crate::{connect::Client, error::Error, pace::poll_pause};

/// The wait for one service, and the poller that feeds it.
struct AwaitedService {
    wait: ServiceWait,
    poller: ServicePoller,
}

impl AwaitedService {
    /// Whether the service has yet to reach the stage that the caller waits for.
    fn is_pending(&self) -> bool {
        self.wait.reached < self.wait.goal
    }
}

/// The waits for several services, by their names.
pub struct ServiceWaits {
    waits: BTreeMap<String, AwaitedService>,
    start: Instant,
    /// The earliest time of the next round of polls.
    next_poll: Instant,
}

impl Default for ServiceWaits {
    fn default() -> Self {
        Self { waits: BTreeMap::new(), start: Instant::now(), next_poll: Instant::now() }
    }
}

impl ServiceWaits {
    /// Adds a service to the wait, until it reaches the stage `goal`. `version` is that of the spec just written.
    pub fn add(&mut self, name: &str, id: &str, version: Option<u64>, goal: Stage) {
        let wait = ServiceWait::new(version, goal);
        let poller = ServicePoller::without_watch(id);
        self.waits.insert(name.to_owned(), AwaitedService { wait, poller });
    }

    pub fn has_reached(&self, name: &str, stage: Stage) -> bool {
        self.waits.get(name).is_some_and(|service| service.wait.reached >= stage)
    }

    /// Returns `NAME: STATUS` for one service that has not reached its goal; `None` once all services have.
    pub fn status(&self) -> Option<String> {
        let (name, service) = self.waits.iter().find(|(_, service)| service.is_pending())?;
        Some(format!("{name}: {}", service.wait.status))
    }

    /// Whether all tasks run, and the waits only go on to see whether they stay up.
    pub fn is_only_monitoring(&self) -> bool {
        let mut pending = self.waits.values().filter(|service| service.is_pending()).peekable();
        pending.peek().is_some() && pending.all(|service| service.wait.reached == Stage::Running)
    }

    /// Polls until every service has reached its goal. Fails if one cannot.
    pub async fn finish(&mut self, client: &mut Client) -> Result<(), Error> {
        while self.status().is_some() {
            self.poll(client).await?;
        }
        Ok(())
    }

    /// Polls every service that has not reached its goal. Fails if one cannot.
    pub async fn poll(&mut self, client: &mut Client) -> Result<(), Error> {
        sleep(self.next_poll.saturating_duration_since(Instant::now())).await;

        let begin = Instant::now();
        let mut outcome = Ok(());
        let pending = self.waits.iter_mut().filter(|(_, service)| service.is_pending());
        for (name, AwaitedService { wait, poller }) in pending {
            let polled = poller.next(client).await;
            let polled = polled
                .map_err(|error| Error::Failed(format!("no longer waiting for {name}: {error}")))?;
            let is_unreachable = polled.is_err();

            let step = match polled {
                Ok((seen, _)) => wait.update(seen, self.start.elapsed()),
                Err(why) => wait.tracker.update_unreachable(&why, self.start.elapsed()),
            };
            match step {
                Step::Done => wait.reached = Stage::Converged,
                Step::Wait(status) => wait.status = status,
                Step::Failed(why) => {
                    let advice = format!("{} tells more", remedy::explain_service(name));
                    outcome = Err(Error::Failed(format!("service {name}: {why}; {advice}")));
                }
            }
            // The other services have the same manager.
            if outcome.is_err() || is_unreachable {
                break;
            }
        }

        self.next_poll = Instant::now() + poll_pause(self.start.elapsed(), begin.elapsed());
        outcome
    }

    /// For each service: its name, how many of its tasks are done (`2/3`), and the one that is furthest behind.
    pub fn progress(&self) -> impl Iterator<Item = (&str, &str, &Slot)> {
        self.waits.iter().map(|(name, AwaitedService { wait, .. })| {
            (name.as_str(), wait.count.as_str(), &wait.slowest)
        })
    }

    /// The time since the waits began.
    pub fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }
}
