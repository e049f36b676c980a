//! The nftables table of a router, as input for `nft`: complete, or as the change from another plan.
//!
//! Each pool has a chain that counts through its tasks. All pools share one map of tasks, so that the
//! transaction for a change has the same size with any number of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    net::Ipv4Addr,
};

use ipnet::Ipv4Net;

use super::router::{Backend, Frontend, REPLY_MARK, RouterPlan, mac_address};

/// Removes our table, whether it exists or not.
pub(crate) const DELETE_TABLE: &str = "table ip swarm\ndelete table ip swarm\n";

const COMMON: &str = r#"
set local { type ipv4_addr; }
chain refuse { meta l4proto tcp reject with tcp reset; reject; }
chain sources { type filter hook prerouting priority -300; iifname "lan" ip saddr != @local drop; }
"#;

/// The mark of the connections that have come through the entrance. Those of local clients have their turn in a pool.
const CONNECTION_MARK: u32 = 0x535a_0000;

// A packet that passes while its pool shrinks may count past the end, and then takes the first task. The rest of a
// connection that the router has forgotten is refused, so that its client gets a reset instead of hanging.
//
// Under Compose, the default gateway of a container is its host. So the router passes on the connections to its own
// address, except those to the resolver. Only replies come back through the way out, and only replies leave through the entrance.
// The router's own ICMP errors for these connections count as replies. It serves nothing on either passage. With its default route, a
// task could address the tunnels of other machines, which lie in 240.0.0.0/4.
const OVERLAY: &str = r#"
set vips { type ipv4_addr; }
set hairpin { type ipv4_addr . ipv4_addr; }
map pools { type ipv4_addr : verdict; }
map backends { type ipv4_addr . mark : ipv4_addr; }
map entering { type ipv4_addr : ipv4_addr; }
map to_host { type ipv4_addr : ipv4_addr; }
chain balance {
  type nat hook prerouting priority -100;
  iifname "in" ct mark set $from_entrance dnat to ip daddr map @entering
  iifname != "lan" accept
  meta l4proto { 6, 17 } th dport != 53 dnat to ip daddr map @to_host
  ip daddr vmap @pools
  dnat to ip daddr . ct mark map @backends
  ct mark set 0 dnat to ip daddr . ct mark map @backends
}
chain leave {
  ct state invalid drop
  tcp flags syn tcp option maxseg size set rt mtu
  accept
}
chain from_task {
  ct state new tcp flags & syn == 0 goto refuse
  oifname "out" goto leave
  ct mark $from_entrance accept
  oifname != "in" ip daddr != 240.0.0.0/4 accept
}
chain pass {
  type filter hook forward priority 0; policy drop;
  ip daddr @vips goto refuse
  iifname "lan" goto from_task
  oifname != "lan" drop
  iifname "vx" accept
  iifname "in" ct status dnat accept
  iifname "out" ct direction reply accept
}
chain own { type filter hook input priority 0; iifname { "in", "out" } drop; }
chain replies { type filter hook prerouting priority -150; ct mark $from_entrance iifname "lan" meta mark set $to_entrance; }
chain errors { type route hook output priority -150; ct mark $from_entrance meta mark set $to_entrance; }
chain probes { type filter hook output priority -300; meta mark != 0 notrack; }
chain back {
  type nat hook postrouting priority 100;
  oifname "out" masquerade
  ip saddr . ip daddr @hairpin masquerade
}
"#;

