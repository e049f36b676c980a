//! Translates the limits and reservations of a task.

use bollard::models::{HostConfig, ResourcesUlimits};
use protocol::wire;

use super::{list, text};

/// The smallest limits that engines accept.
const MEMORY_BYTES_MIN: i64 = 6 << 20;
const NANO_CPUS_MIN: i64 = 10_000_000;

/// Returns the settings of the container's control group, its ulimits and its OOM score. Limits
/// that engines would refuse become the nearest ones that they accept.
pub(crate) fn resources(
    task: &wire::Task,
    container: &wire::ContainerSpec,
    node: &wire::NodeDescription,
) -> HostConfig {
    let asked = task.spec.as_ref().and_then(|spec| spec.resources.clone()).unwrap_or_default();
    let limits = asked.limits.unwrap_or_default();
    let reservations = asked.reservations.unwrap_or_default();
    let memory = positive(limits.memory_bytes).map(|limit| limit.max(MEMORY_BYTES_MIN));
    let processors = node.resources.as_ref().map_or(0, |machine| machine.nano_cpus);
    let processors = positive(processors).unwrap_or(i64::MAX);
    HostConfig {
        // Engines refuse more CPUs than the machine has, although such a limit only has no effect.
        nano_cpus: positive(limits.nano_cpus).map(|limit| limit.max(NANO_CPUS_MIN).min(processors)),
        memory,
        // A reservation is for the scheduler in the first place: it never prevents a container.
        memory_reservation: positive(reservations.memory_bytes)
            .filter(|bytes| *bytes >= MEMORY_BYTES_MIN)
            .map(|bytes| bytes.min(memory.unwrap_or(i64::MAX))),
        // The engine counts memory and swap together. A limit of swap needs one of memory.
        memory_swap: memory.zip(asked.swap_bytes).map(|(memory, swap)| match swap {
            ..0 => -1,
            swap => memory.saturating_add(swap),
        }),
        memory_swappiness: asked.memory_swappiness.filter(|percent| *percent >= 0),
        pids_limit: positive(container.pids_limit),
        ulimits: list(container.ulimits.iter().map(ulimit).collect()),
        oom_score_adj: (container.oom_score_adj != 0).then_some(container.oom_score_adj),
        ..HostConfig::default()
    }
}

fn positive(number: i64) -> Option<i64> {
    (number > 0).then_some(number)
}

fn ulimit(limit: &wire::container_spec::Ulimit) -> ResourcesUlimits {
    ResourcesUlimits { name: text(&limit.name), soft: Some(limit.soft), hard: Some(limit.hard) }
}
