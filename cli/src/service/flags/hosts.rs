//! The flags for how tasks resolve names.

use protocol::wire::{ServiceSpec, container_spec::DnsConfig};
use swarm_client::Error;

use super::{
    edit::each,
    flag::{Flag, Setter},
    parts::{change_part, container},
};
use crate::value::{self, List};

pub(super) const FLAGS: &[Flag] = &[
    Flag::new(
        "dns",
        "Addresses of DNS servers",
        Setter::List(str::parse::<List>, |spec, edit| {
            resolver(spec, |resolver| {
                edit.apply(&mut resolver.nameservers, each(value::address), String::clone)
            })
        }),
    ),
    Flag::new(
        "dns-search",
        "DNS search domains",
        Setter::List(str::parse::<List>, |spec, edit| {
            resolver(spec, |resolver| edit.apply_to_texts(&mut resolver.search))
        }),
    ),
    Flag::new(
        "dns-option",
        "DNS resolver options",
        Setter::List(str::parse::<List>, |spec, edit| {
            resolver(spec, |resolver| edit.apply_to_texts(&mut resolver.options))
        }),
    ),
    Flag::new(
        "host",
        "Entries of /etc/hosts (name:address)",
        Setter::List(str::parse::<List>, |spec, edit| {
            // As in Docker, a name alone removes all of its addresses.
            let is_named = |text: &str, line: &String| line.split_whitespace().skip(1).eq([text]);
            let key = |line: &String| match line.split_once(' ') {
                Some((address, names)) => format!("{names}:{address}"),
                None => line.clone(),
            };
            edit.apply_matching(&mut container(spec)?.hosts, each(value::host), key, is_named)
        }),
    ),
];

fn resolver<T>(
    spec: &mut ServiceSpec,
    change: impl FnOnce(&mut DnsConfig) -> Result<T, Error>,
) -> Result<T, Error> {
    change_part(&mut container(spec)?.dns_config, change)
}