// The mark of a connection from another machine leads its replies back. The zone keeps connections apart that
// come from one client port through two machines. The host must not see the mark on tunnel packets.
const INGRESS: &str = r#"
set targets { type ipv4_addr . inet_proto . inet_service; }
map pools { type inet_proto . inet_service : verdict; }
map backends { type inet_proto . inet_service . mark : ipv4_addr . inet_service; }
map proxied { type ipv4_addr . inet_service : ipv4_addr; }
map zones { typeof ether saddr : ct zone; }
map marks { type ether_addr : mark; }
chain assign_zone {
  type filter hook prerouting priority -300;
  iifname "vx" ct original zone set ether saddr map @zones
}
chain origin {
  type filter hook prerouting priority -150;
  iifname "vx" ct state new ct mark set ether saddr map @marks
  iifname != "vx" iifname != "host" ct direction reply ct status & dnat == 0 meta mark set ct mark
}
chain balance {
  type nat hook prerouting priority -100;
  iifname != "host" accept
  dnat to ip daddr . tcp dport map @proxied
  ip daddr 240.0.0.0/4 accept
  meta l4proto . th dport vmap @pools
  meta l4proto { 6, 17, 132 } dnat ip addr . port to meta l4proto . th dport . ct mark map @backends
  ct mark set 0
  meta l4proto { 6, 17, 132 } dnat ip addr . port to meta l4proto . th dport . ct mark map @backends
}
chain empty {
  type filter hook input priority 0;
  iifname "vx" meta l4proto icmp accept
  goto refuse
}
chain pass {
  type filter hook forward priority 0; policy drop;
  meta mark set 0
  iifname "host" ip daddr 240.0.0.0/4 goto refuse
  iifname "host" oifname "host" drop
  ct state established,related accept
  iifname "host" ct status dnat accept
  iifname "vx" ip daddr . meta l4proto . th dport @targets accept
}
"#;

/// An element of a set or map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Element {
    Local(Ipv4Addr),
    Hairpin(Ipv4Addr),
    VirtualIp(Ipv4Addr),
    Target(Backend, u8),
    Proxied(Backend, Ipv4Addr),
    Entering { ingress: Ipv4Addr, task: Ipv4Addr },
    ToHost { gateway: Ipv4Addr, host: Ipv4Addr },
    Zone(Ipv4Addr, u32),
    Mark(Ipv4Addr, u32),
    Pool(Frontend),
    Backend(Frontend, usize, Backend),
}

impl Element {
    /// The name of the set, the key, and the value if the set is a map.
    fn text(self) -> (&'static str, String, Option<String>) {
        let mac = |peer| mac_address(peer).map(|byte| format!("{byte:02x}")).join(":");
        match self {
            Self::Local(address) => ("local", address.to_string(), None),
            Self::Hairpin(address) => ("hairpin", format!("{address} . {address}"), None),
            Self::VirtualIp(address) => ("vips", address.to_string(), None),
            Self::Target((address, port), protocol) => {
                ("targets", format!("{address} . {protocol} . {port}"), None)
            }
            Self::Proxied((called, port), address) => {
                ("proxied", format!("{called} . {port}"), Some(address.to_string()))
            }
            Self::Entering { ingress, task } => {
                ("entering", ingress.to_string(), Some(task.to_string()))
            }
            Self::ToHost { gateway, host } => {
                ("to_host", gateway.to_string(), Some(host.to_string()))
            }
            Self::Zone(peer, number) => ("zones", mac(peer), Some(number.to_string())),
            Self::Mark(peer, number) => ("marks", mac(peer), Some(number.to_string())),
            Self::Pool(frontend) => {
                ("pools", key(frontend), Some(format!("jump {}", chain(frontend))))
            }
            Self::Backend(frontend, position, (address, port)) => {
                let value = match frontend {
                    Frontend::VirtualIp(_) => address.to_string(),
                    Frontend::Port(_) => format!("{address} . {port}"),
                };
                ("backends", format!("{} . {position}", key(frontend)), Some(value))
            }
        }
    }
}

fn key(frontend: Frontend) -> String {
    match frontend {
        Frontend::VirtualIp(address) => address.to_string(),
        Frontend::Port(port) => format!("{} . {}", port.protocol, port.number),
    }
}

fn chain(frontend: Frontend) -> String {
    match frontend {
        Frontend::VirtualIp(address) => format!("vip_{address}"),
        Frontend::Port(port) => format!("port_{}_{}", port.protocol, port.number),
    }
}

/// Whether packets for an address are refused unless a pool takes them. The holder of a lasting address must still get
/// those of its open connections.
fn is_only_virtual(plan: &RouterPlan, address: Ipv4Addr) -> bool {
    plan.pools.contains_key(&Frontend::VirtualIp(address)) && !plan.is_of_task(address)
}

