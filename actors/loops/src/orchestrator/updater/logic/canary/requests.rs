//! What the HTTP requests of a service say about its canaries.

use std::ops::RangeInclusive;

use protocol::swarm::ServiceLoad;

use crate::orchestrator::meter::MeasuredRequests;

/// Fewer errors roll nothing back.
const ERRORS_MIN: u64 = 5;

/// The quantile of the normal distribution for the confidence of one look. The judge looks every second, and chance gets
/// a try each time, so one look needs far more than the 99% that a whole trial should have.
const Z: f64 = 3.3;

/// By how much the canaries' share of answers with 4xx may exceed that of the old tasks. Visitors cause such answers too,
/// and each stays with one version, so only a large gap counts.
const REJECTIONS_MARGIN: f64 = 0.5;

/// How many of some requests have failed in one way.
#[derive(Clone, Copy)]
struct Share {
    failed: u64,
    requests: u64,
}

impl Share {
    fn rate(self) -> f64 {
        self.failed as f64 / self.requests.max(1) as f64
    }

    /// Returns the true rates that fit the counts: the Wilson score interval, for the confidence that `Z` stands for. With
    /// few requests it is wide, so that bad luck rolls nothing back.
    fn plausible_rates(self) -> RangeInclusive<f64> {
        // Without requests, as for old tasks after a switch of all traffic, there is nothing to excuse errors.
        if self.requests == 0 {
            return 0.0..=0.0;
        }

        let failed = self.failed as f64;
        let requests = self.requests as f64;
        let center = failed + Z * Z / 2.0;
        let spread = Z * (failed * (requests - failed) / requests + Z * Z / 4.0).sqrt();
        (center - spread) / (requests + Z * Z)..=(center + spread) / (requests + Z * Z)
    }

    /// Whether this rate exceeds another by over `margin`, beyond what chance explains in both (Newcombe's interval).
    fn surely_exceeds(self, other: Self, margin: f64) -> bool {
        let may_be_lower_by = self.rate() - self.plausible_rates().start();
        let other_may_be_higher_by = other.plausible_rates().end() - other.rate();

        // `hypot` would make the program need glibc 2.35.
        let uncertainty = (may_be_lower_by.powi(2) + other_may_be_higher_by.powi(2)).sqrt();
        let lowest_gap = self.rate() - other.rate() - uncertainty;
        self.failed >= ERRORS_MIN && lowest_gap > margin
    }
}

/// Whether the canaries fail more requests than the old tasks by over `margin`, or reject far more. A true result rolls
/// the update back, so a few errors are never enough.
pub(super) fn has_more_errors(load: &ServiceLoad, margin: f64) -> bool {
    let of_canaries = |failed| Share { failed, requests: load.canary_requests };
    let of_old_tasks = |failed| Share { failed, requests: load.old_requests };

    let fail_more =
        of_canaries(load.canary_errors).surely_exceeds(of_old_tasks(load.old_errors), margin);
    let rejections_margin = margin.max(REJECTIONS_MARGIN);
    let reject_more = load.old_requests > 0
        && of_canaries(load.canary_rejections)
            .surely_exceeds(of_old_tasks(load.old_rejections), rejections_margin);
    fail_more || reject_more
}

