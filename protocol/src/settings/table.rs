//! The declaration of every setting.

use super::{
    BesideDocker, DEFAULT, Setting,
    values::{
        count, deadline, non_empty, sticky, strategy, strategy_name, switch, switch_text,
        unhealthy_policy, unhealthy_policy_name,
    },
};
use crate::{
    container_option,
    http::{self, settings as checks},
    swarm::Sticky,
    wire::{ClusterSpec, ContainerSpec, Placement, ServiceSpec, UpdateConfig, task_spec::Runtime},
    workload::{AUTOSCALE, CANARY, SCHEDULE},
};

/// The settings of services.
pub const SERVICE: &[Setting<ServiceSpec>] = &[
    Setting {
        name: "strategy",
        aliases: &[],
        heading: "Placement",
        help: "Placement strategy: spread (fewest tasks), binpack (most tasks) or \
               default (of the cluster)",
        beside_docker: BesideDocker::Tolerated,
        needs_node: false,
        get: |spec| strategy_name(spec.task.as_ref()?.placement.as_ref()?.strategy()),
        set: |spec, text| {
            let strategy = strategy(text)?;
            placement(spec).set_strategy(strategy);
            Ok(())
        },
    },
    Setting {
        name: "sticky",
        aliases: &[],
        heading: "Placement",
        help: "What a task does if the node with its volumes cannot run it: prefer (start elsewhere \
             without the data), require (wait) or default",
        beside_docker: BesideDocker::Refused,
        needs_node: false,
        get: |spec| match spec.task.as_ref()?.sticky() {
            Sticky::Default => None,
            Sticky::Prefer => Some("prefer".to_owned()),
            Sticky::Require => Some("require".to_owned()),
        },
        set: |spec, text| {
            let sticky = sticky(text)?;
            placement(spec).set_sticky(sticky);
            Ok(())
        },
    },
    Setting {
        name: "singleton",
        aliases: &[],
        heading: "Placement",
        help: "Start a task only when the previous one is known to have ended, \
               even if its node is down",
        beside_docker: BesideDocker::Refused,
        needs_node: false,
        get: |spec| switch_text(spec.task.as_ref()?.is_singleton()),
        set: |spec, text| {
            placement(spec).singleton = switch(text)?.unwrap_or_default();
            Ok(())
        },
    },
    Setting {
        name: "allow-overlap",
        aliases: &[],
        heading: "Placement",
        help: "Let an old and a new task write to a volume at once, as with start-first; \
               safe for uploads, but not for a database",
        beside_docker: BesideDocker::Refused,
        needs_node: false,
        get: |spec| switch_text(spec.task.as_ref()?.allows_overlap()),
        set: |spec, text| {
            placement(spec).allow_overlap = switch(text)?.unwrap_or_default();
            Ok(())
        },
    },
    Setting {
        name: "unhealthy",
        aliases: &[],
        heading: "Health checks",
        help: "What happens to a container whose health checks fail: restart, keep (it runs on, \
               with its traffic) or default",
        beside_docker: BesideDocker::Refused,
        needs_node: true,
        get: |spec| unhealthy_policy_name(spec.task.as_ref()?.unhealthy()),
        set: |spec, text| {
            let policy = unhealthy_policy(text)?;
            spec.task.get_or_insert_default().set_unhealthy(policy);
            Ok(())
        },
    },
    Setting {
        name: container_option::SETTING,
        aliases: &[],
        heading: "Container options",
        help: "All options of the container (NAME=VALUE;...), or default",
        beside_docker: BesideDocker::Refused,
        needs_node: true,
        get: |spec| non_empty(spec.container()?.options_text()),
        set: set_container_options,
    },
    Setting {
        name: "http",
        aliases: &[],
        heading: "HTTP",
        help: "",
        beside_docker: BesideDocker::Refused,
        needs_node: true,
        get: |spec| {
            let routes = Vec::from_iter(spec.http.iter().map(ToString::to_string));
            non_empty(routes.join(";"))
        },
        set: |spec, text| {
            spec.set_http(if text == DEFAULT { Vec::new() } else { http::read_routes(text)? });
            Ok(())
        },
    },
    Setting {
        name: "update-progress-deadline",
        aliases: &["progress-deadline"],
        heading: "Updates",
        help: "Maximum time without progress before an update fails",
        beside_docker: BesideDocker::Tolerated,
        needs_node: false,
        get: |spec| Some(spec.update?.progress_deadline?.to_string()),
        set: |spec, text| set_deadline(spec.is_job(), &mut spec.update, text),
    },
    Setting {
        name: "rollback-progress-deadline",
        aliases: &[],
        heading: "Rollbacks",
        help: "Maximum time without progress before a rollback fails",
        beside_docker: BesideDocker::Tolerated,
        needs_node: false,
        get: |spec| Some(spec.rollback?.progress_deadline?.to_string()),
        set: |spec, text| set_deadline(spec.is_job(), &mut spec.rollback, text),
    },
    Setting::new(
        SCHEDULE.name(),
        BesideDocker::Refused,
        |spec| SCHEDULE.text(spec),
        |spec, text| SCHEDULE.set_text(spec, text),
    ),
    Setting::new(
        CANARY.name(),
        BesideDocker::Refused,
        |spec| CANARY.text(spec),
        |spec, text| CANARY.set_text(spec, text),
    ),
    Setting::new(
        AUTOSCALE.name(),
        BesideDocker::Refused,
        |spec| AUTOSCALE.text(spec),
        |spec, text| AUTOSCALE.set_text(spec, text),
    ),
];

