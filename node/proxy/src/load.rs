//! Measures the concurrent requests of autoscaled services, and for how long each service has been
//! idle.
//!
//! Each service has one atomic word. Its low bits count the open requests, and its high bits sum up
//! the end times minus the start times of all requests. A shifted time is a number of microseconds
//! that has been moved into those high bits.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use protocol::swarm::ServiceLoad;
use tokio::time::Instant;

/// The time over which open requests are averaged, and that between two samples.
const WINDOW: Duration = Duration::from_secs(30);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// How many bits of a [`BusyTime`] count open requests: enough for more than a proxy takes.
const COUNT_BITS: u32 = 20;
const COUNT_MASK: u64 = (1 << COUNT_BITS) - 1;

/// The sum of the durations of requests, open ones included. Unlike a sampled gauge, it does not
/// miss short requests between two samples.
///
/// One atomic word has two parts, so that threads change both together without a lock. The low
/// [`COUNT_BITS`] count the open requests. The high bits have the sum of all end times minus the
/// sum of all start times, in microseconds that wrap.
#[derive(Clone, Default)]
pub(crate) struct BusyTime {
    word: Arc<AtomicU64>,
}

/// Counts in a [`BusyTime`] until it is dropped.
pub(crate) struct OpenRequest {
    busy: BusyTime,
}

/// Returns the present time in microseconds, shifted into the high bits of a [`BusyTime`].
fn shifted_now() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    (START.elapsed().as_micros() as u64) << COUNT_BITS
}

impl BusyTime {
    /// Begins a request: adds one to the count, and subtracts the start time from the sum.
    pub(crate) fn begin(&self) -> OpenRequest {
        self.word.fetch_add(1_u64.wrapping_sub(shifted_now()), Relaxed);
        OpenRequest { busy: self.clone() }
    }

    pub(crate) fn has_open_requests(&self) -> bool {
        self.word.load(Relaxed) & COUNT_MASK > 0
    }

    /// Returns the sum of all durations as if the open requests ended now. The sum stays in the
    /// high bits, so that the difference of two sums wraps correctly.
    fn shifted_sum(&self) -> u64 {
        let word = self.word.load(Relaxed);
        let open_requests = word & COUNT_MASK;
        let ends_minus_starts = word & !COUNT_MASK;

        let missing_ends = open_requests.wrapping_mul(shifted_now());
        ends_minus_starts.wrapping_add(missing_ends)
    }
}

impl Drop for OpenRequest {
    /// Ends the request: adds the end time to the sum, and subtracts one from the count.
    fn drop(&mut self) {
        self.busy.word.fetch_add(shifted_now().wrapping_sub(1), Relaxed);
    }
}

/// The requests of an autoscaled service.
#[derive(Clone, Default)]
pub(crate) struct ServiceActivity {
    /// All requests, also those that wait for a task. They wake the service and keep it awake.
    pub(crate) open: BusyTime,
    /// The requests that a task has. Only these are load: more tasks of a release that does not start would not help.
    pub(crate) at_tasks: BusyTime,
}

/// One reading of a [`ServiceActivity`], in shifted times.
#[derive(Clone, Copy)]
struct BusySample {
    time: Instant,
    open: u64,
    at_tasks: u64,
}

/// The recent readings of one service.
struct BusyHistory {
    /// The samples from the oldest to the newest. There is always one.
    samples: VecDeque<BusySample>,
    last_busy_at: Instant,
}

impl BusyHistory {
    fn new(first: BusySample) -> Self {
        Self { samples: [first].into(), last_busy_at: first.time }
    }

    /// Notes whether the service has been busy, and moves the window forward to `current`.
    fn record(&mut self, current: BusySample) {
        let newest = *self.samples.back().expect("a history has a sample");
        if current.open != newest.open {
            self.last_busy_at = current.time;
        }

        // The newest sample stays at any age, because an average needs a start.
        self.samples
            .retain(|sample| current.time - sample.time <= WINDOW || sample.time == newest.time);
        if current.time - newest.time >= SAMPLE_INTERVAL {
            self.samples.push_back(current);
        }
    }

