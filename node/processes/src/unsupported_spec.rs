//! What this executor refuses in a task, because a process cannot have it.

use node_task_inputs::payloads::InvalidOwner;
use protocol::{image::is_host, swarm::UnhealthyPolicy, template::InvalidSpec, wire};

/// The maximum length of a file name in bytes.
const NAME_BYTES_MAX: usize = 255;

/// Why this executor can never run a task.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(super) enum UnsupportedSpec {
    #[error("exec: unsupported runtime")]
    Runtime,
    #[error("task ID {0:?} is not a valid directory name")]
    TaskId(String),
    #[error("no node can run image {0}: the process executor only supports image \"host\"")]
    Image(String),
    #[error("image \"host\" requires a command")]
    NoCommand,
    #[error("unknown stop signal {0}")]
    StopSignal(String),
    #[error("not supported by the process executor: {0}")]
    Unsupported(&'static str),
    #[error("invalid health check {0:?}: expected NONE, or CMD or CMD-SHELL with a command")]
    HealthTest(Vec<String>),
    #[error("unknown ulimit {0}")]
    Ulimit(String),
    #[error("ulimit {0} must not be above its hard limit, and neither below -1")]
    UlimitValues(String),
    #[error(transparent)]
    Template(#[from] InvalidSpec),
    #[error("the process executor cannot give a task network {0}")]
    Network(String),
    #[error("a secret or config cannot have the target {0:?}")]
    Target(String),
    #[error(
        "invalid volume name {0:?}: use letters, digits, \"_\", \".\" and \"-\", and begin with a \
         letter or digit"
    )]
    VolumeName(String),
    #[error("a volume cannot have the target {0:?}: use an absolute path below /, without \"..\"")]
    MountTarget(String),
    #[error(
        "the volume at {volume} would hide secrets or configs at {path}: choose another target for \
         one of them"
    )]
    HiddenPayload { volume: String, path: String },
    #[error("the scheduler has chosen no cluster volume for the mount at {0}")]
    ClusterVolume(String),
    #[error(transparent)]
    Owner(#[from] InvalidOwner),
}

/// Whether a text can be the name of a file or directory. It comes from a manager and becomes part of a path.
pub fn is_name(text: &str) -> bool {
    let unusual = |character: char| character == '/' || character.is_control();
    !matches!(text, "" | "." | "..") && text.len() <= NAME_BYTES_MAX && !text.contains(unusual)
}

/// Refuses a task that would not get its image, another part of its spec, or a network.
pub(super) fn refuse_unsupported(
    task: &wire::Task,
    container: &wire::ContainerSpec,
) -> Result<(), UnsupportedSpec> {
    if !is_host(&container.image) {
        return Err(UnsupportedSpec::Image(container.image.clone()));
    }
    if let Some(part) = unsupported(container) {
        return Err(UnsupportedSpec::Unsupported(part));
    }
    if task.spec.as_ref().is_some_and(|spec| spec.unhealthy() == UnhealthyPolicy::Keep) {
        return Err(UnsupportedSpec::Unsupported("keeping an unhealthy task"));
    }
    match unsupported_network(task) {
        Some(network) => Err(UnsupportedSpec::Network(network)),
        None => Ok(()),
    }
}

/// Returns a part of the spec that a task would silently lack. All fields are listed, so that a new
/// one cannot be forgotten.
fn unsupported(container: &wire::ContainerSpec) -> Option<&'static str> {
    let wire::ContainerSpec {
        // Supported fields.
        image: _,
        command: _,
        args: _,
        env: _,
        dir: _,
        user: _,
        groups: _,
        stop_signal: _,
        stop_grace_period: _,
        healthcheck: _,
        hostname: _,
        pids_limit: _,
        ulimits: _,
        secrets: _,
        configs: _,
        // Fields without effect: they mean nothing to a process, or change nothing that it can depend on.
        labels: _,
        pull_options: _,
        open_stdin: _,
        init: _,
        oom_score_adj: _,
        // Refused fields: without them a task would not work, or would have too many privileges.
        mounts,
        tty,
        read_only,
        privileges,
        capability_add,
        capability_drop,
        sysctls,
        hosts,
        dns_config,
        isolation,
        options,
    } = container;
    let parts = [
        (!mounts.iter().all(wire::Mount::is_named_volume), "mounts other than named volumes"),
        (!options.is_empty(), "options of containers"),
        (*tty, "a terminal"),
        (*read_only, "a read-only file system"),
        (is_set(privileges.as_ref()), "privileges of its own"),
        (!capability_add.is_empty() || !capability_drop.is_empty(), "capabilities of its own"),
        (!sysctls.is_empty(), "sysctls"),
        (!hosts.is_empty(), "hosts"),
        (is_set(dns_config.as_ref()), "a resolver of its own"),
        (*isolation != 0, "an isolation"),
    ];
    parts.into_iter().find_map(|(wanted, part)| wanted.then_some(part))
}

