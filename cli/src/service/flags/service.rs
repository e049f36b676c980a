//! The flags for the service as a whole: its name, the number of its tasks, and its ports.

use protocol::wire::{
    Annotations, PortConfig, ReplicatedJob, ServiceSpec, endpoint_spec::ResolutionMode,
    port_config::PublishMode, service_spec::Mode,
};
use swarm_client::Error;

use super::{
    edit::each,
    flag::{Flag, Setter},
    parts::{change_part, task},
};
use crate::value::{self, Invalid, List};

pub(super) const FLAGS: &[Flag] = &[
    Flag::new("name", "Service name", Setter::Field(|spec| Ok(&mut annotations(spec).name))),
    Flag::new(
        "label",
        "Service labels (key=value)",
        Setter::List(value::pairs, |spec, edit| {
            edit.apply_to_map(&mut annotations(spec).labels, value::labels)
        }),
    )
    .letter('l')
    .refusing_drops(),
    Flag::new(
        "replicas",
        "Number of tasks, or of completions of a job",
        Setter::Number(set_replicas),
    ),
    Flag::new(
        "replicas-max-per-node",
        "Maximum number of tasks per node",
        Setter::Number(|spec, number| {
            if !matches!(spec.mode, Some(Mode::Replicated(_) | Mode::ReplicatedJob(_))) {
                return Err(only_in("--replicas-max-per-node", "replicated"));
            }
            change_part(&mut task(spec).placement, |placement| {
                placement.max_replicas = number;
                Ok(())
            })
        }),
    ),
    Flag::new(
        "total-completions",
        "Number of tasks of a job that must complete",
        Setter::Number(|spec, number| {
            job(spec, "--total-completions")?.total_completions = number;
            Ok(())
        }),
    ),
    Flag::new(
        "max-concurrent",
        "Maximum number of concurrent tasks of a job, 0 for no limit",
        Setter::Number(|spec, number| {
            job(spec, "--max-concurrent")?.max_concurrent = number;
            Ok(())
        }),
    ),
    Flag::new(
        "ports",
        "Ports published on the node of each task (name:target[/protocol][:published[/protocol]])",
        Setter::Items(str::parse::<List>, |spec, texts| {
            let ports = each(value::port)(texts)?;
            change_part(&mut spec.endpoint, |endpoint| {
                endpoint.ports = ports;
                Ok(())
            })
        }),
    )
    .replaces(port_keys, Some("publish-add")),
    Flag::new(
        "publish",
        "Published ports ([published:]target[/protocol], or published=80,target=80,mode=host)",
        Setter::List(value::records, |spec, edit| {
            change_part(&mut spec.endpoint, |endpoint| {
                edit.apply_matching(&mut endpoint.ports, read_ports, port_key, is_port_named)
            })
        }),
    )
    .letter('p'),
    Flag::new(
        "endpoint-mode",
        "Service discovery mode: vip (virtual IP) or dnsrr (addresses of the tasks)",
        Setter::Text(|spec, text| {
            let mode = match text {
                "vip" => ResolutionMode::Vip,
                "dnsrr" => ResolutionMode::Dnsrr,
                _ => return Err(Error::usage("--endpoint-mode value must be vip or dnsrr")),
            };
            change_part(&mut spec.endpoint, |endpoint| {
                endpoint.mode = mode.into();
                Ok(())
            })
        }),
    ),
];

fn annotations(spec: &mut ServiceSpec) -> &mut Annotations {
    spec.annotations.get_or_insert_default()
}

/// The error for a flag that has no meaning in the mode of the service.
pub(super) fn only_in(flags: &str, modes: &str) -> Error {
    Error::usage(format!("{flags} can only be specified in --mode {modes}"))
}

fn set_replicas(spec: &mut ServiceSpec, number: u64) -> Result<(), Error> {
    match &mut spec.mode {
        Some(Mode::Replicated(mode)) => mode.replicas = number,
        Some(Mode::ReplicatedJob(job)) => job.total_completions = number,
        Some(Mode::Global(_) | Mode::GlobalJob(_)) | None => {
            return Err(only_in("--replicas", "replicated"));
        }
    }
    Ok(())
}

fn job<'s>(spec: &'s mut ServiceSpec, flag: &str) -> Result<&'s mut ReplicatedJob, Error> {
    match &mut spec.mode {
        Some(Mode::ReplicatedJob(job)) => Ok(job),
        Some(Mode::Replicated(_) | Mode::Global(_) | Mode::GlobalJob(_)) | None => {
            Err(only_in(flag, "replicated-job"))
        }
    }
}

fn read_ports(texts: &[String]) -> Result<Vec<PortConfig>, Invalid> {
    Ok(each(value::published)(texts)?.concat())
}

/// A port as `--publish` takes it.
fn port_key(port: &PortConfig) -> String {
    let PortConfig { name, published_port, target_port, .. } = port;
    let protocol = port.protocol().as_str_name().to_lowercase();
    if name.is_empty() && port.publish_mode() == PublishMode::Ingress {
        return format!("{published_port}:{target_port}/{protocol}");
    }
    let name = if name.is_empty() { String::new() } else { format!("name={name},") };
    let mode = port.publish_mode().as_str_name().to_lowercase();
    format!("{name}published={published_port},target={target_port},protocol={protocol},mode={mode}")
}

fn port_keys(spec: &ServiceSpec) -> Vec<String> {
    spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports).map(port_key).collect()
}

/// Whether a port has the target and the protocol of a text, and all other parts that the text has.
fn is_port_named(text: &str, port: &PortConfig) -> bool {
    let has_published = text.contains(':') || value::has_field(text, "published");
    let has_mode = value::has_field(text, "mode");
    value::published(text).unwrap_or_default().iter().any(|named| {
        (named.target_port, named.protocol) == (port.target_port, port.protocol)
            && (!has_published || named.published_port == port.published_port)
            && (!has_mode || named.publish_mode == port.publish_mode)
            && (named.name.is_empty() || named.name == port.name)
    })
}