/// Returns the elements of a plan, for a comparison with those of `other`. Pools that are equal in
/// both plans are skipped, because they add nothing to the difference.
fn elements(plan: &RouterPlan, other: Option<&RouterPlan>) -> BTreeSet<Element> {
    let mut elements = Vec::from_iter(plan.local.iter().copied().map(Element::Local));
    if plan.settings.is_ingress {
        elements
            .extend(plan.targets.iter().map(|(task, protocol)| Element::Target(*task, *protocol)));
        elements.extend(plan.proxied.iter().map(|(called, task)| Element::Proxied(*called, *task)));
        for (peer, number) in &plan.peers {
            elements.extend([Element::Zone(*peer, *number), Element::Mark(*peer, *number)]);
        }
    } else {
        elements.extend(plan.local.iter().copied().map(Element::Hairpin));
        for (&ingress, &task) in &plan.entering {
            elements.push(Element::Entering { ingress, task });
        }
        if let Some(way_out) = plan.settings.way_out {
            let gateways = plan.settings.gateways.iter().map(Ipv4Net::addr);
            elements
                .extend(gateways.map(|gateway| Element::ToHost { gateway, host: way_out.host }));
        }
    }

    for (frontend, pool) in &plan.pools {
        if let Frontend::VirtualIp(address) = *frontend
            && is_only_virtual(plan, address)
            && !other.is_some_and(|other| is_only_virtual(other, address))
        {
            elements.push(Element::VirtualIp(address));
        }

        let is_unchanged = other.is_some_and(|other| other.pools.get(frontend) == Some(pool));
        if is_unchanged {
            continue;
        }

        elements.extend((!pool.is_empty()).then_some(Element::Pool(*frontend)));
        let backends = pool.iter().enumerate();
        elements.extend(backends.map(|(index, task)| Element::Backend(*frontend, index, *task)));
    }
    BTreeSet::from_iter(elements)
}

/// Returns the commands that turn the table of `before` into that of `plan`, in one transaction. Without
/// `before`, they replace any table. A pool whose size stays keeps its turn.
pub(crate) fn router_rules(before: Option<&RouterPlan>, plan: &RouterPlan) -> String {
    let mut text = String::new();
    if before.is_none() {
        let chains = if plan.settings.is_ingress { INGRESS } else { OVERLAY };
        let marks =
            format!("define from_entrance = {CONNECTION_MARK}\ndefine to_entrance = {REPLY_MARK}");
        let _ = writeln!(text, "{DELETE_TABLE}table ip swarm {{\n{marks}{COMMON}{chains}}}");
    }

    let size = |plan: Option<&RouterPlan>, frontend| {
        plan.and_then(|plan| plan.pools.get(frontend)).map_or(0, Vec::len)
    };
    for (frontend, pool) in &plan.pools {
        let (old, new) = (size(before, frontend), pool.len());
        if new != 0 && new != old {
            let (verb, chain) = (if old == 0 { "add" } else { "flush" }, chain(*frontend));
            let _ = writeln!(text, "{verb} chain ip swarm {chain}");
            let _ = writeln!(text, "add rule ip swarm {chain} ct mark set numgen inc mod {new}");
        }
    }

    let old = before.map(|before| elements(before, Some(plan))).unwrap_or_default();
    let new = elements(plan, before);
    write_elements(&mut text, "delete", old.difference(&new));
    write_elements(&mut text, "add", new.difference(&old));

    for (frontend, pool) in before.iter().flat_map(|before| &before.pools) {
        if !pool.is_empty() && size(Some(plan), frontend) == 0 {
            let _ = writeln!(text, "delete chain ip swarm {}", chain(*frontend));
        }
    }
    text
}

fn write_elements<'e>(text: &mut String, verb: &str, elements: impl Iterator<Item = &'e Element>) {
    let mut sets = BTreeMap::<_, Vec<_>>::new();
    for (set, key, value) in elements.map(|element| element.text()) {
        let value = value.filter(|_| verb == "add").map(|value| format!(" : {value}"));
        sets.entry(set).or_default().push(key + &value.unwrap_or_default());
    }
    for (set, elements) in sets {
        let _ = writeln!(text, "{verb} element ip swarm {set} {{ {} }}", elements.join(", "));
    }
}