/// The maximum size of the value of an HTTP setting.
const HTTP_VALUE_BYTES_MAX: usize = 16 << 10;

/// The values that a text field of `HttpSettings` accepts.
struct HttpValues {
    /// The value that holds while the field is empty.
    default: &'static str,
    is_valid: fn(&str) -> bool,
    /// The error for a value that is not valid.
    error: &'static str,
}

impl HttpValues {
    /// Checks the value of an HTTP setting, and returns the text to store. The default is stored as an
    /// empty text.
    fn parse(&self, text: &str) -> Result<String, &'static str> {
        if text == DEFAULT || text == self.default {
            return Ok(String::new());
        }
        if text.len() > HTTP_VALUE_BYTES_MAX {
            return Err("must have at most 16 KiB");
        }
        if !(self.is_valid)(text) {
            return Err(self.error);
        }
        Ok(text.to_owned())
    }
}

/// Declares a setting from its name, its field of `HttpSettings` and its [`HttpValues`].
macro_rules! http_setting {
    ($name:literal, $field:ident, $values:expr) => {
        Setting::new(
            $name,
            BesideDocker::Refused,
            |spec| non_empty(spec.http.as_ref()?.$field.clone()),
            |spec, text| {
                spec.http.get_or_insert_default().$field = $values.parse(text)?;
                Ok(())
            },
        )
    };
}

