//! Routes, routing rules, and the neighbour and forwarding entries of tunnels.

use std::{collections::BTreeSet, io, net::Ipv4Addr};

use ipnet::Ipv4Net;
use netlink_packet_route::{
    AddressFamily,
    RouteNetlinkMessage::{
        self, DelNeighbour, DelRoute, DelRule, GetNeighbour, GetRoute, GetRule, NewNeighbour,
        NewRoute, NewRule,
    },
    neighbour::{
        NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
    },
    route::{RouteAddress, RouteAttribute, RouteMessage, RouteScope, RouteType},
    rule::{RuleAction, RuleAttribute, RuleMessage},
};

use super::{
    Describe, ignore_absent,
    netlink::{CREATE, DUMP, Netlink, PLAIN, REPLACE},
};
use crate::logic::router::{RoutingEntry, mac_address, tunnel_address};

/// The priority of the kernel's rule for the main table. Ours come before it.
const MAIN_PRIORITY: u32 = 32_766;

fn route_with(table: u32, destination: Ipv4Net, next_hop: RouteAttribute) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = AddressFamily::Inet;
    message.header.destination_prefix_length = destination.prefix_len();
    message.header.kind = RouteType::Unicast;
    let destination = RouteAttribute::Destination(RouteAddress::Inet(destination.network()));
    message.attributes = vec![RouteAttribute::Table(table), destination, next_hop];
    message
}

pub(super) fn route(table: u32, destination: Ipv4Net, via: Ipv4Addr) -> RouteMessage {
    route_with(table, destination, RouteAttribute::Gateway(RouteAddress::Inet(via)))
}

/// A route to the neighbours on a link.
pub(super) fn link_route(table: u32, destination: Ipv4Net, link: u32) -> RouteMessage {
    let mut message = route_with(table, destination, RouteAttribute::Oif(link));
    message.header.scope = RouteScope::Link;
    message
}

/// A rule that sends the packets with these attributes to a table.
pub(super) fn rule(priority: u32, table: u32, mut attributes: Vec<RuleAttribute>) -> RuleMessage {
    let mut message = RuleMessage::default();
    (message.header.family, message.header.action) = (AddressFamily::Inet, RuleAction::ToTable);
    attributes.extend([RuleAttribute::Priority(priority), RuleAttribute::Table(table)]);
    message.attributes = attributes;
    message
}

fn neighbour(family: AddressFamily, link: u32, address: Ipv4Addr) -> NeighbourMessage {
    let mut message = NeighbourMessage::default();
    (message.header.family, message.header.ifindex) = (family, link);
    message.attributes.push(NeighbourAttribute::Destination(NeighbourAddress::Inet(address)));
    message
}

/// Returns the request that adds or deletes an entry. `tunnel` is the index of the VXLAN device.
fn request(entry: RoutingEntry, tunnel: u32, is_added: bool) -> RouteNetlinkMessage {
    let of_peer = |family, flags, address, peer| {
        let mut message = neighbour(family, tunnel, address);
        (message.header.state, message.header.flags) = (NeighbourState::Permanent, flags);
        message.attributes.push(NeighbourAttribute::LinkLayerAddress(mac_address(peer).to_vec()));
        (if is_added { NewNeighbour } else { DelNeighbour })(message)
    };
    match entry {
        RoutingEntry::Forwarding(peer) => {
            of_peer(AddressFamily::Bridge, NeighbourFlags::Own, peer, peer)
        }
        RoutingEntry::Neighbour(peer) => {
            of_peer(AddressFamily::Inet, NeighbourFlags::empty(), tunnel_address(peer), peer)
        }
        RoutingEntry::Route { table, destination, via } => {
            (if is_added { NewRoute } else { DelRoute })(route(table, destination, via))
        }
        RoutingEntry::Rule { mark, table } => {
            let selector = vec![RuleAttribute::FwMark(mark), RuleAttribute::FwMask(u32::MAX)];
            (if is_added { NewRule } else { DelRule })(rule(mark + 1, table, selector))
        }
    }
}

fn neighbour_entry(message: &NeighbourMessage) -> Option<RoutingEntry> {
    let (mut peer, mut destination) = (None, None);
    for attribute in &message.attributes {
        if let NeighbourAttribute::LinkLayerAddress(mac) = attribute {
            peer = mac.last_chunk().map(|octets| Ipv4Addr::from(*octets));
        } else if let NeighbourAttribute::Destination(NeighbourAddress::Inet(address)) = attribute {
            destination = Some(*address);
        } else if let NeighbourAttribute::Destination(NeighbourAddress::Other(bytes)) = attribute {
            destination = <[u8; 4]>::try_from(&bytes[..]).ok().map(Ipv4Addr::from);
        }
    }
    let (peer, destination) = (peer?, destination?);
    match message.header.family == AddressFamily::Bridge {
        true => (destination == peer).then_some(RoutingEntry::Forwarding(peer)),
        false => (destination == tunnel_address(peer)).then_some(RoutingEntry::Neighbour(peer)),
    }
}