    /// Returns the average number of open requests since the oldest sample: the time that all
    /// requests have taken, divided by the time that has passed.
    fn average_concurrency(&self, current: BusySample) -> f64 {
        let oldest = self.samples[0];
        let shifted_growth = current.at_tasks.wrapping_sub(oldest.at_tasks).cast_signed();
        // A request that ends during a reading can make the sum go back a little.
        let busy_micros = shifted_growth.max(0) >> COUNT_BITS;

        let elapsed = (current.time - oldest.time).max(SAMPLE_INTERVAL);
        busy_micros as f64 / elapsed.as_micros() as f64
    }
}

/// The recent readings of each autoscaled service, by its ID.
#[derive(Default)]
pub(crate) struct RecentLoads {
    histories: BTreeMap<String, BusyHistory>,
}

impl RecentLoads {
    /// Adds the average number of open requests and the idle time of these services to `loads`, and
    /// forgets the history of all other services.
    pub(crate) fn record<'s>(
        &mut self,
        services: impl Iterator<Item = (&'s String, &'s ServiceActivity)>,
        loads: &mut BTreeMap<String, ServiceLoad>,
    ) {
        let mut earlier = std::mem::take(&mut self.histories);
        let now = Instant::now();

        for (id, activity) in services {
            let current = BusySample {
                time: now,
                open: activity.open.shifted_sum(),
                at_tasks: activity.at_tasks.shifted_sum(),
            };
            let mut history = earlier.remove(id).unwrap_or_else(|| BusyHistory::new(current));
            history.record(current);

            let load = loads.entry(id.clone()).or_default();
            load.concurrent = history.average_concurrency(current);
            load.idle_seconds = (now - history.last_busy_at).as_secs_f64();
            self.histories.insert(id.clone(), history);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[derive(Default)]
    struct SampledService {
        activity: ServiceActivity,
        recent: RecentLoads,
        /// How many requests are open during the first half of each second.
        short_requests: usize,
    }

    impl SampledService {
        /// Returns a service that has had one long request, and four short ones per second, for
        /// more than a window, with its load at that time. All requests have just ended.
        async fn after_busy_window() -> (Self, ServiceLoad) {
            let mut service = Self { short_requests: 4, ..Self::default() };
            let _long_request = service.begin_at_a_task();
            let load = service.load_after_seconds(40).await;

            service.short_requests = 0;
            (service, load)
        }

        fn begin_at_a_task(&self) -> [OpenRequest; 2] {
            [self.activity.open.begin(), self.activity.at_tasks.begin()]
        }

        /// Takes a sample at the end of each second, and returns the last load.
        async fn load_after_seconds(&mut self, seconds: u32) -> ServiceLoad {
            let id = "web".to_owned();
            let mut loads = BTreeMap::new();
            for _ in 0..seconds {
                let requests =
                    Vec::from_iter((0..self.short_requests).map(|_| self.begin_at_a_task()));
                advance(SAMPLE_INTERVAL / 2).await;
                drop(requests);
                advance(SAMPLE_INTERVAL / 2).await;

                self.recent.record([(&id, &self.activity)].into_iter(), &mut loads);
            }
            loads.remove(&id).unwrap()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn open_requests_and_those_between_samples_count() {
        let (_, load) = SampledService::after_busy_window().await;

        assert_eq!(load.concurrent, 3.0, "one request all the time, and four half of the time");
        assert_eq!(load.idle_seconds, 0.0);
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_request_keeps_a_service_awake_and_is_no_load() {
        let mut service = SampledService::default();
        let _waiting = service.activity.open.begin();

        let load = service.load_after_seconds(40).await;

        assert_eq!(load.concurrent, 0.0);
        assert_eq!(load.idle_seconds, 0.0);
    }

    #[tokio::test(start_paused = true)]
    async fn load_of_an_idle_service_falls_to_zero_within_the_window() {
        let (mut service, _) = SampledService::after_busy_window().await;

        // The busy service had a load of 3. After 10 of the window's 30 seconds, two thirds remain.
        let after_a_third = service.load_after_seconds(10).await;
        assert_eq!(after_a_third.concurrent, 2.0);
        assert_eq!(after_a_third.idle_seconds, 10.0);

        let after_the_window = service.load_after_seconds(20).await;
        assert_eq!(after_the_window.concurrent, 0.0);
        assert_eq!(after_the_window.idle_seconds, 30.0);
    }
}