/// Whether a message has any content. Clients also send empty ones.
fn is_set<M: Default + PartialEq>(message: Option<&M>) -> bool {
    message.is_some_and(|message| *message != M::default())
}

/// Returns the first network that a process cannot join. The ingress network is accepted, because
/// the process listens on the host itself.
fn unsupported_network(task: &wire::Task) -> Option<String> {
    let mut networks = task.networks.iter().filter_map(|place| place.network.as_ref());
    let foreign = networks.find(|network| !network.is_ingress())?;
    let annotations = foreign.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    Some(annotations.map_or(&foreign.id, |annotations| &annotations.name).clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain() -> wire::ContainerSpec {
        wire::ContainerSpec::default()
    }

    fn check(container: wire::ContainerSpec) -> Result<(), UnsupportedSpec> {
        refuse_unsupported(&wire::Task::default(), &container)
    }

    #[test]
    fn task_id_cannot_leave_the_folder() {
        for id in ["", ".", "..", "../x", "a/b", "/etc", "a\0b", "a\nb", &"x".repeat(256)] {
            assert!(!is_name(id), "{id}");
        }
        for id in ["kagvzrgd2ghs8fcw7j0mpvrxl", "a.b", "FIPS.x", &"x".repeat(255)] {
            assert!(is_name(id), "{id}");
        }
    }

    #[test]
    fn other_images_than_host_are_refused() {
        for image in ["", "host", "host:latest"] {
            check(wire::ContainerSpec { image: image.into(), ..plain() }).unwrap();
        }
        let refused = check(wire::ContainerSpec { image: "redis:3.0.5".into(), ..plain() });
        let text = refused.unwrap_err().to_string();
        assert!(text.starts_with("no node can run image redis:3.0.5: "), "{text}");
    }

    #[test]
    fn unsupported_fields_are_refused() {
        let nothing = wire::ContainerSpec {
            privileges: Some(wire::Privileges::default()),
            dns_config: Some(wire::container_spec::DnsConfig::default()),
            ..plain()
        };
        check(nothing).expect("it asks for nothing");
        let no_new_privileges =
            Some(wire::Privileges { no_new_privileges: true, ..Default::default() });
        let nameservers = vec!["10.0.0.1".into()];
        let resolver = Some(wire::container_spec::DnsConfig { nameservers, ..Default::default() });
        let cases = [
            (
                wire::ContainerSpec { mounts: vec![Default::default()], ..plain() },
                "mounts other than named volumes",
            ),
            (wire::ContainerSpec { tty: true, ..plain() }, "a terminal"),
            (wire::ContainerSpec { read_only: true, ..plain() }, "a read-only file system"),
            (
                wire::ContainerSpec { privileges: no_new_privileges, ..plain() },
                "privileges of its own",
            ),
            (
                wire::ContainerSpec { capability_add: vec!["CAP_SYS_ADMIN".into()], ..plain() },
                "capabilities of its own",
            ),
            (
                wire::ContainerSpec { capability_drop: vec!["ALL".into()], ..plain() },
                "capabilities of its own",
            ),
            (
                wire::ContainerSpec { sysctls: [("a".into(), "b".into())].into(), ..plain() },
                "sysctls",
            ),
            (wire::ContainerSpec { hosts: vec!["10.0.0.1 a".into()], ..plain() }, "hosts"),
            (wire::ContainerSpec { dns_config: resolver, ..plain() }, "a resolver of its own"),
            (wire::ContainerSpec { isolation: 1, ..plain() }, "an isolation"),
        ];
        for (container, part) in cases {
            let text = check(container).unwrap_err().to_string();
            assert_eq!(text, format!("not supported by the process executor: {part}"));
        }
    }

    #[test]
    fn other_networks_than_ingress_are_refused() {
        let network = |name: &str, ingress| {
            let annotations = Some(wire::Annotations { name: name.into(), ..Default::default() });
            let spec = wire::NetworkSpec { annotations, ingress, ..Default::default() };
            let network = wire::Network { spec: Some(spec), ..Default::default() };
            wire::NetworkAttachment { network: Some(network), ..Default::default() }
        };
        let networks = vec![network("ingress", true)];
        let mut task = wire::Task { networks, ..Default::default() };
        refuse_unsupported(&task, &plain()).unwrap();
        task.networks.push(network("backend", false));
        let text = refuse_unsupported(&task, &plain()).unwrap_err().to_string();
        assert_eq!(text, "the process executor cannot give a task network backend");
    }
}
