//! The rules and parameters of the host's own namespace.

use std::{
    fs, io,
    net::{Ipv4Addr, SocketAddr},
    process::{Command, Stdio},
};

use socket2::{Domain, Protocol, Socket, Type};

use super::{conntrack, nft, router::TO_INGRESS, sysctl};
use crate::logic::{UDP, host::HostPlan, router::PublishedPort, rules::DELETE_TABLE};

/// The smallest limits of the neighbour table, which all namespaces share.
const NEIGHBOUR_LIMITS: [(&str, u32); 3] =
    [("gc_thresh1", 8192), ("gc_thresh2", 49_152), ("gc_thresh3", 65_536)];

/// An accept in our table cannot overrule the policy DROP that engines give iptables' chain `FORWARD`.
const FORWARD_RULES: [(&str, &str); 2] = [("-o", "DNAT"), ("-i", "ESTABLISHED,RELATED")];

/// Gives the host a plan. `before` is the last one, and the generation of nftables after it. Returns the new
/// generation.
pub(crate) fn apply(before: (&HostPlan, u32), plan: &HostPlan, is_repair: bool) -> io::Result<u32> {
    let (before, generation) = before;
    let is_intact = nft::generation()? == generation;
    if !is_intact || before != plan {
        nft::run(&plan.rules())?;
    }
    let has_ingress = !plan.ingress.is_empty();
    if has_ingress && (is_repair || !is_intact) || has_ingress == before.ingress.is_empty() {
        allow_forwarding(has_ingress)?;
    }
    if is_repair || !is_intact {
        raise_neighbour_limits();
    }
    // A flow that began before would keep its old way for as long as its client sends.
    let changed = plan.ports.symmetric_difference(&before.ports);
    let ports = if is_intact {
        Vec::from_iter(changed)
    } else {
        Vec::from_iter(changed.chain(&plan.ports))
    };
    if ports.iter().any(|port| port.protocol == UDP) {
        conntrack::delete(|flow| {
            let port = PublishedPort { protocol: flow.protocol, number: flow.port };
            port.protocol == UDP
                && ports.contains(&&port)
                && flow.is_translated != plan.ports.contains(&port)
                && (flow.is_translated || is_local(flow.server))
        })?;
    }
    nft::generation()
}

/// Removes all rules.
pub(crate) fn remove() -> io::Result<()> {
    nft::run(DELETE_TABLE)?;
    allow_forwarding(false)
}

fn is_local(address: Ipv4Addr) -> bool {
    std::net::UdpSocket::bind((address, 0)).is_ok()
}

/// Adds or deletes our rules in iptables. They are appended, so that `DOCKER-USER` comes first.
fn allow_forwarding(is_allowed: bool) -> io::Result<()> {
    if is_allowed {
        sysctl("ipv4/ip_forward", "1")?;
    }
    for (direction, states) in FORWARD_RULES {
        let run = |verb| {
            let mut command = Command::new("iptables");
            command.args(["-w", "5", verb, "FORWARD", direction, TO_INGRESS]);
            command.args(["-m", "conntrack", "--ctstate", states, "-j", "ACCEPT"]);
            command.stdin(Stdio::null()).output()
        };
        let exists = match run("-C") {
            // A machine without iptables has no such policy.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            output => output?.status.success(),
        };
        if exists != is_allowed {
            let output = run(if is_allowed { "-A" } else { "-D" })?;
            if !output.status.success() {
                let text = String::from_utf8_lossy(&output.stderr);
                return Err(io::Error::other(format!("iptables failed: {}", text.trim())));
            }
        }
    }
    Ok(())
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
