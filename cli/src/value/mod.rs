//! Parsers for the values of flags: lists, sizes, CPUs, durations, ports, labels, mounts and references.
//! `docs/reference/swarmctl.md` describes their syntax.

mod constraint;
mod duration;
mod env_file;
mod list;
mod mount;
mod network;
mod port;
mod reference;
mod registry;
mod removal;
mod resource;
mod security;

#[cfg(test)]
mod tests;

pub(crate) use compose::notation::{
    Invalid, capacity_bytes, memory_bytes, nano_cpus, swap_bytes, tmpfs,
};
pub(crate) use constraint::{constraints, platform, preference};
pub(crate) use duration::{duration, heartbeat_period, seconds_or_span, span};
pub(crate) use env_file::{env_files, variable};
pub(crate) use list::{
    List, arguments, bind_mounts, command, driver_options, file_systems, has_field, labels,
    network_options, node_labels, options, pairs, records, security_options, spelling, sysctls,
    words,
};
pub(crate) use mount::{bind, mount, npipe, volume};
pub(crate) use network::{address, attachment, host};
pub(crate) use port::{port, published};
pub(crate) use reference::{Authority, Reference, reference};
pub(crate) use registry::registry_auth;
pub(crate) use removal::{dropped_warning, remove, remove_labels};
pub(crate) use resource::{generic_resources, ulimit};
pub(crate) use security::{add_security_option, credential_spec};

/// Accepts a value of `--env` if it has the form `NAME=VALUE`.
pub(crate) fn assignment(text: &str) -> Result<String, &'static str> {
    match text.split_once('=') {
        Some((name, _)) if !name.is_empty() => Ok(text.to_owned()),
        Some(_) | None => Err("use NAME=VALUE"),
    }
}
