//! The metrics of the HTTP proxy of this node. No label comes from a request, so clients cannot
//! create new series.

use prometheus::proto::{Bucket, Histogram, Metric, MetricType};
use protocol::{
    http::BUCKETS_MS,
    swarm::{HttpTraffic, ProxyStatus},
};

use super::families::{MetricFamilies, counter, gauge, label};

const MILLIS_PER_SECOND: f64 = 1e3;
const MICROS_PER_SECOND: f64 = 1e6;

/// Returns the proxy's part of the page. `days_until` converts a Unix time into days from now.
pub(super) fn text(status: &ProxyStatus, days_until: impl Fn(i64) -> f64) -> String {
    let mut page = MetricFamilies::default();
    add_traffic(&mut page, status);

    let expiries =
        status.expiries.iter().map(|(host, end)| gauge(&[("host", host)], days_until(*end)));
    page.gauges(
        "swarm_http_certificate_expiry_days",
        "Days until the certificate of a host expires",
        expiries,
    );
    page.text()
}

/// Adds the responses, errors, open requests and durations of each route.
fn add_traffic(page: &mut MetricFamilies, status: &ProxyStatus) {
    let mut responses = Vec::new();
    let mut errors = Vec::new();
    let mut active = Vec::new();
    let mut durations = Vec::new();
    for (route, traffic) in &status.routes {
        let service_label = ("service", traffic.service.as_str());
        let route_label = ("route", route.as_str());
        for (code, count) in &traffic.codes {
            let labels = [service_label, route_label, ("code", &code.to_string())];
            responses.push(counter(&labels, *count as f64));
        }

        let labels = [service_label, route_label];
        errors.push(counter(&labels, traffic.errors as f64));
        active.push(gauge(&labels, traffic.active as f64));
        // A histogram has many series, which an unused route does not need.
        if traffic.requests() > 0 {
            durations.push(duration_histogram(&labels, traffic));
        }
    }

    page.counters("swarm_http_requests_total", "Responses of a route, by status", responses);
    page.counters(
        "swarm_http_errors_total",
        "Server errors of HTTP and gRPC, and responses that broke off",
        errors,
    );
    page.gauges("swarm_http_active_requests", "Requests and WebSockets that are open", active);
    page.family(
        MetricType::HISTOGRAM,
        "swarm_http_request_duration_seconds",
        "Time until the headers of a response",
        durations,
    );
}

/// Converts the proxy's counts of durations into a histogram, whose buckets are cumulative.
fn duration_histogram(labels: &[(&str, &str)], traffic: &HttpTraffic) -> Metric {
    let mut buckets = Vec::with_capacity(BUCKETS_MS.len());
    let mut cumulative_count = 0_u64;
    for (end_ms, count) in BUCKETS_MS.iter().zip(&traffic.buckets) {
        cumulative_count = cumulative_count.saturating_add(*count);
        let mut bucket = Bucket::default();
        bucket.set_upper_bound(*end_ms as f64 / MILLIS_PER_SECOND);
        bucket.set_cumulative_count(cumulative_count);
        buckets.push(bucket);
    }

    let mut histogram = Histogram::default();
    histogram.set_bucket(buckets);
    histogram.set_sample_count(traffic.requests());
    histogram.set_sample_sum(traffic.micros as f64 / MICROS_PER_SECOND);

    let mut metric = Metric::from_label(labels.iter().map(label).collect());
    metric.set_histogram(histogram);
    metric
}
