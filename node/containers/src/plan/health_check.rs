//! Translates the health check of a spec.

use bollard::models::HealthConfig;
use node_task_inputs::values::milliseconds;
use protocol::wire;

use super::list;

const NANOSECONDS_PER_MILLISECOND: i64 = 1_000_000;

/// Returns the health check. What it leaves out comes from the image.
pub(super) fn health_check(health: &wire::HealthConfig) -> HealthConfig {
    HealthConfig {
        test: list(health.test.clone()),
        interval: nanoseconds(health.interval.as_ref()),
        timeout: nanoseconds(health.timeout.as_ref()),
        retries: (health.retries > 0).then_some(health.retries.into()),
        start_period: nanoseconds(health.start_period.as_ref()),
        start_interval: nanoseconds(health.start_interval.as_ref()),
    }
}

/// Converts a duration; the engine accepts none below a millisecond.
fn nanoseconds(period: Option<&prost_types::Duration>) -> Option<i64> {
    let milliseconds = i64::try_from(period.map_or(0, milliseconds)).unwrap_or(i64::MAX);
    (milliseconds > 0).then(|| milliseconds.saturating_mul(NANOSECONDS_PER_MILLISECOND))
}
