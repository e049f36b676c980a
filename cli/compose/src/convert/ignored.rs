//! The keys of a service that a stack ignores, and what happens instead. A Compose project applies some of these
//! keys, and is refused for some others.

use protocol::container_option::OPTIONS;

use super::{restrictions::is_restriction, scope::StackScope};
use crate::tree::{Field, Keys};

const IGNORED: &[(&[&str], &str)] = &[
    (
        &["privileged"],
        "the container runs without privileges; `cap_add` grants single capabilities",
    ),
    (&["devices", "device_cgroup_rules"], "the container gets no devices of its machine"),
    (&["gpus"], "the container gets no GPUs; `deploy.resources` reserves generic resources"),
    (&["pid"], "the container sees only its own processes"),
    (&["ipc", "uts", "cgroup"], "the container has a namespace of its own"),
    (&["shm_size"], "/dev/shm keeps its default size; mount a `tmpfs` there to set another size"),
    (&["volumes_from"], "the volumes are not mounted; list them under `volumes`"),
    (&["use_api_socket"], "the socket of the engine is not mounted; list it under `volumes`"),
    (
        &["container_name"],
        "containers are named after their tasks; `aliases` add names on a network",
    ),
    (&["links", "external_links"], "services on a network reach each other by name and `aliases`"),
    (&["expose"], "services on a network reach all ports of each other"),
    (&["post_start", "pre_start", "pre_stop"], "the hook does not run"),
    (&["pull_policy", "pull_refresh_after"], "a node pulls the image when it prepares a task"),
    (&["models", "provider"], "no model or provider is started"),
    (&["annotations", "attach", "develop"], "it has no meaning in a cluster"),
    (
        &[
            "cpu_count",
            "cpu_percent",
            "cpu_period",
            "cpu_quota",
            "cpu_rt_period",
            "cpu_rt_runtime",
            "cpu_shares",
            "cpuset",
        ],
        "`cpus`, `cpu_quota`, `cpuset` and `deploy.resources` limit the CPU",
    ),
    (
        &[
            "blkio_config",
            "cgroup_parent",
            "domainname",
            "mac_address",
            "oom_kill_disable",
            "runtime",
            "storage_opt",
            "userns_mode",
        ],
        "the container keeps the default of its engine",
    ),
];

/// The keys that `swarmctl up` applies although no container option stands for them.
const APPLIED_BY_UP: [&str; 10] = [
    "attach",
    "container_name",
    "expose",
    "gpus",
    "links",
    "mac_address",
    "post_start",
    "pre_start",
    "pre_stop",
    "volumes_from",
];

/// The keys that `swarmctl up` refuses, because a project would not work without their effect.
const REFUSED_BY_UP: [&str; 4] = ["external_links", "models", "provider", "use_api_socket"];

/// The values of `pull_policy` that `swarmctl up` accepts without a warning.
const PULL_POLICIES: [&str; 4] = ["always", "build", "if_not_present", "missing"];

/// Reports the keys of a service that have no effect. A stack ignores the keys of `IGNORED` with a warning, unless they
/// are restrictions. A Compose project (`swarmctl up`) supports some of them, and is refused for those that it cannot
/// work without.
pub(super) fn warn(keys: &mut Keys<'_>, scope: &mut StackScope<'_, '_>) {
    for (names, instead) in IGNORED {
        for name in *names {
            let field = keys.take(name);
            let works_in_project = is_applied_by_up(name) || is_fulfilled_anyway(name, field);
            let restricts = field.0.is_some_and(|value| is_restriction(name, value));
            if restricts || (scope.context.is_compose && works_in_project) {
                continue;
            }

            if is_applied_by_up(name) {
                scope.ignore_in_stack(field, instead);
            } else if REFUSED_BY_UP.contains(name) {
                scope.refuse_in_project(field, instead);
            } else {
                scope.ignore(field, instead);
            }
        }
    }
}

/// Whether `swarmctl up` applies a key that stacks ignore.
fn is_applied_by_up(key: &str) -> bool {
    APPLIED_BY_UP.contains(&key) || OPTIONS.iter().any(|option| option.compose_key == key)
}

/// Whether a Compose project gets what a key asks for, although its spec has no field for the key.
fn is_fulfilled_anyway(key: &str, field: Field<'_>) -> bool {
    key == "pull_policy" && field.text().is_ok_and(|policy| PULL_POLICIES.contains(&&*policy))
}
