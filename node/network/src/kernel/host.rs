//! The rules and parameters of the host's own namespace.

use std::{
    collections::BTreeSet,
    fs, io,
    net::{Ipv4Addr, SocketAddr},
    process::Command,
};

use socket2::{Domain, Protocol, Socket, Type};

use super::{conntrack, nft};
use crate::logic::{
    UDP,
    forward::{self, ForwardRules},
    host::HostPlan,
    router::PublishedPort,
    rules::DELETE_TABLE,
};

/// How long iptables waits while another program has its lock.
const IPTABLES_WAIT_SECONDS: &str = "5";

/// The smallest limits of the neighbour table, which all namespaces share.
const NEIGHBOUR_LIMITS: [(&str, u32); 3] =
    [("gc_thresh1", 8192), ("gc_thresh2", 49_152), ("gc_thresh3", 65_536)];

/// Gives the host a plan. `before` is the last one, and `last_generation` that of nftables after it. Returns
/// the generation that says that nothing else has changed since.
pub(crate) fn apply(
    before: &HostPlan,
    last_generation: u32,
    plan: &HostPlan,
    is_repair: bool,
) -> io::Result<u32> {
    let mut generation = nft::generation()?;
    let is_intact = generation == last_generation;
    if !is_intact || before != plan {
        nft::run(&plan.rules())?;
        generation = generation.wrapping_add(1);
    }
    if is_repair || !is_intact {
        set_forward_rules(ForwardRules::Present)?;
        raise_neighbour_limits();
    }

    // A flow that began before would keep its old way for as long as its client sends.
    let changed = plan.ports.symmetric_difference(&before.ports);
    let ports = if is_intact {
        BTreeSet::from_iter(changed)
    } else {
        BTreeSet::from_iter(changed.chain(&plan.ports))
    };
    if ports.iter().any(|port| port.protocol == UDP) {
        conntrack::delete(|flow| {
            let port = PublishedPort { protocol: flow.protocol, number: flow.called.port() };
            port.protocol == UDP
                && ports.contains(&port)
                && flow.is_translated != plan.ports.contains(&port)
                && (flow.is_translated || is_local(flow.server))
        })?;
    }
    Ok(generation)
}

/// Removes all rules.
pub(crate) fn remove() -> io::Result<()> {
    nft::run(DELETE_TABLE)?;
    set_forward_rules(ForwardRules::Absent)
}

/// Whether the host forwards packets between its links.
pub(crate) fn is_forwarding() -> bool {
    fs::read("/proc/sys/net/ipv4/ip_forward").is_ok_and(|value| !value.starts_with(b"0"))
}

/// Whether the host has an address.
pub(crate) fn is_local(address: Ipv4Addr) -> bool {
    std::net::UdpSocket::bind((address, 0)).is_ok()
}

/// Adds or deletes the rules that let our packets pass the chain `FORWARD` of iptables. Docker
/// gives that chain the policy DROP, which no rule in our own table of nftables can overrule.
fn set_forward_rules(wanted: ForwardRules) -> io::Result<()> {
    let listed = match run_iptables("iptables", &["-S", "FORWARD"], "") {
        // A machine without iptables has no chain that drops our packets.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        // A broken iptables must not keep the node from removing its other objects.
        Err(_) if wanted == ForwardRules::Absent => return Ok(()),
        listed => listed?,
    };

    if let Some(changes) = forward::changes(&listed, wanted) {
        run_iptables("iptables-restore", &["--noflush"], &changes)?;
    }
    Ok(())
}

/// Runs one of the programs of iptables, and returns its output.
fn run_iptables(program: &str, arguments: &[&str], input: &str) -> io::Result<String> {
    let output = Command::new(program)
        .args(["-w", IPTABLES_WAIT_SECONDS])
        .args(arguments)
        .stdin(nft::input(input)?)
        .output()?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("{program} failed: {}", reason.trim())));
    }

    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Only the first namespace of a machine has these parameters, and the network works without them.
fn raise_neighbour_limits() {
    for (name, limit) in NEIGHBOUR_LIMITS {
        let path = format!("/proc/sys/net/ipv4/neigh/default/{name}");
        let current = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse().ok());
        if current.is_some_and(|current: u32| current < limit) {
            fs::write(path, limit.to_string()).ok();
        }
    }
}

/// Whether another program listens on a port. Publishing it would take that program's clients.
pub(crate) fn is_taken(port: PublishedPort, address: Option<Ipv4Addr>) -> bool {
    let bind = || {
        let kind = if port.protocol == UDP { Type::DGRAM } else { Type::STREAM };
        let socket =
            Socket::new(Domain::IPV4, kind, Some(Protocol::from(i32::from(port.protocol))))?;
        // Closed connections do not count.
        socket.set_reuse_address(port.protocol != UDP)?;
        let address = address.filter(|it| !it.is_loopback()).unwrap_or(Ipv4Addr::UNSPECIFIED);
        socket.bind(&SocketAddr::from((address, port.number)).into())
    };
    bind().is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
}