/// Returns a reason to delay the promotion of canaries that have not provably failed: a proxy has not
/// reported, or the canaries have got requests and have answered none successfully.
pub(super) fn promotion_obstacle(requests: &MeasuredRequests) -> Option<String> {
    if let Some(node) = &requests.silent_node {
        return Some(format!("missing measurements from node {node}"));
    }

    let load = &requests.sum;
    // Attempts also count the requests that are still unanswered, or that a starting canary has
    // refused.
    let were_asked = load.canary_errors > 0 || load.canary_attempts > 0;
    let never_succeeded = load.canary_errors == load.canary_requests;
    // If the old tasks mostly fail too, the new spec is not to blame.
    let old_tasks_work = load.old_errors <= load.old_requests / 2;
    if were_asked && never_succeeded && old_tasks_work {
        return Some("canaries that have answered none of their requests".to_owned());
    }

    let canary_failures = load.canary_errors.saturating_add(load.canary_rejections);
    let only_rejected = load.canary_rejections > 0 && canary_failures >= load.canary_requests;
    let old_failures = load.old_errors.saturating_add(load.old_rejections);
    if only_rejected && old_failures <= load.old_requests / 2 {
        return Some("canaries that have answered all their requests with 4xx".to_owned());
    }
    None
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    use super::*;

    const MARGIN: f64 = 0.01;
    const FLAWLESS_OLD_TASKS: ErrorRate = ErrorRate { errors: 0, requests: 1000 };

    struct ErrorRate {
        errors: u64,
        requests: u64,
    }

    /// The requests to canaries and to old tasks, with an answer from every proxy.
    fn measured(canaries: ErrorRate, old_tasks: ErrorRate) -> MeasuredRequests {
        let sum = ServiceLoad {
            canary_errors: canaries.errors,
            canary_requests: canaries.requests,
            old_errors: old_tasks.errors,
            old_requests: old_tasks.requests,
            ..Default::default()
        };
        MeasuredRequests { sum, silent_node: None }
    }

    /// The traffic of a service during its trials, in which a third of the requests goes to the canaries.
    #[derive(Clone, Copy, Debug)]
    struct Traffic {
        requests_per_second: u32,
        seconds: u32,
        old_error_rate: f64,
        canary_error_rate: f64,
    }

    /// Returns how many of some trials the judge rolls back if it looks every second.
    fn rollbacks(traffic: Traffic, trials: usize) -> usize {
        let random = &mut StdRng::seed_from_u64(1);
        let mut is_rolled_back = || {
            let mut load = ServiceLoad::default();
            (0..traffic.seconds).any(|_| {
                for _ in 0..traffic.requests_per_second {
                    if random.random_ratio(1, 3) {
                        load.canary_requests += 1;
                        load.canary_errors +=
                            u64::from(random.random_bool(traffic.canary_error_rate));
                    } else {
                        load.old_requests += 1;
                        load.old_errors += u64::from(random.random_bool(traffic.old_error_rate));
                    }
                }
                has_more_errors(&load, MARGIN)
            })
        };
        (0..trials).filter(|_| is_rolled_back()).count()
    }

    #[test]
    fn equal_versions_roll_back_in_less_than_one_of_a_hundred_updates() {
        for (requests_per_second, seconds) in [(2, 60), (10, 60), (50, 60), (3, 600)] {
            let traffic = Traffic {
                requests_per_second,
                seconds,
                old_error_rate: 0.05,
                canary_error_rate: 0.05,
            };

            let count = rollbacks(traffic, 1000);

            assert!(count < 10, "{count} of 1000 with {traffic:?}");
        }
    }

    #[test]
    fn bad_canary_is_caught_within_its_minute() {
        for (requests_per_second, old_error_rate, canary_error_rate) in
            [(1, 0.05, 1.0), (10, 0.05, 0.3), (10, 0.0, 0.2), (100, 0.05, 0.12)]
        {
            let traffic =
                Traffic { requests_per_second, seconds: 60, old_error_rate, canary_error_rate };

            assert_eq!(rollbacks(traffic, 200), 200, "{traffic:?}");
        }
    }

    fn with_rejections(canary_requests: u64, old_rejections: u64) -> MeasuredRequests {
        let mut requests =
            measured(ErrorRate { errors: 0, requests: canary_requests }, FLAWLESS_OLD_TASKS);
        requests.sum.canary_rejections = canary_requests;
        requests.sum.old_rejections = old_rejections;
        requests
    }

    #[test]
    fn canaries_that_only_answer_with_404_wait_and_then_fail() {
        assert!(promotion_obstacle(&with_rejections(3, 50)).is_some());
        assert!(has_more_errors(&with_rejections(20, 50).sum, MARGIN));
    }

    #[test]
    fn canaries_may_reject_what_the_old_tasks_reject() {
        let requests = with_rejections(500, 990);

        assert!(!has_more_errors(&requests.sum, MARGIN));
        assert!(promotion_obstacle(&requests).is_none());
    }

    /// A service that gets few requests must still be able to finish its update.
    #[test]
    fn canaries_without_requests_pass() {
        let requests = measured(ErrorRate { errors: 0, requests: 0 }, FLAWLESS_OLD_TASKS);

        assert!(!has_more_errors(&requests.sum, MARGIN));
        assert!(promotion_obstacle(&requests).is_none());
    }

    #[test]
    fn four_errors_without_a_success_only_delay_the_promotion() {
        // One error fewer than `ERRORS_MIN`, from which canaries can fail.
        let requests = measured(ErrorRate { errors: 4, requests: 4 }, FLAWLESS_OLD_TASKS);

        assert!(!has_more_errors(&requests.sum, MARGIN));
        assert!(promotion_obstacle(&requests).is_some());
    }

    #[test]
    fn five_errors_without_a_success_fail() {
        // Exactly `ERRORS_MIN` errors, from which canaries can fail.
        let requests = measured(ErrorRate { errors: 5, requests: 5 }, FLAWLESS_OLD_TASKS);

        assert!(has_more_errors(&requests.sum, MARGIN));
        assert!(promotion_obstacle(&requests).is_some());
    }

    #[test]
    fn rate_that_may_exceed_the_margin_by_chance_passes() {
        // With 25 errors in 1000, the true gap may be just within the `MARGIN` of 1%.
        let requests = measured(ErrorRate { errors: 25, requests: 1000 }, FLAWLESS_OLD_TASKS);

        assert!(!has_more_errors(&requests.sum, MARGIN));
        assert!(promotion_obstacle(&requests).is_none());
    }

    #[test]
    fn rate_that_surely_exceeds_the_margin_fails() {
        let requests = measured(ErrorRate { errors: 28, requests: 1000 }, FLAWLESS_OLD_TASKS);

        assert!(has_more_errors(&requests.sum, MARGIN));
        assert!(promotion_obstacle(&requests).is_none());
    }

    /// The canaries fail 22% of their requests and the old tasks 20%. With 1000 requests, chance explains
    /// that gap.
    #[test]
    fn high_rate_near_that_of_the_old_tasks_passes() {
        let requests = measured(
            ErrorRate { errors: 220, requests: 1000 },
            ErrorRate { errors: 200, requests: 1000 },
        );

        assert!(!has_more_errors(&requests.sum, MARGIN));
        assert!(promotion_obstacle(&requests).is_none());
    }

    #[test]
    fn canaries_pass_if_the_old_tasks_fail_every_request_too() {
        let requests = measured(
            ErrorRate { errors: 9, requests: 9 },
            ErrorRate { errors: 1000, requests: 1000 },
        );

        assert!(!has_more_errors(&requests.sum, MARGIN));
        assert!(promotion_obstacle(&requests).is_none());
    }
}