/// The settings of the cluster. Where an update that omits a field keeps its value anyway, the
/// entry here only says what happens beside Docker.
pub const CLUSTER: &[Setting<ClusterSpec>] = &[
    Setting::new(
        "strategy",
        BesideDocker::Tolerated,
        |spec| strategy_name(spec.orchestration?.strategy()),
        |spec, text| {
            let strategy = strategy(text)?;
            spec.orchestration.get_or_insert_default().set_strategy(strategy);
            Ok(())
        },
    ),
    Setting::new(
        "rebalance-per-minute",
        BesideDocker::Tolerated,
        |spec| {
            let moves = spec.orchestration?.rebalance_per_minute;
            (moves > 0).then(|| moves.to_string())
        },
        |spec, text| {
            spec.orchestration.get_or_insert_default().rebalance_per_minute =
                count(text)?.unwrap_or_default();
            Ok(())
        },
    ),
    Setting::new(
        "service-history",
        BesideDocker::Tolerated,
        |spec| Some(spec.orchestration?.service_history?.to_string()),
        |spec, text| {
            spec.orchestration.get_or_insert_default().service_history = count(text)?;
            Ok(())
        },
    ),
    Setting::new(
        "encrypt-networks",
        BesideDocker::Refused,
        |spec| switch_text(spec.encrypt_networks?),
        |spec, text| {
            spec.encrypt_networks = switch(text)?;
            Ok(())
        },
    ),
    Setting::new(
        "publish-ipv6",
        BesideDocker::Refused,
        |spec| switch_text(spec.publish_ipv6?),
        |spec, text| {
            spec.publish_ipv6 = switch(text)?;
            Ok(())
        },
    ),
    Setting::new(
        "sticky",
        BesideDocker::Refused,
        |spec| spec.require_volumes?.then(|| "require".to_owned()),
        |spec, text| {
            spec.require_volumes = match sticky(text)? {
                Sticky::Default => None,
                Sticky::Prefer => Some(false),
                Sticky::Require => Some(true),
            };
            Ok(())
        },
    ),
    http_setting!(
        "acme",
        acme,
        HttpValues {
            default: "off",
            is_valid: |text| checks::directory(text).is_some(),
            error: "must be off, letsencrypt, letsencrypt-staging or the https URL of a directory",
        }
    ),
    http_setting!(
        "acme-email",
        acme_email,
        HttpValues {
            default: "none",
            is_valid: checks::is_email,
            error: "must be one email address, or none",
        }
    ),
    http_setting!(
        "acme-ca",
        acme_ca,
        HttpValues {
            default: "none",
            is_valid: |pem| pem.contains("-BEGIN CERTIFICATE-") && !pem.contains("PRIVATE KEY-"),
            error: "must have certificates in PEM, and no key",
        }
    ),
    http_setting!(
        "http-ports",
        ports,
        HttpValues {
            default: "80,443",
            is_valid: |text| checks::ports(text).is_some(),
            error: "must be two ports, for HTTP and HTTPS, such as 8080,8443",
        }
    ),
    http_setting!(
        "http-nodes",
        nodes,
        HttpValues {
            default: "all",
            is_valid: |text| checks::constraint(text).is_some(),
            error: "must be all, or one constraint on node.role, node.id or node.labels",
        }
    ),
    http_setting!(
        "http-trusted-proxies",
        trusted_proxies,
        HttpValues {
            default: "none",
            is_valid: |text| checks::subnets(text).is_some(),
            error: "must be subnets such as 10.0.0.0/8,fd00::/8, or none",
        }
    ),
    http_setting!(
        "http-access-log",
        access_log,
        HttpValues {
            default: "false",
            is_valid: |text| text == "true",
            error: "must be true or false",
        }
    ),
    http_setting!(
        "http-proxy-protocol",
        proxy_protocol,
        HttpValues {
            default: "false",
            is_valid: |text| text == "true" || text == "required",
            error: "must be required, true or false"
        }
    ),
];

/// Returns the placement of a service for a change, and creates it if necessary.
fn placement(spec: &mut ServiceSpec) -> &mut Placement {
    spec.task.get_or_insert_default().placement.get_or_insert_default()
}

/// Replaces all options of the container by those in `NAME=VALUE;...`.
fn set_container_options(spec: &mut ServiceSpec, text: &str) -> Result<(), &'static str> {
    let options = match text {
        DEFAULT => Vec::new(),
        _ => container_option::parse_list(text)
            .ok_or("must be valid options, as in device=/dev/fuse;shm-size=268435456")?,
    };

    let task = spec.task.get_or_insert_default();
    task.runtime.get_or_insert_with(|| Runtime::Container(ContainerSpec::default()));
    task.replace_options(options)
}

/// Writes the progress deadline to the settings for updates or for rollbacks.
fn set_deadline(
    is_job: bool,
    config: &mut Option<UpdateConfig>,
    text: &str,
) -> Result<(), &'static str> {
    if is_job && text != DEFAULT {
        return Err("has no effect on a job: remove it");
    }
    let deadline = deadline(text)?;

    // A service without an `UpdateConfig` replaces one task at a time. A new config must say so,
    // because its default parallelism of 0 means all tasks at once.
    let config = config.get_or_insert(UpdateConfig { parallelism: 1, ..Default::default() });
    config.progress_deadline = deadline;
    Ok(())
}
