//! The counters of the proxy: gauges of what is in use, the totals of each route, and each
//! service's recent traffic, which is the difference to an earlier sample.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{
            AtomicU64, AtomicUsize,
            Ordering::{Relaxed, SeqCst},
        },
    },
    time::Duration,
};

use http::StatusCode;
use protocol::{http::BUCKETS_MS, swarm::HttpTraffic, usage::SAMPLE_INTERVAL};
use tokio::time::Instant;

/// How many samples the recent traffic covers.
const SAMPLES_MAX: usize = 6;

/// The statuses that have a counter. A higher status counts as the last one.
const STATUS_MIN: u16 = 100;
const STATUS_MAX: u16 = 599;
const STATUS_COUNT: usize = (STATUS_MAX - STATUS_MIN + 1) as usize;

const MICROS_PER_MILLI: u64 = 1000;

/// Counts what is in use. Clones share the count.
#[derive(Clone, Default)]
pub(crate) struct Gauge {
    count: Arc<AtomicUsize>,
}

/// Counts in a gauge until it is dropped.
pub(crate) struct GaugeUnit {
    gauge: Gauge,
}

impl Gauge {
    pub(crate) fn get(&self) -> usize {
        self.count.load(SeqCst)
    }

    /// Adds one to the count, until the result is dropped.
    pub(crate) fn add(&self) -> GaugeUnit {
        self.count.fetch_add(1, SeqCst);
        GaugeUnit { gauge: self.clone() }
    }
}

impl Drop for GaugeUnit {
    /// Takes this unit out of the count, so that cancelled and failed work stops counting too.
    fn drop(&mut self) {
        self.gauge.count.fetch_sub(1, SeqCst);
    }
}

/// The traffic of one route since the proxy has learnt of it.
pub(crate) struct RouteCounters {
    /// The responses with each status, from [`STATUS_MIN`] on.
    codes: [AtomicU64; STATUS_COUNT],
    /// The histogram of latencies. The last bucket has no upper bound.
    buckets: [AtomicU64; BUCKETS_MS.len() + 1],
    /// The sum of all latencies.
    micros: AtomicU64,
    pub(crate) errors: AtomicU64,
    pub(crate) active: Gauge,
}

impl Default for RouteCounters {
    /// Starts at zero. This cannot be derived, because arrays of more than 32 items have no
    /// `Default`.
    fn default() -> Self {
        Self {
            codes: [const { AtomicU64::new(0) }; _],
            buckets: [const { AtomicU64::new(0) }; _],
            micros: AtomicU64::new(0),
            errors: AtomicU64::new(0),
            active: Gauge::default(),
        }
    }
}

impl RouteCounters {
    /// Counts a response by its status, and by the time until its headers.
    pub(crate) fn record(&self, status: StatusCode, latency: Duration) {
        let status_index = usize::from(status.as_u16().min(STATUS_MAX) - STATUS_MIN);
        self.codes[status_index].fetch_add(1, Relaxed);

        let micros = latency.as_micros() as u64;
        let bucket = BUCKETS_MS.partition_point(|end_ms| end_ms * MICROS_PER_MILLI < micros);
        self.buckets[bucket].fetch_add(1, Relaxed);
        self.micros.fetch_add(micros, Relaxed);
    }

    /// Returns the counts. It skips the hundreds of status counters of a route without responses.
    pub(crate) fn read(&self) -> HttpTraffic {
        let buckets = Vec::from_iter(self.buckets.iter().map(|bucket| bucket.load(Relaxed)));
        let has_responses = buckets.iter().any(|count| *count > 0);

        HttpTraffic {
            codes: if has_responses { self.responses_by_status() } else { BTreeMap::new() },
            buckets,
            errors: self.errors.load(Relaxed),
            micros: self.micros.load(Relaxed),
            active: self.active.get() as u64,
            ..HttpTraffic::default()
        }
    }

    /// Returns the number of responses for each status that has occurred.
    fn responses_by_status(&self) -> BTreeMap<u32, u64> {
        let statuses = u32::from(STATUS_MIN)..;
        let counts = self.codes.iter().map(|counter| counter.load(Relaxed));
        statuses.zip(counts).filter(|(_, count)| *count > 0).collect()
    }
}

/// Traffic by the ID of its service.
type ServiceTraffic = BTreeMap<String, HttpTraffic>;

struct TrafficSample {
    time: Instant,
    totals: ServiceTraffic,
}

/// Earlier totals of each service, from the oldest to the newest.
#[derive(Default)]
pub(crate) struct RecentTraffic {
    samples: VecDeque<TrafficSample>,
}

impl RecentTraffic {
    /// Takes the totals of all routes, and returns each service's traffic since the oldest sample.
    pub(crate) fn record<'t>(
        &mut self,
        routes: impl Iterator<Item = &'t HttpTraffic>,
    ) -> ServiceTraffic {
        let now = Instant::now();
        let mut services = sum_by_service(routes);
        self.sample_if_due(now, &services);

        let oldest = &self.samples[0];
        // The first sample has the age zero, and the rate must not be divided by zero.
        let seconds = (now - oldest.time).as_secs_f64().max(1.0);
        for (id, traffic) in &mut services {
            if let Some(earlier) = oldest.totals.get(id) {
                traffic.subtract(earlier);
            }
            traffic.rate = traffic.requests() as f64 / seconds;
        }
        services
    }

    /// Stores `totals` as a sample, at most once per interval, so that the few kept samples cover
    /// the same time even if the daemon asks often.
    fn sample_if_due(&mut self, now: Instant, totals: &ServiceTraffic) {
        let is_due = self.samples.back().is_none_or(|newest| now - newest.time >= SAMPLE_INTERVAL);
        if !is_due {
            return;
        }

        if self.samples.len() > SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(TrafficSample { time: now, totals: totals.clone() });
    }
}

/// Adds up the routes of each service. Services that have had no request are left out.
fn sum_by_service<'t>(routes: impl Iterator<Item = &'t HttpTraffic>) -> ServiceTraffic {
    let mut services = ServiceTraffic::new();
    for route in routes.filter(|route| route.requests() + route.active > 0) {
        services.entry(route.service_id.clone()).or_default().add(route);
    }
    services
}
