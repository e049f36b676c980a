//! Relays the IPv6 clients of published ports to the ingress router. The kernel cannot translate
//! between the families.
//!
//! This is not the relay through which nodes reach processes. It runs in the resolver, and serves
//! containers.

mod limits;
mod tcp;
mod udp;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    io,
    net::{Ipv6Addr, SocketAddrV6},
    rc::Rc,
};

use nix::sys::socket::{setsockopt, sockopt::Ipv6RecvPacketInfo};
use protocol::swarm::{NetworkProblem, OverlayPort};
use socket2::{Domain, Socket, Type};
use tokio::{
    net::{TcpListener, UdpSocket},
    task::JoinSet,
};

use self::{limits::FlowLimits, udp::UdpRelay};
use crate::logic::{TCP, UDP, router::PublishedPort};

/// How many connections the kernel keeps until they are accepted.
const BACKLOG: i32 = 1024;

#[derive(Default)]
pub(super) struct Ipv6Relay {
    /// The tokio task that serves each port. Each is alone in a set, because dropping a set aborts
    /// its tasks.
    listeners: BTreeMap<PublishedPort, JoinSet<()>>,
    limits: FlowLimits,
    /// The TCP connections of all ports. They outlast their listener.
    connections: Rc<RefCell<JoinSet<()>>>,
}

impl Ipv6Relay {
    /// Listens on exactly these ports, and returns a problem for each that cannot be opened.
    pub(super) fn listen(&mut self, ports: &[OverlayPort]) -> Vec<NetworkProblem> {
        let wanted: BTreeMap<PublishedPort, OverlayPort> =
            ports.iter().filter_map(|port| Some((PublishedPort::of(port)?, *port))).collect();

        self.listeners.retain(|port, listener| {
            // A listener ends only by a panic. Its port is then opened again below.
            let has_panicked = listener.try_join_next().is_some();
            wanted.contains_key(port) && !has_panicked
        });

        let mut problems = Vec::new();
        for (port, overlay_port) in wanted {
            if let Err(error) = self.open(port) {
                problems.push(NetworkProblem {
                    port: Some(overlay_port),
                    error: format!("it is not open on IPv6: {error}"),
                    ..Default::default()
                });
            }
        }
        problems
    }

    /// Returns whether the end of the process would cut a connection or a UDP flow.
    pub(super) fn is_busy(&self) -> bool {
        self.limits.is_used()
    }

    /// Starts the listener of a port, unless the port has one.
    fn open(&mut self, port: PublishedPort) -> io::Result<()> {
        if self.listeners.contains_key(&port) {
            return Ok(());
        }

        let PublishedPort { protocol, number } = port;
        let limits = self.limits.clone();
        let mut listener = JoinSet::new();
        match protocol {
            TCP => {
                let socket = bind_tcp(number)?;
                listener.spawn_local(tcp::accept(socket, number, limits, self.connections.clone()));
            }
            UDP => {
                let socket = bind_udp(number)?;
                listener.spawn_local(UdpRelay::new(socket, number, limits).run());
            }
            _ => return Err(io::Error::other("only TCP and UDP are relayed")),
        }

        self.listeners.insert(port, listener);
        Ok(())
    }
}

fn bind_tcp(port: u16) -> io::Result<TcpListener> {
    let socket = bind_only_ipv6(Type::STREAM, port)?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// Opens a UDP port that reports the destination of each datagram, from which replies must come.
fn bind_udp(port: u16) -> io::Result<UdpSocket> {
    let socket = bind_only_ipv6(Type::DGRAM, port)?;
    setsockopt(&socket, Ipv6RecvPacketInfo, &true)?;
    UdpSocket::from_std(socket.into())
}

/// Binds a port on all IPv6 addresses. The kernel itself forwards the clients of IPv4.
fn bind_only_ipv6(kind: Type, port: u16) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV6, kind.nonblocking(), None)?;
    socket.set_only_v6(true)?;
    // With UDP, this option would let two programs have the port at once.
    socket.set_reuse_address(kind == Type::STREAM)?;

    socket.bind(&SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, port, 0, 0).into())?;
    Ok(socket)
}
