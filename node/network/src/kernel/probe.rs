//! Finds out whether this machine can route containers, in a namespace that ends at once.

use std::io;

use netlink_packet_route::link::{InfoData, InfoKind, InfoVxlan, LinkAttribute};
use protocol::swarm::{Overlay, OverlaySettings};

use super::{
    conntrack,
    namespace::{self, within},
    netlink::Netlink,
    nft,
};
use crate::logic::{
    router::{PeerNumbers, RouterPlan},
    rules::router_rules,
};

/// Uses every feature that routers need. That also loads their kernel modules.
pub fn probe() -> io::Result<()> {
    if !nix::unistd::geteuid().is_root() {
        return Err(io::Error::other("swarmd does not run as root"));
    }
    let namespace = namespace::create()?;
    within(&namespace, || {
        let rules = [false, true].map(|ingress| {
            let settings = Some(OverlaySettings { ingress, ..OverlaySettings::default() });
            let network = Overlay { settings, ..Overlay::default() };
            let plan = RouterPlan::new(&network, 0, &PeerNumbers::new()).expect("it has settings");
            router_rules(None, &plan)
        });
        nft::run(&rules.concat())?;
        conntrack::dump(|_| false)?;
        let netlink = Netlink::route()?;
        netlink.create_veth("parent", "peer", &namespace)?;
        let parent = LinkAttribute::Link(netlink.existing_link("parent")?.index());
        netlink.create_link("child", InfoKind::MacVlan, None, vec![parent])?;
        let data = InfoData::Vxlan(vec![InfoVxlan::Id(1)]);
        netlink.create_link("tunnel", InfoKind::Vxlan, Some(data), Vec::new())
    })
}
