//! What the HTTP requests of a service say about its canaries.

use protocol::swarm::ServiceLoad;

use crate::orchestrator::meter::MeasuredRequests;

/// Fewer errors roll nothing back.
const ERRORS_MIN: u64 = 5;

/// The quantile of the normal distribution for a confidence of 99%.
const Z: f64 = 2.576;

/// Whether the error rate of the canaries exceeds that of the old tasks by over `margin`, beyond what
/// chance explains. A true result rolls the update back, so a few errors are never enough.
pub(super) fn has_more_errors(load: &ServiceLoad, margin: f64) -> bool {
    if load.canary_errors < ERRORS_MIN {
        return false;
    }

    let canary_rate = lowest_plausible_rate(load.canary_errors as f64, load.canary_requests as f64);
    let old_rate = load.old_errors as f64 / load.old_requests.max(1) as f64;
    canary_rate > old_rate + margin
}

/// Returns the lowest true error rate that fits the observed counts: the lower end of the Wilson score
/// interval, for the confidence that `Z` stands for. With few requests the result lies far below the
/// observed rate, so that bad luck rolls nothing back.
fn lowest_plausible_rate(errors: f64, requests: f64) -> f64 {
    let center = errors + Z * Z / 2.0;
    let spread = Z * (errors * (requests - errors) / requests + Z * Z / 4.0).sqrt();
    (center - spread) / (requests + Z * Z)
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
    None
}

#[cfg(test)]
mod tests {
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
        // With 18 errors in 1000, the true rate may be as low as 0.99%, just within the `MARGIN` of 1%.
        let requests = measured(ErrorRate { errors: 18, requests: 1000 }, FLAWLESS_OLD_TASKS);

        assert!(!has_more_errors(&requests.sum, MARGIN));
        assert!(promotion_obstacle(&requests).is_none());
    }

    #[test]
    fn rate_that_surely_exceeds_the_margin_fails() {
        // With 19 errors in 1000, the lowest plausible rate is 1.06%, just above the `MARGIN` of 1%.
        let requests = measured(ErrorRate { errors: 19, requests: 1000 }, FLAWLESS_OLD_TASKS);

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
