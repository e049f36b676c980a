//! Relays the datagrams of one published port. Each flow has its own socket to the ingress router,
//! which tells the replies for different clients apart. A flow ends when its replies stop, or when
//! a new flow needs its place.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    io::{self, IoSlice, IoSliceMut, Read},
    net::{Ipv4Addr, Ipv6Addr, SocketAddrV6},
    os::fd::AsRawFd,
    rc::Rc,
    time::Duration,
};

use nix::{
    libc::in6_pktinfo,
    sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn6, recvmsg, sendmsg},
};
use socket2::SockRef;
use tokio::{
    io::Interest,
    net::UdpSocket,
    task::{AbortHandle, JoinSet},
    time::{Instant, timeout},
};

use super::limits::{FlowLimits, FlowPermit, subnet_of};
use crate::logic::router::ROUTER_SIDE;

/// When a flow without replies is forgotten.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// How many flows on each side of a client's address an eviction compares.
const EVICTION_SAMPLE: usize = 32;

const DATAGRAM_BYTES_MAX: usize = 1 << 16;

thread_local! {
    /// One buffer serves all ports, because no datagram stays in it across a wait.
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; DATAGRAM_BYTES_MAX]);
}

/// What the kernel says about a datagram from a client.
#[derive(Clone, Copy)]
struct ClientDatagram {
    length: usize,
    client: SocketAddrV6,
    /// The address and the interface at which the datagram has arrived.
    destination: in6_pktinfo,
}

