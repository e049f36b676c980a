//! Waits until a service has converged to its spec, and shows progress bars on a terminal.

mod evaluate;
mod group;
mod poll;
mod progress;
mod progress_bars;
mod task_exits;
#[cfg(test)]
mod tests;
mod update;

use std::{io::IsTerminal, pin::pin, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use self::{
    evaluate::{ServiceSnapshot, Slot},
    poll::ServicePoller,
    progress::{ProgressTracker, Step},
    progress_bars::ProgressBars,
};
pub(crate) use self::{
    group::{ServiceWaits, Stage},
    poll::{ChangeSignal, POLL_TIMEOUT, Unreachable, lost, unreachable, watch, within},
};
use crate::{connect::Client, error::Error};

/// The minimum interval between two polls.
const REQUEST_INTERVAL: Duration = Duration::from_millis(250);

/// How long to wait for a change before the next poll, which finds changes that were not reported.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(3);

/// A wait for one service.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wait<'w> {
    pub(crate) id: &'w str,
    /// The name or ID that the user typed.
    pub(crate) name: &'w str,
    /// The version of the spec that was just written, if one was.
    pub(crate) written: Option<u64>,
    /// The timeout.
    pub(crate) limit: Duration,
    /// Whether only the result is shown, and no progress.
    pub(crate) is_quiet: bool,
}

/// Waits until all tasks run and are stable, or have completed. Fails if they cannot converge, at the
/// timeout, and on Ctrl+C.
pub(crate) async fn wait(client: &mut Client, wait: Wait<'_>) -> Result<(), Error> {
    let name = wait.name;
    let mut waits_for = "no response from a manager yet".to_owned();
    let mut poller = ServicePoller::new(wait.id);
    let poll = async || poller.next(client).await;
    let bars = ProgressBars::new(std::io::stderr().is_terminal(), wait.is_quiet);
    let outcome = tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => return Err(Error::Failed(format!(
            "stopped waiting, the service continues in the background: `swarmctl service inspect {name}` shows \
             how far it is"
        ))),
        () = sleep(wait.limit) => Err(Error::Failed(format!(
            "timed out after {} s (--wait-timeout), the service continues in the background; \
             last status: {waits_for}",
            wait.limit.as_secs_f64()
        ))),
        outcome = follow(poll, wait.written, bars, &mut waits_for) => outcome,
    };
    match outcome {
        Err(Error::Failed(why)) => {
            Err(Error::Failed(format!("{why}; `swarmctl service explain {name}` tells more")))
        }
        Err(error @ Error::Status(_)) => {
            Err(Error::Failed(format!("no longer waiting for {name}: {error}")))
        }
        outcome => outcome,
    }
}

/// Polls until the wait ends: after every change, and at least every few seconds.
async fn follow(
    mut poll: impl AsyncFnMut() -> Result<Result<(ServiceSnapshot, ChangeSignal), String>, Error>,
    written: Option<u64>,
    mut bars: ProgressBars,
    waits_for: &mut String,
) -> Result<(), Error> {
    let start = Instant::now();
    let mut tracker = ProgressTracker::since(written);
    let mut slots = Vec::new();
    let mut draw = |slots: &[Slot], text: &str| {
        let drawn = bars.next(slots, text, start.elapsed(), progress_bars::size());
        progress_bars::draw(&drawn);
    };
    loop {
        let poll_start = Instant::now();
        let polled = poll().await?;
        let (step, took) = match &polled {
            Ok((seen, _)) => {
                slots = evaluate::slots(seen);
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
