//! The flows that the kernel tracks.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, SocketAddrV4},
};

use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
    conntrack::{
        ConntrackAttribute, ConntrackMessage, IPTuple, ProtoInfo, ProtoInfoTCP, ProtoTuple, Status,
        Tuple,
    },
};

use super::{
    Describe, ignore_absent,
    netlink::{DUMP, Netlink, PLAIN},
};

/// The TCP states `SYN_RECV` and `ESTABLISHED`.
const OPEN_STATES: [u8; 2] = [2, 3];

/// The number of flows in the namespace of the reader.
const COUNT_FILE: &str = "/proc/sys/net/netfilter/nf_conntrack_count";

/// A connection, or the datagrams between two ports.
#[derive(Debug)]
pub(crate) struct Flow {
    pub(crate) protocol: u8,
    pub(crate) client: SocketAddrV4,
    /// The address that the client has called.
    pub(crate) called: SocketAddrV4,
    /// The address that replies.
    pub(crate) server: Ipv4Addr,
    pub(crate) is_translated: bool,
    pub(crate) is_answered: bool,
    /// Whether this is a TCP connection that neither side has closed.
    pub(crate) is_open: bool,
    key: Vec<Tuple>,
}

impl Flow {
    fn new(attributes: Vec<ConntrackAttribute>) -> Self {
        let mut flow = Self {
            protocol: 0,
            client: SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0),
            called: SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0),
            server: Ipv4Addr::UNSPECIFIED,
            is_translated: false,
            is_answered: false,
            is_open: false,
            key: Vec::new(),
        };
        let is_open =
            |it: &ProtoInfoTCP| matches!(it, ProtoInfoTCP::State(it) if OPEN_STATES.contains(it));
        for attribute in attributes {
            if let ConntrackAttribute::CtaTupleOrig(tuples) = attribute {
                tuples.iter().for_each(|tuple| flow.read_request(tuple));
                flow.key = tuples;
            } else if let ConntrackAttribute::CtaTupleReply(tuples) = attribute {
                tuples.iter().for_each(|tuple| flow.read_reply(tuple));
            } else if let ConntrackAttribute::CtaStatus(status) = attribute {
                flow.is_translated = status.contains(Status::DstNat);
                flow.is_answered = status.contains(Status::SeenReply);
            } else if let ConntrackAttribute::CtaProtoInfo(infos) = attribute {
                let mut infos = infos.iter();
                flow.is_open =
                    infos.any(|it| matches!(it, ProtoInfo::TCP(it) if it.iter().any(is_open)));
            }
        }
        flow
    }

    /// Fills in `client`, `called` and `protocol` from conntrack's original direction, which shows
    /// the flow before any address translation. The kernel sends addresses and ports as separate
    /// tuples, so each call fills in a part.
    fn read_request(&mut self, tuple: &Tuple) {
        if let Tuple::Ip(parts) = tuple {
            for part in parts {
                if let IPTuple::SourceAddress(IpAddr::V4(address)) = part {
                    self.client.set_ip(*address);
                } else if let IPTuple::DestinationAddress(IpAddr::V4(address)) = part {
                    self.called.set_ip(*address);
                }
            }
        }

        let Tuple::Proto(parts) = tuple else { return };
        for part in parts {
            if let ProtoTuple::Protocol(protocol) = part {
                self.protocol = (*protocol).into();
            } else if let ProtoTuple::DestinationPort(port) = part {
                self.called.set_port(*port);
            } else if let ProtoTuple::SourcePort(port) = part {
                self.client.set_port(*port);
            }
        }
    }

    fn read_reply(&mut self, tuple: &Tuple) {
        let Tuple::Ip(parts) = tuple else { return };
        for part in parts {
            if let IPTuple::SourceAddress(IpAddr::V4(address)) = part {
                self.server = *address;
            }
        }
    }
}

fn message(inner: ConntrackMessage) -> NetfilterMessage {
    NetfilterMessage::new(NetfilterHeader::new(NetfilterProtoFamily::IPv4, 0, 0), inner)
}

/// Returns the flows that `is_wanted` selects.
pub(crate) fn find(is_wanted: impl Fn(&Flow) -> bool) -> io::Result<Vec<Flow>> {
    // A dump walks the table of the whole machine, however few flows this namespace has.
    let is_empty = fs::read_to_string(COUNT_FILE).is_ok_and(|count| count.trim() == "0");
    if is_empty { Ok(Vec::new()) } else { dump(is_wanted) }
}

pub(super) fn dump(is_wanted: impl Fn(&Flow) -> bool) -> io::Result<Vec<Flow>> {
    let mut flows = Vec::new();
    let result =
        Netlink::netfilter()?.request(message(ConntrackMessage::Get(vec![])), DUMP, |answer| {
            if let NetfilterMessageInner::Conntrack(ConntrackMessage::New(attributes)) =
                answer.inner
            {
                flows.extend(Some(Flow::new(attributes)).filter(&is_wanted));
            }
        });
    result.describe("cannot list tracked connections").map(|()| flows)
}

/// Deletes the flows that `is_wanted` selects, and returns them. The kernel then treats the next
/// packet of such a flow as a new flow, and translates its address by the present rules.
pub(crate) fn delete(is_wanted: impl Fn(&Flow) -> bool) -> io::Result<Vec<Flow>> {
    let netlink = Netlink::netfilter()?;
    let flows = find(is_wanted)?;

    // A request without a key would delete all flows.
    for flow in flows.iter().filter(|flow| !flow.key.is_empty()) {
        let request =
            ConntrackMessage::Delete(vec![ConntrackAttribute::CtaTupleOrig(flow.key.clone())]);
        let result = ignore_absent(netlink.execute(message(request), PLAIN));
        result.describe("cannot delete a tracked connection")?;
    }
    Ok(flows)
}
