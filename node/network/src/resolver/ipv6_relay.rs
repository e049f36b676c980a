//! Relays the IPv6 clients of published ports to the ingress router. The kernel cannot translate between the families.

use std::{
    cell::RefCell,
    collections::{BTreeMap, btree_map::Entry},
    io::{self, IoSlice, IoSliceMut},
    net::{Ipv4Addr, Ipv6Addr, SocketAddrV6},
    os::fd::AsRawFd,
    rc::Rc,
    time::Duration,
};

use nix::{
    libc::in6_pktinfo,
    sys::socket::{
        ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn6, recvmsg, sendmsg, setsockopt,
        sockopt::Ipv6RecvPacketInfo,
    },
};
use protocol::swarm::{NetworkProblem, OverlayPort};
use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};
use tokio::{
    io::{Interest, copy_bidirectional},
    net::{TcpListener, TcpStream, UdpSocket},
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep, timeout},
};

use super::{
    server::ACCEPT_RETRY_DELAY,
    shares::{SharePermit, Shares},
};
use crate::logic::{
    TCP, UDP,
    router::{PublishedPort, ROUTER_SIDE},
};

/// The connections and UDP flows of all ports. One port can have a fifth of them, and one /64 a twentieth.
const FLOWS_MAX: usize = 20_480;

/// When a UDP flow without replies is forgotten, and when an idle connection is probed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

const EVICTION_SAMPLE: usize = 32;
const DATAGRAM_BYTES_MAX: usize = 1 << 16;

#[derive(Default)]
pub(super) struct Ipv6Relay {
    listeners: BTreeMap<PublishedPort, JoinSet<()>>,
    all: RelayedFlows,
}

#[derive(Clone, Default)]
struct RelayedFlows {
    ports: Shares<u16>,
    networks: Shares<u128>,
    connections: Rc<RefCell<JoinSet<()>>>,
}

impl RelayedFlows {
    fn admit(
        &self,
        port: u16,
        client: &SocketAddrV6,
    ) -> Option<(SharePermit<u16>, SharePermit<u128>)> {
        let of_network =
            self.networks.take(client.ip().to_bits() >> 64, FLOWS_MAX / 20, FLOWS_MAX)?;
        Some((self.ports.take(port, FLOWS_MAX, FLOWS_MAX)?, of_network))
    }
}

impl Ipv6Relay {
    /// Listens on exactly these ports, and returns why it cannot. Connections outlast their listener.
    pub(super) fn listen(&mut self, ports: &[OverlayPort]) -> Vec<NetworkProblem> {
        let wanted = BTreeMap::from_iter(
            ports.iter().filter_map(|port| Some((PublishedPort::of(port)?, *port))),
        );
        self.listeners
            .retain(|port, task| wanted.contains_key(port) && task.try_join_next().is_none());
        let problems = wanted.into_iter().filter_map(|(port, named)| {
            let Entry::Vacant(entry) = self.listeners.entry(port) else { return None };
            let error = open(port, self.all.clone()).map(|task| entry.insert(task)).err()?;
            Some(NetworkProblem {
                port: Some(named),
                error: format!("it is not open on IPv6: {error}"),
                ..Default::default()
            })
        });
        problems.collect()
    }

    pub(super) fn is_busy(&self) -> bool {
        self.all.ports.is_used()
    }
}

fn open(
    PublishedPort { protocol, number }: PublishedPort,
    all: RelayedFlows,
) -> io::Result<JoinSet<()>> {
    let kind = match protocol {
        TCP => Type::STREAM,
        UDP => Type::DGRAM,
        _ => return Err(io::Error::other("only TCP and UDP are relayed")),
    };
    let (socket, mut task) = (Socket::new(Domain::IPV6, kind.nonblocking(), None)?, JoinSet::new());
    socket.set_only_v6(true)?;
    socket.set_reuse_address(protocol == TCP)?;
    socket.bind(&SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, number, 0, 0).into())?;
    if protocol == TCP {
        socket.listen(1024)?;
        task.spawn_local(accept(TcpListener::from_std(socket.into())?, number, all));
    } else {
        setsockopt(&socket, Ipv6RecvPacketInfo, &true)?;
        task.spawn_local(relay_requests(UdpSocket::from_std(socket.into())?.into(), number, all));
    }
    Ok(task)
}

async fn accept(listener: TcpListener, port: u16, all: RelayedFlows) {
    loop {
        let Ok((client, std::net::SocketAddr::V6(source))) = listener.accept().await else {
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        if let Some(permit) = all.admit(port, &source) {
            let mut connections = all.connections.borrow_mut();
            while connections.try_join_next().is_some() {}
            connections
                .spawn_local(async move { drop((relay_stream(client, port).await, permit)) });
        }
    }
}

/// Each side reads a clean end only if the other one has sent it.
async fn relay_stream(mut client: TcpStream, port: u16) -> io::Result<()> {
    let prepare = |stream: &TcpStream| {
        let socket = SockRef::from(stream);
        socket.set_linger(Some(Duration::ZERO))?;
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(IDLE_TIMEOUT))?;
        stream.set_nodelay(true)
    };
    prepare(&client)?;
    let mut server = TcpStream::connect((ROUTER_SIDE, port)).await?;
    prepare(&server)?;
    copy_bidirectional(&mut client, &mut server).await?;
    [client, server].iter().try_for_each(|stream| SockRef::from(stream).set_linger(None))
}

