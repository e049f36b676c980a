//! Translates the health check of a spec.

use node_shim::HealthCheck;
use node_task_inputs::values::milliseconds;
use protocol::wire;

use super::unsupported_spec::UnsupportedSpec;

/// Defaults of health checks, the same as in container engines.
const INTERVAL_MS: u64 = 30_000;
const TIMEOUT_MS: u64 = 30_000;
const START_INTERVAL_MS: u64 = 5_000;
const RETRIES: u32 = 3;

/// The shell that runs `CMD-SHELL` health checks.
const SHELL: [&str; 2] = ["/bin/sh", "-c"];

/// Returns the health check, or `None` if the spec has no test.
pub(super) fn health_check(
    health: &wire::HealthConfig,
) -> Result<Option<HealthCheck>, UnsupportedSpec> {
    let refused = || Err(UnsupportedSpec::HealthTest(health.test.clone()));
    let command = match health.test.split_first() {
        None => return Ok(None),
        Some((kind, words)) => match kind.as_str() {
            "NONE" => return Ok(None),
            "CMD" | "CMD-SHELL" if words.is_empty() => return refused(),
            "CMD" => words.to_vec(),
            "CMD-SHELL" => SHELL.map(str::to_owned).into_iter().chain([words.join(" ")]).collect(),
            _ => return refused(),
        },
    };
    let period = |period: &Option<prost_types::Duration>, usual| {
        Some(period.as_ref().map_or(0, milliseconds)).filter(|period| *period > 0).unwrap_or(usual)
    };
    Ok(Some(HealthCheck {
        command,
        interval_ms: period(&health.interval, INTERVAL_MS),
        timeout_ms: period(&health.timeout, TIMEOUT_MS),
        start_period_ms: period(&health.start_period, 0),
        start_interval_ms: period(&health.start_interval, START_INTERVAL_MS),
        retries: u32::try_from(health.retries).ok().filter(|n| *n > 0).unwrap_or(RETRIES),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(words: &[&str]) -> Vec<String> {
        words.iter().map(|word| (*word).to_owned()).collect()
    }

    #[test]
    fn health_checks_and_their_defaults() {
        let health = |test: &[&str]| wire::HealthConfig { test: texts(test), ..Default::default() };
        let usual = |command: &[&str]| HealthCheck {
            command: texts(command),
            interval_ms: 30_000,
            timeout_ms: 30_000,
            start_period_ms: 0,
            start_interval_ms: 5_000,
            retries: 3,
        };
        assert_eq!(health_check(&health(&[])), Ok(None));
        assert_eq!(health_check(&health(&["NONE"])), Ok(None));
        let command = health(&["CMD", "a", "b c"]);
        assert_eq!(health_check(&command), Ok(Some(usual(&["a", "b c"]))));
        let shell = health(&["CMD-SHELL", "a", "b"]);
        assert_eq!(health_check(&shell), Ok(Some(usual(&["/bin/sh", "-c", "a b"]))));
        for wrong in [&["CMD"][..], &["CMD-SHELL"], &["true"]] {
            let refused = Err(UnsupportedSpec::HealthTest(texts(wrong)));
            assert_eq!(health_check(&health(wrong)), refused);
        }
        let seconds = |seconds| Some(prost_types::Duration { seconds, nanos: 0 });
        let set = wire::HealthConfig {
            interval: seconds(1),
            timeout: seconds(2),
            start_period: seconds(3),
            start_interval: seconds(4),
            retries: 5,
            ..health(&["CMD", "a"])
        };
        let expected = HealthCheck {
            interval_ms: 1_000,
            timeout_ms: 2_000,
            start_period_ms: 3_000,
            start_interval_ms: 4_000,
            retries: 5,
            ..usual(&["a"])
        };
        assert_eq!(health_check(&set), Ok(Some(expected)));
    }
}
