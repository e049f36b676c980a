//! Waits until a service has converged to its spec.

mod group;
mod poll;
#[cfg(test)]
mod tests;

use std::{pin::pin, time::Duration};

use rollout::convergence::{ProgressTracker, ServiceSnapshot, Step};
pub use rollout::convergence::{Slot, Stage};
use tokio::time::{Instant, sleep, timeout};

use self::poll::ServicePoller;
pub use self::{
    group::ServiceWaits,
    poll::{ChangeSignal, POLL_TIMEOUT, Unreachable, lost, unreachable, watch, within},
};
use crate::{connect::Client, error::Error};

/// The minimum interval between two polls.
const REQUEST_INTERVAL: Duration = Duration::from_millis(250);

/// How long to wait for a change before the next poll, which finds changes that were not reported.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(3);

impl Client {
    /// Waits until all tasks of a service run and are stable, or have completed. Fails if they cannot
    /// converge. `written` is the version of the spec that was just written, if one was. `show` gets the slots,
    /// the status and the time since the start, and `waits_for` keeps the last status.
    pub async fn wait_for_service(
        &mut self,
        id: &str,
        written: Option<u64>,
        show: impl FnMut(&[Slot], &str, Duration),
        waits_for: &mut String,
    ) -> Result<(), Error> {
        let mut poller = ServicePoller::new(id);
        follow(async || poller.next(self).await, written, show, waits_for).await
    }
}

/// Polls until the wait ends: after every change, and at least every few seconds.
async fn follow(
    mut poll: impl AsyncFnMut() -> Result<Result<(ServiceSnapshot, ChangeSignal), String>, Error>,
    written: Option<u64>,
    mut show: impl FnMut(&[Slot], &str, Duration),
    waits_for: &mut String,
) -> Result<(), Error> {
    let start = Instant::now();
    let mut tracker = ProgressTracker::since(written);
    let mut slots = Vec::new();
    let mut draw = |slots: &[Slot], text: &str| show(slots, text, start.elapsed());
    loop {
        let poll_start = Instant::now();
        let polled = poll().await?;
        let (step, took) = match &polled {
            Ok((seen, _)) => {
                slots = rollout::convergence::slots(seen);
                (tracker.update(seen, start.elapsed()), poll_start.elapsed())
            }
            Err(why) => (tracker.update_unreachable(why, start.elapsed()), Duration::ZERO),
        };
        let text = match &step {
            Step::Wait(text) => text,
            Step::Done | Step::Failed(_) => "",
        };
        draw(&slots, text);
        match step {
            Step::Done => return Ok(()),
            Step::Failed(why) => return Err(Error::Failed(why)),
            Step::Wait(text) => *waits_for = text,
        }
        // A poll of many tasks is expensive for the manager, so the pause lasts at least as long as the poll.
        sleep(REQUEST_INTERVAL.max(took)).await;
        let Ok((seen, changed)) = polled else { continue };
        let mut changed = pin!(timeout(CHANGE_TIMEOUT, changed));
        // Until a change, only time passes. If that would end the wait, another poll confirms it.
        while timeout(REQUEST_INTERVAL, changed.as_mut()).await.is_err()
            && let Step::Wait(text) = tracker.update(&seen, start.elapsed())
        {
            draw(&slots, &text);
        }
    }
}
