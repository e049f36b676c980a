//! Converts the values of settings from and to text.

use prost_types::Duration;

use super::DEFAULT;
use crate::{
    duration,
    swarm::{PlacementStrategy, Sticky, UnhealthyPolicy},
};

/// Parses a placement strategy.
pub fn strategy(text: &str) -> Result<PlacementStrategy, &'static str> {
    match text {
        "spread" => Ok(PlacementStrategy::Spread),
        "binpack" => Ok(PlacementStrategy::Binpack),
        DEFAULT => Ok(PlacementStrategy::Default),
        _ => Err("must be spread, binpack or default"),
    }
}

/// Returns the name of a strategy; `None` for the default, which counts as not set.
pub(super) fn strategy_name(strategy: PlacementStrategy) -> Option<String> {
    if strategy == PlacementStrategy::Default {
        return None;
    }
    Some(strategy.as_str_name().to_lowercase())
}

/// Parses how much a task needs the node with its volumes.
pub(super) fn sticky(text: &str) -> Result<Sticky, &'static str> {
    match text {
        "prefer" => Ok(Sticky::Prefer),
        "require" => Ok(Sticky::Require),
        DEFAULT => Ok(Sticky::Default),
        _ => Err("must be prefer, require or default"),
    }
}

/// Parses what happens to a container whose health checks fail.
pub(super) fn unhealthy_policy(text: &str) -> Result<UnhealthyPolicy, &'static str> {
    match text {
        "restart" => Ok(UnhealthyPolicy::Restart),
        "keep" => Ok(UnhealthyPolicy::Keep),
        DEFAULT => Ok(UnhealthyPolicy::Default),
        _ => Err("must be restart, keep or default"),
    }
}

/// Returns the name of such a policy; `None` for the default, which counts as not set.
pub(super) fn unhealthy_policy_name(policy: UnhealthyPolicy) -> Option<String> {
    match policy {
        UnhealthyPolicy::Default => None,
        UnhealthyPolicy::Restart => Some("restart".to_owned()),
        UnhealthyPolicy::Keep => Some("keep".to_owned()),
    }
}

/// Parses `true` or `false`; `None` for `default`.
pub(super) fn switch(text: &str) -> Result<Option<bool>, &'static str> {
    match text {
        DEFAULT => Ok(None),
        _ => text.parse().map(Some).map_err(|_| "must be true or false"),
    }
}

/// Returns the text of a switch; `None` if it is off, which counts as not set.
pub(super) fn switch_text(is_on: bool) -> Option<String> {
    is_on.then(|| "true".to_owned())
}

/// Parses a number; `None` for `default`.
pub(super) fn count(text: &str) -> Result<Option<u32>, &'static str> {
    match text {
        DEFAULT => Ok(None),
        _ => text.parse().map(Some).map_err(|_| "must be a number"),
    }
}

/// Parses the progress deadline of an update or a rollback; `None` for `default`.
pub(super) fn deadline(text: &str) -> Result<Option<Duration>, &'static str> {
    const INVALID: &str = "must be a duration that is not negative, such as 90s or 5m";
    if text == DEFAULT {
        return Ok(None);
    }

    let signed_nanos = duration::nanoseconds(text).ok_or(INVALID)?;
    let nanos = u64::try_from(signed_nanos).map_err(|_| INVALID)?;
    Duration::try_from(std::time::Duration::from_nanos(nanos)).map(Some).map_err(|_| INVALID)
}

/// Returns the text of a setting; `None` if it is empty, which counts as not set.
pub(super) fn non_empty(text: String) -> Option<String> {
    if text.is_empty() { None } else { Some(text) }
}
