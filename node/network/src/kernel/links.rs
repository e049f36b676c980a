//! Links and their addresses.

use std::{
    collections::BTreeSet,
    fs::File,
    io,
    net::{IpAddr, Ipv4Addr},
    os::fd::AsRawFd,
};

use ipnet::Ipv4Net;
use netlink_packet_route::{
    AddressFamily,
    RouteNetlinkMessage::{
        DelAddress, DelLink, GetAddress, GetLink, NewAddress, NewLink, NewLinkProp, SetLink,
    },
    address::{AddressAttribute, AddressMessage, AddressScope},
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

    pub(super) fn name(&self) -> &str {
        let name = self.0.attributes.iter().find_map(|attribute| {
            if let LinkAttribute::IfName(name) = attribute { Some(name.as_str()) } else { None }
        });
        name.unwrap_or_default()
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
        self.has_info(fits)
    }

    pub(super) fn is_veth(&self) -> bool {
        self.has_info(|info| *info == LinkInfo::Kind(InfoKind::Veth))
    }

    fn has_info(&self, fits: impl Fn(&LinkInfo) -> bool) -> bool {
        self.0.attributes.iter().any(|attribute| {
            matches!(attribute, LinkAttribute::LinkInfo(infos) if infos.iter().any(&fits))
        })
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
        self.find_link(message(name, [])).describe(format_args!("cannot read link {name}"))
    }

    pub(super) fn link_at(&self, index: u32) -> io::Result<Option<Link>> {
        let mut request = LinkMessage::default();
        request.header.index = index;
        self.find_link(request).describe(format_args!("cannot read link {index}"))
    }

    fn find_link(&self, request: LinkMessage) -> io::Result<Option<Link>> {
        let mut found = None;
        let result = self.request(GetLink(request), PLAIN, |answer| {
            if let NewLink(link) = answer {
                found = Some(Link(link));
            }
        });
        ignore_absent(result).map(|()| found)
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

    /// Whether a link is paired with `peer` in the namespace of the socket `inner`.
    pub(super) fn has_veth(&self, name: &str, inner: &Self, peer: &str) -> io::Result<bool> {
        let ends = self.link(name)?.zip(inner.link(peer)?);
        Ok(ends.is_some_and(|(outer, inner)| inner.has(&LinkAttribute::Link(outer.index()))))
    }

    /// Creates a pair of links in place of any others with these names. `inner` is a socket in `namespace`.
    pub(super) fn replace_veth(
        &self,
        name: &str,
        inner: &Self,
        peer: &str,
        namespace: &File,
    ) -> io::Result<()> {
        self.delete_link(name)?;
        inner.delete_link(peer)?;
        self.create_veth(name, peer, namespace)
    }

    /// The same, unless the pair exists.
    pub(super) fn provide_veth(
        &self,
        name: &str,
        inner: &Self,
        peer: &str,
        namespace: &File,
    ) -> io::Result<()> {
        if self.has_veth(name, inner, peer)? {
            return Ok(());
        }
        self.replace_veth(name, inner, peer, namespace)
    }

    /// Makes a link a port of the bridge with an index, unless it is one.
    pub(super) fn add_to_bridge(&self, name: &str, bridge: u32) -> io::Result<()> {
        let controller = LinkAttribute::Controller(bridge);
        if self.existing_link(name)?.has(&controller) {
            return Ok(());
        }

        let result = self.execute(SetLink(message(name, [controller])), PLAIN);
        result.describe(format_args!("cannot add link {name} to its bridge"))
    }

    /// Gives a link a further address, which it lists before its others and does not use to reach other networks.
    pub(super) fn prepend_address(&self, index: u32, address: Ipv4Addr) -> io::Result<()> {
        let mut message = address_message(index, address.into());
        // The kernel sorts the addresses of a link by their scopes.
        message.header.scope = AddressScope::Link;
        self.execute(NewAddress(message), REPLACE).describe("cannot add an address")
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
            self.delete_address(index, *address).describe(&what)?;
        }
        for address in addresses.iter().filter(|address| !present.contains(address)) {
            self.execute(NewAddress(address_message(index, *address)), REPLACE).describe(&what)?;
        }
        Ok(index)
    }

    pub(super) fn delete_address(&self, index: u32, address: Ipv4Net) -> io::Result<()> {
        ignore_absent(self.execute(DelAddress(address_message(index, address)), PLAIN))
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
