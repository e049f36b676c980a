//! The flags for reservations and limits of tasks.

use protocol::wire::{
    GenericResource, ResourceRequirements, Resources, ServiceSpec, generic_resource::Resource,
};
use swarm_client::Error;

use super::{
    edit::each,
    flag::{Flag, Setter},
    parts::{change_part, container, task},
};
use crate::value::{self, Invalid, List};

pub(super) const FLAGS: &[Flag] = &[
    Flag::new(
        "memory-limit",
        "Memory limit (64m, 1g)",
        Setter::Text(|spec, text| limits(spec, |limits| set_memory(limits, text))),
    )
    .aliases(&["limit-memory"]),
    Flag::new(
        "memory-reservation",
        "Memory reservation (64m, 1g)",
        Setter::Text(|spec, text| reservations(spec, |reserved| set_memory(reserved, text))),
    )
    .aliases(&["reserve-memory"]),
    Flag::new(
        "cpu-limit",
        "CPU limit (0.5, 1/2)",
        Setter::Text(|spec, text| limits(spec, |limits| set_cpus(limits, text))),
    )
    .aliases(&["limit-cpu"]),
    Flag::new(
        "cpu-reservation",
        "CPU reservation (0.5, 1/2)",
        Setter::Text(|spec, text| reservations(spec, |reserved| set_cpus(reserved, text))),
    )
    .aliases(&["reserve-cpu"]),
    Flag::new(
        "generic-resources",
        "Generic resource reservations (kind=count)",
        Setter::List(str::parse::<List>, |spec, edit| {
            reservations(spec, |reserved| edit.apply(&mut reserved.generic, read_generic, kind))
        }),
    )
    .aliases(&["generic-resource"]),
    Flag::new(
        "memory-swap",
        "Swap limit (1g), -1 for no limit",
        Setter::Text(|spec, text| {
            let bytes = value::swap_bytes(text)?;
            resources(spec, |resources| {
                resources.swap_bytes = Some(bytes);
                Ok(())
            })
        }),
    ),
    Flag::new(
        "memory-swappiness",
        "Swappiness (0 to 100), -1 for the default of the node",
        Setter::Signed(|spec, number| {
            if !(-1..=100).contains(&number) {
                return Err(Error::usage("--memory-swappiness must be from -1 to 100"));
            }
            resources(spec, |resources| {
                resources.memory_swappiness = (number >= 0).then_some(number);
                Ok(())
            })
        }),
    ),
    Flag::new(
        "limit-pids",
        "Maximum number of processes per task, 0 for no limit",
        Setter::Number(|spec, number| {
            container(spec)?.pids_limit = i64::try_from(number).unwrap_or(i64::MAX);
            Ok(())
        }),
    ),
    Flag::new(
        "ulimit",
        "Ulimits (name=soft or name=soft:hard)",
        Setter::List(str::parse::<List>, |spec, edit| {
            let limits = &mut container(spec)?.ulimits;
            edit.apply(limits, each(value::ulimit), |limit| limit.name.clone())
        }),
    ),
    Flag::new(
        "oom-score-adj",
        "OOM score adjustment of the tasks (-1000 to 1000)",
        Setter::Signed(|spec, number| {
            container(spec)?.oom_score_adj = number;
            Ok(())
        }),
    ),
];

fn resources<T>(
    spec: &mut ServiceSpec,
    change: impl FnOnce(&mut ResourceRequirements) -> Result<T, Error>,
) -> Result<T, Error> {
    change_part(&mut task(spec).resources, change)
}

fn limits(
    spec: &mut ServiceSpec,
    change: impl FnOnce(&mut Resources) -> Result<(), Error>,
) -> Result<(), Error> {
    resources(spec, |resources| change_part(&mut resources.limits, change))
}

fn reservations<T>(
    spec: &mut ServiceSpec,
    change: impl FnOnce(&mut Resources) -> Result<T, Error>,
) -> Result<T, Error> {
    resources(spec, |resources| change_part(&mut resources.reservations, change))
}

fn set_memory(resources: &mut Resources, text: &str) -> Result<(), Error> {
    resources.memory_bytes = value::memory_bytes(text)?;
    Ok(())
}

fn set_cpus(resources: &mut Resources, text: &str) -> Result<(), Error> {
    resources.nano_cpus = value::nano_cpus(text)?;
    Ok(())
}

fn read_generic(texts: &[String]) -> Result<Vec<GenericResource>, Invalid> {
    match texts {
        [] => Ok(Vec::new()),
        _ => value::generic_resources(&texts.join(",")),
    }
}

fn kind(generic: &GenericResource) -> String {
    match &generic.resource {
        Some(Resource::DiscreteResourceSpec(counted)) => counted.kind.clone(),
        Some(Resource::NamedResourceSpec(named)) => named.kind.clone(),
        None => String::new(),
    }
}
