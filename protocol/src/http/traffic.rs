//! Sums and differences of the counters of proxies, and the figures that users see of them.

use crate::swarm::HttpTraffic;

/// The upper ends of the buckets of response times. One more bucket follows.
pub const BUCKETS_MS: [u64; 13] =
    [1, 2, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 10_000, 60_000];

impl HttpTraffic {
    /// Returns the number of answered requests. Each is counted in the bucket of its response time.
    pub fn requests(&self) -> u64 {
        self.buckets.iter().copied().fold(0, u64::saturating_add)
    }

    /// Adds the traffic of another route or node. The counts by HTTP status (`codes`) are not added.
    pub fn add(&mut self, other: &Self) {
        self.combine(other, u64::saturating_add);
        self.active = self.active.saturating_add(other.active);
        self.rate += other.rate;
    }

    /// Keeps what was counted since an earlier reading.
    pub fn subtract(&mut self, earlier: &Self) {
        self.combine(earlier, u64::saturating_sub);
    }

    /// Adds or subtracts, by `operation`, the counters that only grow: the requests in each bucket of
    /// response times, the errors and the total time. Missing buckets, as in a default value, count as
    /// zero.
    fn combine(&mut self, other: &Self, operation: fn(u64, u64) -> u64) {
        self.buckets.resize(BUCKETS_MS.len() + 1, 0);
        for (count, other_count) in self.buckets.iter_mut().zip(&other.buckets) {
            *count = operation(*count, *other_count);
        }

        self.errors = operation(self.errors, other.errors);
        self.micros = operation(self.micros, other.micros);
    }

    /// Formats the rate, the share of errors, and the median and 99th percentile of response times.
    pub fn figures(&self) -> [String; 4] {
        // The share is at most 100%, and 0% without requests.
        let total = self.requests().max(self.errors).max(1);
        let error_percent = 100.0 * self.errors as f64 / total as f64;

        [
            format!("{:.1}/s", self.rate),
            format!("{error_percent:.1}%"),
            self.format_percentile(50),
            self.format_percentile(99),
        ]
    }

    /// Formats the time within which `percent` of the requests were answered, as the upper end of a
    /// bucket of response times, such as `<25ms`. Returns `-` without requests.
    fn format_percentile(&self, percent: u64) -> String {
        let rank = self.requests().saturating_mul(percent).div_ceil(100);
        if rank == 0 {
            return "-".to_owned();
        }

        let mut answered = 0_u64;
        for (count, end_ms) in self.buckets.iter().zip(BUCKETS_MS) {
            answered = answered.saturating_add(*count);
            if answered >= rank {
                return format!("<{end_ms}ms");
            }
        }
        // The percentile lies beyond the last of `BUCKETS_MS`, which is one minute.
        ">1m".to_owned()
    }
}
