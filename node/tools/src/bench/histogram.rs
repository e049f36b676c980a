//! A histogram of durations. Its size does not depend on their number.

use std::time::Duration;

/// A histogram of durations in microseconds, each to three digits.
#[derive(Debug)]
pub(super) struct Histogram(hdrhistogram::Histogram<u64>);

impl Default for Histogram {
    fn default() -> Self {
        Self(hdrhistogram::Histogram::new(3).expect("up to five digits are allowed"))
    }
}

impl Histogram {
    pub(super) fn add(&mut self, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.0.record(micros).expect("it grows with its values");
    }

    pub(super) fn count(&self) -> u64 {
        self.0.len()
    }

    pub(super) fn most(&self) -> Duration {
        Duration::from_micros(self.0.max())
    }

    /// Returns the duration that `percent` of all durations do not exceed.
    pub(super) fn percentile(&self, percent: f64) -> Duration {
        Duration::from_micros(self.0.value_at_percentile(percent))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_those_of_the_times() {
        let mut times = Histogram::default();
        assert_eq!([times.percentile(99.0), times.most()], [Duration::ZERO; 2], "there are none");
        for milliseconds in 1..=100 {
            times.add(Duration::from_millis(milliseconds));
        }
        for (percent, expected) in [(1.0, 1_000), (50.0, 50_000), (99.0, 99_000)] {
            let found = times.percentile(percent).as_micros();
            assert!((expected..=expected + expected / 1000).contains(&found), "{percent}: {found}");
        }
        assert_eq!((times.count(), times.most().as_millis()), (100, 100));
    }
}
