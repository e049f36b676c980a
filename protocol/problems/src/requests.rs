//! When the failed HTTP requests of a service are a problem.

use protocol::swarm::HttpTraffic;

/// From this share of failed requests, a service has a problem. The alert `SwarmHttpErrors` has the same threshold.
const FAILED_PERCENT_MIN: u64 = 5;

/// Fewer failures beside successful requests are no problem of a service.
const FAILURES_MIN: u64 = 3;

/// Whether the failures are more than a slip, even on a site with few visitors.
pub fn has_many_failures(traffic: &HttpTraffic) -> bool {
    traffic.errors >= FAILURES_MIN.min(traffic.requests())
}

/// Returns a warning if many recent requests of a service have failed, whatever the cause.
pub fn failed_requests(traffic: &HttpTraffic) -> Option<String> {
    let requests = traffic.requests();
    let errors = traffic.errors;
    let percent = errors.saturating_mul(100).checked_div(requests)?;

    (percent >= FAILED_PERCENT_MIN)
        .then(|| format!("{errors} of {requests} HTTP requests have failed in the last 30s"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_frequent_failures_of_requests_cause_a_warning() {
        let traffic = |errors| HttpTraffic { errors, buckets: vec![100], ..HttpTraffic::default() };

        assert_eq!(failed_requests(&HttpTraffic::default()), None);
        assert_eq!(failed_requests(&traffic(4)), None);
        assert!(failed_requests(&traffic(5)).unwrap().starts_with("5 of 100 "));
    }
}
