//! Which published ports the host cannot give to its clients, and why.

use std::{collections::BTreeSet, net::Ipv4Addr};

use protocol::swarm::{NetworkProblem, OverlayPort};

use crate::{kernel::host, logic::router::PublishedPort, machine::MachineState};

/// Why a port is not published.
pub const PORT_TAKEN: &str =
    "another program holds it, so it is not open; stop that program, or publish another port";

/// A port stays published, or any user of the machine could take its clients.
const PORT_SHADOWS: &str = "another program listens on it too, and gets no clients";

/// Engines turn it on. It is not done here, because it would make the machine a router for others.
const NO_FORWARDING: &str =
    "it is open only to the node itself; set the kernel parameter net.ipv4.ip_forward to 1";

fn message(port: &PublishedPort) -> OverlayPort {
    OverlayPort { protocol: port.protocol.into(), published: port.number.into(), target: 0 }
}

/// Records which of the `wanted` ports other programs hold, and returns the problems of all. Those that are
/// `published` already are only looked at during a repair.
pub(crate) fn check(
    state: &mut MachineState,
    wanted: &BTreeSet<PublishedPort>,
    published: &BTreeSet<PublishedPort>,
    is_repair: bool,
) -> Vec<NetworkProblem> {
    let address = (state.publish_address != 0).then(|| Ipv4Addr::from(state.publish_address));
    let is_taken = |port: &&PublishedPort| host::is_taken(**port, address);
    state.taken_ports = wanted.difference(published).filter(is_taken).map(message).collect();
    if is_repair {
        state.shadowed_ports =
            wanted.intersection(published).filter(is_taken).map(message).collect();
    }

    // A node that publishes on one IPv4 address must not open its ports on all IPv6 addresses.
    let settings = state.networks.settings.as_ref();
    let has_ipv6 = address.is_none() && settings.is_some_and(|settings| settings.publish_ipv6);
    state.ipv6_ports = if has_ipv6 {
        wanted.iter().map(message).filter(|port| !state.taken_ports.contains(port)).collect()
    } else {
        Vec::new()
    };

    let is_local_only = address.is_some_and(|address| address.is_loopback());
    let unforwarded = (!is_local_only && !host::is_forwarding()).then_some(wanted);
    let unforwarded = Vec::from_iter(unforwarded.into_iter().flatten().map(message));
    let causes = [
        (&state.taken_ports, PORT_TAKEN),
        (&state.shadowed_ports, PORT_SHADOWS),
        (&unforwarded, NO_FORWARDING),
    ];
    let problems = causes.into_iter().flat_map(|(ports, error)| {
        ports.iter().map(|port| NetworkProblem {
            port: Some(*port),
            error: error.to_owned(),
            network_id: String::new(),
        })
    });
    problems.collect()
}