impl ClientDatagram {
    fn flow_key(&self) -> UdpFlowKey {
        UdpFlowKey { client: self.client, destination: self.destination.ipi6_addr.s6_addr.into() }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct UdpFlowKey {
    client: SocketAddrV6,
    destination: Ipv6Addr,
}

/// The datagrams of one client to one address.
struct UdpFlow {
    to_router: Rc<UdpSocket>,
    reply_task: AbortHandle,
    used_at: Instant,
    _permit: FlowPermit,
}

pub(super) struct UdpRelay {
    /// The socket that clients reach.
    published: Rc<UdpSocket>,
    port: u16,
    limits: FlowLimits,
    flows: Rc<RefCell<BTreeMap<UdpFlowKey, UdpFlow>>>,
    reply_tasks: JoinSet<()>,
}

impl UdpRelay {
    pub(super) fn new(published: UdpSocket, port: u16, limits: FlowLimits) -> Self {
        Self {
            published: Rc::new(published),
            port,
            limits,
            flows: Rc::default(),
            reply_tasks: JoinSet::new(),
        }
    }

    /// Relays the datagrams of clients. An error loses only one datagram, which UDP allows.
    pub(super) async fn run(mut self) {
        let published = self.published.clone();
        loop {
            let relay_next = || BUFFER.with_borrow_mut(|buffer| self.relay_request(buffer));
            published.async_io(Interest::READABLE, relay_next).await.ok();
        }
    }

    /// Passes one datagram to the router, in the flow of its client. Without room for a new flow,
    /// the datagram is dropped.
    fn relay_request(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        let datagram = receive(&self.published, buffer)?;
        let key = datagram.flow_key();

        let is_new = !self.flows.borrow().contains_key(&key);
        if is_new && let Some(permit) = self.admit(datagram.client) {
            self.open_flow(datagram, permit)?;
        }

        if let Some(flow) = self.flows.borrow_mut().get_mut(&key) {
            flow.used_at = Instant::now();
            SockRef::from(&*flow.to_router).send(&buffer[..datagram.length]).ok();
        }
        Ok(())
    }

    /// Admits a new flow. At the limit, an idle flow is ended to make room: UDP does not say when a
    /// flow is over, so an idle flow may be long unused.
    fn admit(&self, client: SocketAddrV6) -> Option<FlowPermit> {
        if let Some(permit) = self.limits.admit(self.port, &client) {
            return Some(permit);
        }

        self.evict_flow_near(client);
        self.limits.admit(self.port, &client)
    }

    /// Ends the longest idle flow among the flows that sort next to a client's address, which
    /// avoids a scan of all flows. Flows of the client's own subnet go first, so that a busy subnet
    /// does not displace the others.
    fn evict_flow_near(&self, client: SocketAddrV6) {
        let mut flows = self.flows.borrow_mut();
        let position = UdpFlowKey { client, destination: Ipv6Addr::UNSPECIFIED };
        let above = flows.range(position..).take(EVICTION_SAMPLE);
        let below = flows.range(..position).rev().take(EVICTION_SAMPLE);

        let evicted = above.chain(below).min_by_key(|(key, flow)| {
            let is_of_other_subnet = subnet_of(&key.client) != subnet_of(&client);
            (is_of_other_subnet, flow.used_at)
        });

        if let Some((&key, flow)) = evicted {
            flow.reply_task.abort();
            flows.remove(&key);
        }
    }

    /// Adds the flow that a datagram begins, and relays its replies in the background. UDP has no
    /// close, so the flow is removed when no more replies arrive.
    fn open_flow(&mut self, first: ClientDatagram, permit: FlowPermit) -> io::Result<()> {
        // The set keeps finished futures until they are joined.
        while self.reply_tasks.try_join_next().is_some() {}

        let key = first.flow_key();
        let to_router = Rc::new(connect_to_router(self.port)?);
        let replies = relay_replies(to_router.clone(), self.published.clone(), first);
        let flows = self.flows.clone();
        let reply_task = self.reply_tasks.spawn_local(async move {
            replies.await;
            flows.borrow_mut().remove(&key);
        });

        let flow = UdpFlow { to_router, reply_task, used_at: Instant::now(), _permit: permit };
        self.flows.borrow_mut().insert(key, flow);
        Ok(())
    }
}

/// Opens a socket that exchanges datagrams only with a port of the ingress router.
fn connect_to_router(port: u16) -> io::Result<UdpSocket> {
    let socket = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.connect((ROUTER_SIDE, port))?;
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

/// Reads a datagram into `buffer`. Unlike `recv_from`, this also returns the address that the
/// client has called, from which replies must come.
fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<ClientDatagram> {
    let mut parts = [IoSliceMut::new(buffer)];
    let mut control = nix::cmsg_space!(in6_pktinfo);
    let message = recvmsg::<SockaddrIn6>(
        socket.as_raw_fd(),
        &mut parts,
        Some(&mut control),
        MsgFlags::empty(),
    )?;

    let client = message.address.ok_or(io::ErrorKind::InvalidData)?;
    let Some(ControlMessageOwned::Ipv6PacketInfo(destination)) = message.cmsgs()?.next() else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    Ok(ClientDatagram { length: message.bytes, client: client.into(), destination })
}

/// Passes the router's datagrams to the sender of `request`, until the flow is idle or broken.
async fn relay_replies(
    from_router: Rc<UdpSocket>,
    published: Rc<UdpSocket>,
    request: ClientDatagram,
) {
    let relay_reply = |buffer: &mut Vec<u8>| {
        let length = (&*SockRef::from(&*from_router)).read(buffer)?;
        send_reply(&published, &request, &buffer[..length]).ok();
        Ok(())
    };

    loop {
        let next = from_router.async_io(Interest::READABLE, || BUFFER.with_borrow_mut(relay_reply));
        let Ok(Ok(())) = timeout(IDLE_TIMEOUT, next).await else { return };
    }
}

/// Sends a reply from the address that the client has called. The kernel might choose another
/// address of the machine, which the client would not accept.
fn send_reply(published: &UdpSocket, request: &ClientDatagram, reply: &[u8]) -> nix::Result<usize> {
    let parts = [IoSlice::new(reply)];
    let source = [ControlMessage::Ipv6PacketInfo(&request.destination)];
    let client = SockaddrIn6::from(request.client);

    sendmsg(published.as_raw_fd(), &parts, &source, MsgFlags::empty(), Some(&client))
}