fn route_entry(message: &RouteMessage) -> Option<RoutingEntry> {
    let (mut table, mut destination, mut via) = (0, Ipv4Addr::UNSPECIFIED, None);
    for attribute in &message.attributes {
        if let RouteAttribute::Table(number) = attribute {
            table = *number;
        } else if let RouteAttribute::Destination(RouteAddress::Inet(address)) = attribute {
            destination = *address;
        } else if let RouteAttribute::Gateway(RouteAddress::Inet(address)) = attribute {
            via = Some(*address);
        }
    }
    let destination = Ipv4Net::new(destination, message.header.destination_prefix_length).ok()?;
    Some(RoutingEntry::Route { table, destination, via: via? })
}

fn rule_entry(message: &RuleMessage) -> Option<RoutingEntry> {
    let (mut priority, mut table) = (0, 0);
    for attribute in &message.attributes {
        if let RuleAttribute::Priority(number) = attribute {
            priority = *number;
        } else if let RuleAttribute::Table(number) = attribute {
            table = *number;
        }
    }
    (1..MAIN_PRIORITY).contains(&priority).then(|| RoutingEntry::Rule { mark: priority - 1, table })
}

impl Netlink {
    /// Reads the entries of a router.
    pub(super) fn routing_entries(&self, tunnel: u32) -> io::Result<BTreeSet<RoutingEntry>> {
        let (mut routes, mut rules) = (RouteMessage::default(), RuleMessage::default());
        routes.header.address_family = AddressFamily::Inet;
        rules.header.family = AddressFamily::Inet;
        let neighbours = [AddressFamily::Inet, AddressFamily::Bridge].map(|family| {
            let mut message = NeighbourMessage::default();
            message.header.family = family;
            GetNeighbour(message)
        });
        let mut entries = BTreeSet::new();
        for request in neighbours.into_iter().chain([GetRoute(routes), GetRule(rules)]) {
            let result = self.request(request, DUMP, |answer| {
                if let NewNeighbour(message) = &answer
                    && message.header.ifindex == tunnel
                {
                    entries.extend(neighbour_entry(message));
                } else if let NewRoute(message) = &answer {
                    entries.extend(route_entry(message));
                } else if let NewRule(message) = &answer {
                    entries.extend(rule_entry(message));
                }
            });
            result.describe("cannot list routes")?;
        }
        Ok(entries)
    }

    /// Returns where the default route of a table leads.
    pub(super) fn default_gateway(&self, wanted_table: u32) -> io::Result<Option<Ipv4Addr>> {
        let mut request = RouteMessage::default();
        request.header.address_family = AddressFamily::Inet;

        let mut gateway = None;
        let result = self.request(GetRoute(request), DUMP, |answer| {
            if let NewRoute(message) = &answer
                && let Some(RoutingEntry::Route { table, destination, via }) = route_entry(message)
                && table == wanted_table
                && destination == Ipv4Net::default()
            {
                gateway = Some(via);
            }
        });
        result.describe("cannot list routes").map(|()| gateway)
    }

    /// Turns the entries `present` into `wanted`.
    pub(super) fn change_entries(
        &self,
        tunnel: u32,
        present: &BTreeSet<RoutingEntry>,
        wanted: &BTreeSet<RoutingEntry>,
    ) -> io::Result<()> {
        for entry in present.difference(wanted) {
            let result = ignore_absent(self.execute(request(*entry, tunnel, false), PLAIN));
            result.describe(format_args!("cannot delete {entry:?}"))?;
        }
        for entry in wanted.difference(present) {
            self.add(request(*entry, tunnel, true))
                .describe(format_args!("cannot add {entry:?}"))?;
        }
        Ok(())
    }

    /// Adds a route, a rule or a neighbour, which may exist.
    pub(super) fn add(&self, request: RouteNetlinkMessage) -> io::Result<()> {
        // The kernel never replaces a rule.
        let flags = if matches!(request, NewRule(_)) { CREATE } else { REPLACE };
        match self.execute(request, flags) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            result => result,
        }
    }

    /// Forgets the MAC address that an address had.
    pub(super) fn forget_neighbour(&self, link: u32, address: Ipv4Addr) -> io::Result<()> {
        let request = DelNeighbour(neighbour(AddressFamily::Inet, link, address));
        ignore_absent(self.execute(request, PLAIN)).describe("cannot delete a neighbour")
    }
}