/// Returns the length of a datagram, its sender, and the address that it was sent to.
fn receive(
    socket: &UdpSocket,
    buffer: &mut [u8],
) -> io::Result<(usize, SocketAddrV6, in6_pktinfo)> {
    let (mut parts, mut control) = ([IoSliceMut::new(buffer)], nix::cmsg_space!(in6_pktinfo));
    let message = recvmsg::<SockaddrIn6>(
        socket.as_raw_fd(),
        &mut parts,
        Some(&mut control),
        MsgFlags::empty(),
    )?;
    match (message.address, message.cmsgs()?.next()) {
        (Some(client), Some(ControlMessageOwned::Ipv6PacketInfo(called))) => {
            Ok((message.bytes, client.into(), called))
        }
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

thread_local! {
    /// For all ports: no datagram stays in it across a wait.
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; DATAGRAM_BYTES_MAX]);
}

/// The datagrams of one client to one address.
struct UdpFlow {
    inside: Rc<UdpSocket>,
    replies: AbortHandle,
    used: Instant,
    _permit: (SharePermit<u16>, SharePermit<u128>),
}

type UdpFlows = BTreeMap<(SocketAddrV6, [u8; 16]), UdpFlow>;

/// Ends the longest idle one among some flows near a client, of its own network if there are any.
fn evict(flows: &mut UdpFlows, client: SocketAddrV6) {
    let key = (client, [0; 16]);
    let near = flows
        .range(key..)
        .take(EVICTION_SAMPLE)
        .chain(flows.range(..key).rev().take(EVICTION_SAMPLE));
    let is_foreign = |other: &SocketAddrV6| other.ip().octets()[..8] != client.ip().octets()[..8];
    let idle =
        near.min_by_key(|((other, _), flow)| (is_foreign(other), flow.used)).map(|(key, _)| *key);
    if let Some(flow) = idle.and_then(|key| flows.remove(&key)) {
        flow.replies.abort();
    }
}

async fn relay_requests(outside: Rc<UdpSocket>, port: u16, all: RelayedFlows) {
    let (flows, mut tasks) = (Rc::new(RefCell::new(UdpFlows::new())), JoinSet::new());
    let mut relay = |buffer: &mut Vec<u8>| {
        let (length, client, called) = receive(&outside, buffer)?;
        let (key, mut known, used) =
            ((client, called.ipi6_addr.s6_addr), flows.borrow_mut(), Instant::now());
        if !known.contains_key(&key) {
            while tasks.try_join_next().is_some() {}
            let make_room = || {
                evict(&mut known, client);
                all.admit(port, &client)
            };
            let Some(_permit) = all.admit(port, &client).or_else(make_room) else { return Ok(()) };
            let inside = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
            inside.connect((ROUTER_SIDE, port))?;
            inside.set_nonblocking(true)?;
            let inside = Rc::new(UdpSocket::from_std(inside)?);
            let (own, outside, flows) = (inside.clone(), outside.clone(), flows.clone());
            let replies = tasks.spawn_local(async move {
                relay_replies(&own, &outside, client, called).await;
                flows.borrow_mut().remove(&key);
            });
            known.insert(key, UdpFlow { inside, replies, used, _permit });
        }
        if let Some(flow) = known.get_mut(&key) {
            flow.used = used;
            SockRef::from(&*flow.inside).send(&buffer[..length]).ok();
        }
        Ok(())
    };
    loop {
        // Any datagram may be lost.
        outside.async_io(Interest::READABLE, || BUFFER.with_borrow_mut(&mut relay)).await.ok();
    }
}

/// Replies come from the address that the client has called.
async fn relay_replies(
    inside: &UdpSocket,
    outside: &UdpSocket,
    client: SocketAddrV6,
    called: in6_pktinfo,
) {
    let relay = |buffer: &mut Vec<u8>| {
        let length = io::Read::read(&mut &*SockRef::from(inside), buffer)?;
        let (parts, source) =
            ([IoSlice::new(&buffer[..length])], [ControlMessage::Ipv6PacketInfo(&called)]);
        sendmsg(
            outside.as_raw_fd(),
            &parts,
            &source,
            MsgFlags::empty(),
            Some(&SockaddrIn6::from(client)),
        )
        .ok();
        Ok(())
    };
    while let Ok(Ok(())) =
        timeout(IDLE_TIMEOUT, inside.async_io(Interest::READABLE, || BUFFER.with_borrow_mut(relay)))
            .await
    {}
}
