//! Values of a task in the form that processes and containers need, and the error texts that both report.

use std::collections::BTreeMap;

use protocol::{
    defaults,
    wire::{self, generic_resource::Resource},
};

/// The prefix of variables for generic resources, the same as in container engines.
const RESOURCE: &str = "DOCKER_RESOURCE";

/// The default stop grace period in milliseconds.
pub const GRACE_PERIOD_MS: u64 = defaults::STOP_GRACE_PERIOD.as_secs() * 1_000;

/// Converts a duration; negative ones become 0.
pub fn milliseconds(period: &prost_types::Duration) -> u64 {
    let nanos = i128::from(period.seconds) * 1_000_000_000 + i128::from(period.nanos);
    u64::try_from(nanos.max(0) / 1_000_000).unwrap_or(u64::MAX)
}

/// Returns the error of a task that the kernel has killed for lack of memory.
pub fn out_of_memory(has_limit: bool) -> &'static str {
    if has_limit {
        "out of memory, killed at the memory limit"
    } else {
        "killed because its node ran out of memory; it has no limit"
    }
}

/// The error of a task that exited with 0 because its machine shut down.
pub const INTERRUPTED: &str = "task: interrupted by a shutdown of its machine";

/// Returns an environment variable for each kind of assigned resource, with the names or the
/// number: `DOCKER_RESOURCE_GPU=a,b` or `DOCKER_RESOURCE_SSD=2`.
pub fn generic_resources(resources: &[wire::GenericResource]) -> impl Iterator<Item = String> {
    let mut kinds: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for resource in resources.iter().filter_map(|resource| resource.resource.as_ref()) {
        let (kind, value) = match resource {
            Resource::NamedResourceSpec(named) => (&named.kind, named.value.clone()),
            Resource::DiscreteResourceSpec(counted) => (&counted.kind, counted.value.to_string()),
        };
        let name = format!("{RESOURCE}_{kind}").to_uppercase();
        kinds.entry(name).or_default().push(value);
    }
    kinds.into_iter().map(|(name, values)| format!("{name}={}", values.join(",")))
}
