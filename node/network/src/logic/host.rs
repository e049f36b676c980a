//! The nftables table of the host: it guards the tunnel, and leads published ports to the ingress
//! router. It also lets containers reach the outside, but not each other, through the gateway
//! bridge.

use std::{collections::BTreeSet, fmt::Display, net::Ipv4Addr};

use ipnet::Ipv4Net;

use super::{
    router::{Frontend, PublishedPort, ROUTER_SIDE, RouterPlan},
    rules::DELETE_TABLE,
};

/// The bridge through which routers, and some containers, reach everything outside their overlay networks. The
/// table repeats the engine's rules for it, which do not return after a flush.
pub const GATEWAY: &str = "swarm_gateway";

/// What the table of the host depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HostPlan {
    has_routers: bool,
    /// The port and the IDs of the tunnels in plain text. Encrypted ones have no socket on the host.
    tunnel_port: u16,
    vxlan_ids: BTreeSet<u32>,
    /// The addresses that may send to the tunnels in plain text.
    pub(crate) peers: BTreeSet<Ipv4Addr>,
    /// The subnets of the ingress network, if it has a router.
    ingress: Vec<Ipv4Net>,
    pub(crate) ports: BTreeSet<PublishedPort>,
    /// The only address with published ports. A loopback address stands for all of them.
    address: Option<Ipv4Addr>,
}

impl HostPlan {
    /// Returns the plan for the host of these routers.
    pub(crate) fn new<'p>(
        routers: impl Iterator<Item = &'p RouterPlan>,
        address: Option<Ipv4Addr>,
    ) -> Self {
        let mut plan = Self { address, ..Self::default() };
        for router in routers {
            plan.has_routers = true;
            if !router.settings.is_encrypted {
                plan.tunnel_port = router.settings.port;
                plan.vxlan_ids.insert(router.settings.vxlan_id);
                plan.peers.extend(router.peers.keys());
            }
            if router.settings.is_ingress {
                plan.ingress.extend(router.settings.gateways.iter().map(Ipv4Net::trunc));
                plan.ports.extend(router.pools.keys().filter_map(|frontend| match frontend {
                    Frontend::Port(port) => Some(*port),
                    Frontend::VirtualIp(_) => None,
                }));
            }
        }
        plan
    }

    /// Returns the commands that replace the host's table in one transaction, or delete it on a
    /// machine without routers. The bridge `GATEWAY` is only the containers' way out: traffic
    /// within the bridge is dropped, because it would connect containers that share no network.
    pub(crate) fn rules(&self) -> String {
        if !self.has_routers {
            return DELETE_TABLE.to_owned();
        }

        let tunnels = if self.vxlan_ids.is_empty() { String::new() } else { self.tunnel_rules() };
        let ingress = if self.ingress.is_empty() { String::new() } else { self.ingress_rules() };
        format!(
            "{DELETE_TABLE}table ip swarm {{
chain gateway_pass {{ type filter hook forward priority 0; \
  iifname {GATEWAY} oifname {GATEWAY} drop; }}
chain gateway_out {{ type nat hook postrouting priority 101; \
  iifname {GATEWAY} oifname != {GATEWAY} masquerade; }}
{tunnels}{ingress}}}
"
        )
    }

    /// Returns the rules that keep strangers and forwarded packets out of the tunnels, because
    /// VXLAN has no authentication. The packets of peers bypass connection tracking.
    fn tunnel_rules(&self) -> String {
        // The tunnels of other programs may use the same port, so the rules also test the VXLAN ID:
        // `@th,96,24` is the 24 bits from bit 96 of the UDP packet on.
        let tunnel =
            format!("udp dport {} @th,96,24 {{ {} }}", self.tunnel_port, list(&self.vxlan_ids));
        let peers = elements(&list(&self.peers));
        format!(
            "set peers {{ type ipv4_addr; {peers} }}
chain tunnel_early {{ type filter hook prerouting priority -300; \
  {tunnel} ip saddr @peers notrack; }}
chain tunnel_out {{ type filter hook output priority -300; {tunnel} ip daddr @peers notrack; }}
chain tunnel_in {{ type filter hook input priority 0; {tunnel} ip saddr != @peers counter drop; }}
chain tunnel_pass {{ type filter hook forward priority 0; \
  {tunnel} ip daddr @peers counter drop; }}
"
        )
    }

    /// Tasks see the address of a client, unless they would not reply to it through the ingress router.
    fn ingress_rules(&self) -> String {
        let ports = self.ports.iter().map(|port| format!("{} . {}", port.protocol, port.number));
        let (ports, subnets) = (elements(&list(ports)), list(&self.ingress));
        let local = match self.address {
            None => "fib daddr type local".to_owned(),
            Some(address) if address.is_loopback() => "ip daddr 127.0.0.0/8".to_owned(),
            Some(address) => format!("ip daddr {address}"),
        };
        let publish = format!("{local} meta l4proto . th dport @ports dnat to {ROUTER_SIDE}");
        format!(
            r#"set ports {{ type inet_proto . inet_service; {ports} }}
chain loopback {{ type filter hook prerouting priority -300; iifname "swarm0" ip daddr 127.0.0.0/8 drop; }}
chain outside {{ type nat hook prerouting priority -101; fib daddr type local ip daddr != 127.0.0.0/8 {publish}; }}
chain inside {{ type nat hook output priority -101; {publish}; }}
chain pass {{ type filter hook forward priority 0; oifname "swarm0" ct status & dnat == 0 ct state new drop; }}
chain hide {{
  type nat hook postrouting priority 99;
  oifname "swarm0" fib saddr type local masquerade
  oifname "swarm0" ip saddr {{ {subnets} }} masquerade
}}
"#
        )
    }
}

fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(", ")
}

fn elements(list: &str) -> String {
    if list.is_empty() { String::new() } else { format!("elements = {{ {list} }};") }
}
