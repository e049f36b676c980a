//! Warnings about flags that a manager accepts and that do not have the expected effect.

use std::time::Duration;

use protocol::{
    defaults,
    image::is_host,
    wire::{
        ContainerSpec, Mount, RestartPolicy, ServiceSpec, TaskSpec,
        port_config::{Protocol, PublishMode},
        restart_policy::RestartCondition,
    },
};

use super::flags::ServiceChanges;
use crate::text::human;

/// The flags that only containers obey.
const FOR_CONTAINERS: &[&str] = &[
    "container-label",
    "container-label-add",
    "init",
    "log-driver",
    "log-opt",
    "memory-swappiness",
    "oom-score-adj",
    "open-stdin",
    "with-registry-auth",
];

/// Flags that set the same field. The second one takes precedence.
const OVERRIDDEN: &[(&str, &str)] = &[("command", "entrypoint"), ("replicas", "total-completions")];

/// Returns the warnings for a change of a spec.
pub(super) fn warnings(
    changes: &ServiceChanges,
    before: &ServiceSpec,
    after: &ServiceSpec,
) -> Vec<String> {
    let mut warnings = changes.dropped_warnings(before, after);
    warnings.extend(idle_delays(before, after));
    warnings.extend(unset_variables(before, after));
    for (flag, other) in OVERRIDDEN {
        if changes.has(flag) && changes.has(other) {
            warnings.push(format!("--{flag} has no effect together with --{other}"));
        }
    }
    let task = after.task.clone().unwrap_or_default();
    let container = task.container();
    if let Some(container) = container.filter(|container| is_host(&container.image)) {
        let flags = FOR_CONTAINERS.iter().filter(|flag| changes.has(flag));
        let flags: Vec<_> = flags.map(|flag| format!("--{flag}")).collect();
        if !flags.is_empty() {
            warnings.push(format!("no effect on plain processes: {}", flags.join(", ")));
        }
        let refused = refused(&task, container);
        if !refused.is_empty() && before.task != after.task {
            let refused = refused.join(", ");
            warnings.push(format!("no task will run, plain processes cannot have: {refused}"));
        }
        warnings.extend(unforwarded_ports(before, after));
    } else if let Some(container) = container
        && changes.is_on("with-registry-auth")
        && container.pull_options.is_none()
    {
        let image = &container.image;
        warnings.push(format!("no credentials for {image}: `docker login` has stored none"));
    }
    let restart = |spec: &ServiceSpec| spec.task.as_ref().and_then(|task| task.restart);
    let changed = restart(after).filter(|policy| restart(before) != Some(*policy));
    warnings.extend(changed.as_ref().and_then(endless_restarts));
    warnings
}

/// Warns of new variables that have no value, because the environment of this process has none.
fn unset_variables(before: &ServiceSpec, after: &ServiceSpec) -> Option<String> {
    let unset = |spec: &ServiceSpec| -> Vec<String> {
        let container = spec.task.as_ref().and_then(|task| task.container());
        let variables = container.iter().flat_map(|container| &container.env);
        variables.filter(|variable| !variable.contains('=')).cloned().collect()
    };
    let (before, mut names) = (unset(before), unset(after));
    names.retain(|name| !before.contains(name));
    (!names.is_empty()).then(|| {
        let names = names.join(", ");
        format!("the tasks do not get {names}, which swarmctl's environment lacks: use NAME=VALUE")
    })
}

/// Warns of a delay between replacements if all tasks are replaced at once.
fn idle_delays(before: &ServiceSpec, after: &ServiceSpec) -> Vec<String> {
    let configs = [
        ("update", &before.update, &after.update),
        ("rollback", &before.rollback, &after.rollback),
    ];
    let mut warnings = Vec::new();
    for (name, before, after) in configs {
        let Some(config) = after.as_ref().filter(|_| before != after) else { continue };
        let has_delay = config.delay.is_some_and(|delay| delay != prost_types::Duration::default());
        if config.parallelism == 0 && has_delay {
            warnings.push(format!(
                "all tasks are replaced at once: to wait between them, --{name}-delay needs \
                 --{name}-parallelism"
            ));
        }
    }
    warnings
}

/// Warns of the ports of processes in ingress mode that are not TCP ports.
fn unforwarded_ports(before: &ServiceSpec, after: &ServiceSpec) -> Option<String> {
    let endpoint = after.endpoint.as_ref().filter(|_| before.endpoint != after.endpoint)?;
    let mut ports =
        endpoint.ports.iter().filter(|port| port.publish_mode() == PublishMode::Ingress);
    ports.any(|port| port.protocol() != Protocol::Tcp).then(|| {
        "ports in ingress mode reach plain processes only over TCP, use mode=host for UDP and SCTP"
            .to_owned()
    })
}

/// What the tasks ask for and nodes refuse to plain processes.
fn refused(task: &TaskSpec, container: &ContainerSpec) -> Vec<&'static str> {
    let has_capabilities =
        !container.capability_add.is_empty() || !container.capability_drop.is_empty();
    let parts = [
        (!task.networks.is_empty(), "networks"),
        (!container.mounts.iter().all(Mount::is_named_volume), "mounts other than named volumes"),
        (container.tty, "a terminal"),
        (container.read_only, "a read-only file system"),
        (is_set(container.privileges.as_ref()), "privileges of their own"),
        (has_capabilities, "capabilities of their own"),
        (!container.sysctls.is_empty(), "sysctls"),
        (!container.hosts.is_empty(), "hosts"),
        (is_set(container.dns_config.as_ref()), "a resolver of their own"),
        (container.isolation != 0, "an isolation"),
    ];
    parts.into_iter().filter_map(|(is_wanted, part)| is_wanted.then_some(part)).collect()
}

/// Whether a message has any content.
fn is_set<M: Default + PartialEq>(message: Option<&M>) -> bool {
    message.is_some_and(|message| *message != M::default())
}

/// Warns if the restart window is too short for all attempts. Only attempts within the window count, and each
/// follows a delay, so a task that always fails would be restarted forever.
fn endless_restarts(policy: &RestartPolicy) -> Option<String> {
    let RestartPolicy { max_attempts, .. } = policy;
    let nanos = |duration: prost_types::Duration| Duration::try_from(duration).ok();
    let window = policy.window.and_then(nanos).filter(|window| !window.is_zero())?;
    let delay = policy.delay.and_then(nanos).unwrap_or(defaults::RESTART_DELAY);
    let needed = delay.as_nanos().saturating_mul(u128::from(*max_attempts));
    let is_reached = *max_attempts == 0 || window.as_nanos() > needed;
    if is_reached || policy.condition() == RestartCondition::None {
        return None;
    }
    let text = |nanos: u128| {
        let seconds = i64::try_from(nanos / 1_000_000_000).unwrap_or(i64::MAX);
        let nanos = (nanos % 1_000_000_000) as i32;
        human::duration(&prost_types::Duration { seconds, nanos })
    };
    let (window, delay, needed) = (text(window.as_nanos()), text(delay.as_nanos()), text(needed));
    Some(format!(
        "restarts never stop: --restart-max-attempts {max_attempts} with a delay of {delay} does \
         not fit into a restart window of {window}, use a window longer than {needed}"
    ))
}
