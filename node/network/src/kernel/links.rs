//! Links and their addresses.

use std::{collections::BTreeSet, fs::File, io, net::IpAddr, os::fd::AsRawFd};

use ipnet::Ipv4Net;
use netlink_packet_route::{
    AddressFamily,
    RouteNetlinkMessage::{
        DelAddress, DelLink, GetAddress, GetLink, NewAddress, NewLink, NewLinkProp, SetLink,
    },
    address::{AddressAttribute, AddressMessage},
    link::{
        InfoData, InfoKind, InfoVeth, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
        Prop,
    },
};
use nix::errno::Errno;

use super::{
    Describe, ignore_absent,
    netlink::{CREATE, DUMP, Netlink, PLAIN, REPLACE},
};

/// A link as the kernel describes it.
pub(super) struct Link(LinkMessage);

impl Link {
    pub(super) fn index(&self) -> u32 {
        self.0.header.index
    }

    pub(super) fn has(&self, attribute: &LinkAttribute) -> bool {
        self.0.attributes.contains(attribute)
    }

    /// Whether this is a VXLAN device with all these settings.
    pub(super) fn is_vxlan(&self, settings: &[InfoVxlan]) -> bool {
        let fits = |info: &LinkInfo| {
            matches!(info, LinkInfo::Data(InfoData::Vxlan(all))
                if settings.iter().all(|setting| all.contains(setting)))
        };
        let mut attributes = self.0.attributes.iter();
        attributes.any(|it| matches!(it, LinkAttribute::LinkInfo(infos) if infos.iter().any(fits)))
    }
}

fn message(name: &str, more: impl IntoIterator<Item = LinkAttribute>) -> LinkMessage {
    let mut message = LinkMessage::default();
    message.attributes.push(LinkAttribute::IfName(name.to_owned()));
    message.attributes.extend(more);
    message
}

fn address_message(index: u32, address: Ipv4Net) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = AddressFamily::Inet;
    (message.header.index, message.header.prefix_len) = (index, address.prefix_len());
    let ip = IpAddr::V4(address.addr());
    message.attributes = vec![AddressAttribute::Local(ip), AddressAttribute::Address(ip)];
    message
}

impl Netlink {
    pub(super) fn link(&self, name: &str) -> io::Result<Option<Link>> {
        let mut found = None;
        let result = self.request(GetLink(message(name, [])), PLAIN, |answer| {
            if let NewLink(link) = answer {
                found = Some(Link(link));
            }
        });
        ignore_absent(result).describe(format_args!("cannot read link {name}"))?;
        Ok(found)
    }

    pub(super) fn existing_link(&self, name: &str) -> io::Result<Link> {
        self.link(name)?.ok_or(Errno::ENODEV).describe(format_args!("cannot read link {name}"))
    }

    pub(super) fn delete_link(&self, name: &str) -> io::Result<()> {
        let result = self.execute(DelLink(message(name, [])), PLAIN);
        ignore_absent(result).describe(format_args!("cannot delete link {name}"))
    }

    pub(super) fn create_link(
        &self,
        name: &str,
        kind: InfoKind,
        data: Option<InfoData>,
        mut attributes: Vec<LinkAttribute>,
    ) -> io::Result<()> {
        let what = format!("cannot create {kind} link {name}");
        let info = [LinkInfo::Kind(kind)].into_iter().chain(data.map(LinkInfo::Data));
        attributes.push(LinkAttribute::LinkInfo(info.collect()));
        self.execute(NewLink(message(name, attributes)), CREATE).describe(what)
    }

    /// Gives a link a second name, unless the link already has that name.
    pub(super) fn add_alias(&self, name: &str, alias: &str) -> io::Result<()> {
        let names = LinkAttribute::PropList(vec![Prop::AltIfName(alias.to_owned())]);
        self.add(NewLinkProp(message(name, [names])))
    }

    /// Creates a pair of links, the second one in another namespace.
    pub(super) fn create_veth(&self, name: &str, peer: &str, namespace: &File) -> io::Result<()> {
        let peer = message(peer, [LinkAttribute::NetNsFd(namespace.as_raw_fd())]);
        let data = InfoData::Veth(InfoVeth::Peer(peer));
        self.create_link(name, InfoKind::Veth, Some(data), Vec::new())
    }

    /// Brings a link up with an MTU, and gives it exactly these addresses. Returns its index.
    pub(super) fn configure(&self, name: &str, mtu: u32, addresses: &[Ipv4Net]) -> io::Result<u32> {
        let (link, mtu) = (self.existing_link(name)?, LinkAttribute::Mtu(mtu));
        let (index, what) = (link.index(), format!("cannot configure link {name}"));
        if !link.has(&mtu) || !link.0.header.flags.contains(LinkFlags::Up) {
            let mut change = message(name, [mtu]);
            (change.header.flags, change.header.change_mask) = (LinkFlags::Up, LinkFlags::Up);
            self.execute(SetLink(change), PLAIN).describe(&what)?;
        }
        let present = self.addresses()?.into_iter().filter(|(link, _)| *link == index);
        let present = BTreeSet::from_iter(present.map(|(_, address)| address));
        for address in present.iter().filter(|address| !addresses.contains(address)) {
            let result = self.execute(DelAddress(address_message(index, *address)), PLAIN);
            ignore_absent(result).describe(&what)?;
        }
        for address in addresses.iter().filter(|address| !present.contains(address)) {
            self.execute(NewAddress(address_message(index, *address)), REPLACE).describe(&what)?;
        }
        Ok(index)
    }

    /// Returns all IPv4 addresses, each with the index of its link.
    pub(super) fn addresses(&self) -> io::Result<Vec<(u32, Ipv4Net)>> {
        let (mut request, mut found) = (AddressMessage::default(), Vec::new());
        request.header.family = AddressFamily::Inet;
        let result = self.request(GetAddress(request), DUMP, |answer| {
            let NewAddress(AddressMessage { header, attributes, .. }) = answer else { return };
            for attribute in attributes {
                if let AddressAttribute::Local(IpAddr::V4(address)) = attribute {
                    found.extend(
                        Ipv4Net::new(address, header.prefix_len).map(|it| (header.index, it)),
                    );
                }
            }
        });
        result.describe("cannot list addresses").map(|()| found)
    }
}

/// Returns the MTU of a link.
pub(crate) fn mtu(name: &str) -> Option<u32> {
    let link = Netlink::route().and_then(|netlink| netlink.existing_link(name)).ok()?;
    let mut attributes = link.0.attributes.iter();
    attributes.find_map(|it| if let LinkAttribute::Mtu(mtu) = it { Some(*mtu) } else { None })
}
