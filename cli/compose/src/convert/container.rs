//! The keys of a service that describe its command and the surroundings of that command.

use std::{collections::BTreeSet, io, net::IpAddr, path::Path};

use protocol::wire::{
    ContainerSpec, HealthConfig, Privileges,
    container_spec::{DnsConfig, Isolation, Ulimit},
};

use super::{restrictions::is_confining_option, scope::StackScope};
use crate::{
    diagnostic::Result,
    notation,
    tree::{Field, Keys, Node},
};

const ISOLATIONS: [(&str, Isolation); 3] = [
    ("default", Isolation::Default),
    ("process", Isolation::Process),
    ("hyperv", Isolation::Hyperv),
];

/// Returns a container without its image, mounts, secrets and configs.
pub(super) fn convert(
    keys: &mut Keys<'_>,
    scope: &mut StackScope<'_, '_>,
) -> Result<ContainerSpec> {
    let (command, args) = command(keys, scope)?;
    let capability_add = capabilities(keys.take("cap_add"), &[])?;
    let dns = DnsConfig {
        nameservers: keys.take("dns").texts()?,
        search: keys.take("dns_search").texts()?,
        options: keys.take("dns_opt").texts()?,
    };

    // `privileges` adds container options to this spec, and `..with_options` carries them into the result.
    let mut with_options = ContainerSpec::default();
    Ok(ContainerSpec {
        labels: scope.labels(keys.take("labels"))?,
        command,
        args,
        env: environment(keys.take("environment"))?,
        dir: keys.take("working_dir").text()?,
        user: keys.take("user").text()?,
        groups: keys.take("group_add").texts()?,
        hostname: keys.take("hostname").text()?,
        hosts: hosts(keys.take("extra_hosts"), scope)?,
        dns_config: Some(dns).filter(|dns| *dns != DnsConfig::default()),
        healthcheck: keys.take("healthcheck").read(|check| health_check(check, scope))?,
        stop_grace_period: keys.take("stop_grace_period").read(Node::duration)?,
        stop_signal: keys.take("stop_signal").text()?,
        tty: keys.take("tty").flag()?,
        open_stdin: keys.take("stdin_open").flag()?,
        read_only: keys.take("read_only").flag()?,
        init: keys.take("init").read(Node::flag)?,
        isolation: keys.take("isolation").choice(&ISOLATIONS)?.into(),
        privileges: Some(privileges(keys.take("security_opt"), &mut with_options, scope)?),
        sysctls: keys.take("sysctls").pairs()?,
        capability_drop: capabilities(keys.take("cap_drop"), &capability_add)?,
        capability_add,
        ulimits: keys.take("ulimits").entries()?.map(ulimit).collect::<Result<_>>()?,
        oom_score_adj: keys.take("oom_score_adj").number()?,
        ..with_options
    })
}

/// Returns what replaces the entry point of the image, and its arguments.
fn command(
    keys: &mut Keys<'_>,
    scope: &mut StackScope<'_, '_>,
) -> Result<(Vec<String>, Vec<String>)> {
    let words = |node: &Node| match node.as_text() {
        Some(_) if scope.context.is_compose => node.parsed(notation::words),
        Some(_) => node.parsed(notation::words_without_comments),
        None => node.unless_null().texts(),
    };
    let entrypoint = Field(keys.take("entrypoint").0.filter(|node| !node.is_null()));
    let args = keys.take("command").read(words)?.unwrap_or_default();
    Ok(match entrypoint.read(words)? {
        // A spec cannot have an empty entry point, but the command can take its place.
        Some(command) if command.is_empty() => {
            if args.is_empty() {
                scope.refuse_in_project(
                    entrypoint,
                    "without a `command`, the entry point of the image runs",
                );
            }
            (args, command)
        }
        command => (command.unwrap_or_default(), args),
    })
}

pub(super) fn environment(variables: Field<'_>) -> Result<Vec<String>> {
    let line = |(name, value): (&String, &Node)| match value.unless_null().read(Node::text)? {
        _ if name.is_empty() => Err(value.error("a variable has no name: write NAME=value")),
        Some(value) => Ok(format!("{name}={value}")),
        None => Ok(name.clone()),
    };
    let mut lines = variables.entries()?.map(line).collect::<Result<Vec<_>>>()?;
    lines.sort();
    Ok(lines)
}

