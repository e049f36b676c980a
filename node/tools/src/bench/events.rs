//! The events that agents report, and the run that they belong to.

use std::time::{Duration, SystemTime};

use actors_runtime::environment::Clock;
use node_os::clock::SystemClock;
use prost_types::Timestamp;
use tokio::{sync::mpsc, time::Instant};

use super::measurements::Event;

/// The maximum number of queued events. Agents wait while the queue is full.
pub(super) const WAITING_MAX: usize = 1 << 16;

/// A run of the bench. Its number distinguishes its objects from those of other runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct BenchRun {
    number: u32,
    began: Instant,
    began_wall_clock: SystemTime,
}

impl BenchRun {
    pub(super) fn begin(number: u32) -> Self {
        let began_wall_clock = SystemClock.now().try_into().unwrap_or(SystemTime::UNIX_EPOCH);
        Self { number, began: Instant::now(), began_wall_clock }
    }

    /// Returns the time since the run began.
    pub(super) fn elapsed(self) -> Duration {
        self.began.elapsed()
    }

    /// Returns the instant at which this time has elapsed since the run began.
    pub(super) fn at(self, elapsed: Duration) -> Instant {
        self.began + elapsed
    }

    /// The same on the wall clock.
    pub(super) fn timestamp(self, elapsed: Duration) -> Timestamp {
        (self.began_wall_clock + elapsed).into()
    }

    /// Returns the value of the label on the run's nodes.
    pub(super) fn label(self) -> String {
        format!("{:08x}", self.number)
    }

    /// Returns the name of one of the run's services.
    pub(super) fn name(self, service: usize) -> String {
        format!("bench-{}-{service}", self.label())
    }

    /// Returns the number of the service with this name, or `None` if it belongs to another run.
    pub(super) fn service(self, name: &str) -> Option<usize> {
        let (run, service) = name.strip_prefix("bench-")?.split_once('-')?;
        service.parse().ok().filter(|_| u32::from_str_radix(run, 16) == Ok(self.number))
    }
}

/// The sending end of the event queue.
#[derive(Clone, Debug)]
pub(super) struct Events(pub(super) mpsc::Sender<Event>);

impl Events {
    /// Sends an event, unless the queue is closed.
    pub(super) async fn tell(&self, event: Event) {
        self.0.send(event).await.ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_run_knows_its_own_services() {
        let (run, other) = (BenchRun::begin(7), BenchRun::begin(8));
        assert_eq!(run.name(12), "bench-00000007-12");
        assert_eq!(run.service(&run.name(12)), Some(12));
        assert_eq!(other.service(&run.name(12)), None);
        for name in ["", "web", "bench-00000007", "bench-00000007-", "bench-00000007-x"] {
            assert_eq!(run.service(name), None, "{name}");
        }
    }
}