/// Returns sorted capabilities with their prefix, except for those that are `added`.
fn capabilities(names: Field<'_>, added: &[String]) -> Result<Vec<String>> {
    let full = |name: String| match name.trim().to_uppercase() {
        name if name == "ALL" || name.starts_with("CAP_") => name,
        name => format!("CAP_{name}"),
    };
    let mut names: BTreeSet<_> = names.texts()?.into_iter().map(full).collect();
    if names.contains("ALL") {
        names.retain(|name| name == "ALL");
    }
    Ok(names.into_iter().filter(|name| added.binary_search(name).is_err()).collect())
}

fn hosts(items: Field<'_>, scope: &mut StackScope<'_, '_>) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for item in items.list()? {
        let text = item.text()?;
        let Some((name, address)) = text.split_once('=').or(text.split_once(':')) else {
            scope.ignore(Field(Some(item)), "it has no address, write NAME:ADDRESS");
            continue;
        };
        let address = address.trim_matches(['[', ']']);
        if address != "host-gateway" && address.parse::<IpAddr>().is_err() {
            scope.warn(item, format!("\"{address}\" is not an IP address: write NAME:ADDRESS"));
        }
        lines.push(format!("{address} {name}"));
    }
    Ok(lines)
}

fn health_check(check: &Node, scope: &mut StackScope<'_, '_>) -> Result<HealthConfig> {
    let [test, disable, interval, timeout, retries, start_period, start_interval] =
        check.fields([
            "test",
            "disable",
            "interval",
            "timeout",
            "retries",
            "start_period",
            "start_interval",
        ])?;
    if disable.flag()? {
        for field in [test, interval, timeout, retries, start_period, start_interval] {
            scope.ignore(field, "the health check is disabled");
        }
        return Ok(HealthConfig { test: vec!["NONE".to_owned()], ..HealthConfig::default() });
    }
    let words = match test.0.and_then(Node::as_text) {
        Some(line) => vec!["CMD-SHELL".to_owned(), line.to_owned()],
        None => test.texts()?,
    };
    if words.first().is_some_and(|first| !["NONE", "CMD", "CMD-SHELL"].contains(&&**first)) {
        scope.warn(
            test.0.unwrap_or(check),
            "the check never runs: begin the list with CMD or CMD-SHELL",
        );
    }
    if scope.context.is_compose && start_period.0.is_none() {
        scope.ignore(start_interval, "it applies only within a `start_period`");
    }
    Ok(HealthConfig {
        test: words,
        interval: interval.read(Node::duration)?,
        timeout: timeout.read(Node::duration)?,
        retries: retries.number::<u16>()?.into(),
        start_period: start_period.read(Node::duration)?,
        start_interval: start_interval.read(Node::duration)?,
    })
}

/// Converts `security_opt`. An option that `Privileges` cannot express becomes an option of `container` in a
/// Compose project, and is ignored in a stack unless it is a restriction.
fn privileges(
    options: Field<'_>,
    container: &mut ContainerSpec,
    scope: &mut StackScope<'_, '_>,
) -> Result<Privileges> {
    let mut privileges = Privileges::default();
    for option in options.list()? {
        // A seccomp option names a profile file, which the parser reads through `read`. That callback can return
        // only an `io::Error`, so the error with the place in the compose file is kept here.
        let mut unreadable = None;
        let mut has_profile = false;
        let read = |path: &str| {
            has_profile = true;
            scope.context.bytes(Path::new(path), &option.place).map_err(|error| {
                unreadable = Some(error);
                io::Error::from(io::ErrorKind::Other)
            })
        };
        let added = notation::add_security_option(&mut privileges, option.text()?, read);
        if let Some(error) = unreadable {
            return Err(error);
        }

        match added {
            Ok(()) => {}
            // The option is known, because its profile file was read. So the error is in that file.
            Err(invalid) if has_profile => return Err(option.error(invalid)),
            Err(_) if scope.context.is_compose => {
                container
                    .add_option("security-opt", option.text()?)
                    .map_err(|why| option.error(why))?;
            }
            Err(_) if is_confining_option(option.text()?) => {}
            Err(_) => {
                let instead = "the container keeps the default of its engine";
                scope.ignore_in_stack(Field(Some(option)), instead);
            }
        }
    }
    Ok(privileges)
}

/// Converts an entry of `ulimits`. A single number is both the soft and the hard limit.
pub(super) fn ulimit((name, limit): (&String, &Node)) -> Result<Ulimit> {
    let (soft, hard) = match limit.as_map() {
        Some(_) => {
            let [soft, hard] = limit.fields(["soft", "hard"])?;
            (soft.required(limit, "soft")?, hard.required(limit, "hard")?)
        }
        None => (limit, limit),
    };
    Ok(Ulimit { name: name.clone(), soft: soft.number()?, hard: hard.number()? })
}
