//! Sends echo requests through the tunnel of a router, and finds the largest size that each peer answers.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
    net::{Ipv4Addr, SocketAddr},
    thread::sleep,
    time::Duration,
};

use socket2::{Domain, Protocol, Socket, Type};

use super::Describe;
use crate::logic::router::tunnel_address;

const IP_HEADER_BYTES: usize = 20;
const ECHO_REPLY: u8 = 0;
const ECHO_REQUEST: u8 = 8;

/// The smallest packet that is tried.
const SIZE_MIN: u32 = 64;

/// How long a round waits for replies, in steps of `READ_INTERVAL`.
const READS_PER_ROUND: u32 = 10;
const READ_INTERVAL: Duration = Duration::from_millis(20);

/// The rounds with full-size packets. Peers may still be creating their routers.
const FULL_ROUNDS: u32 = 20;

/// How long a [`PingRound`] waits for a reply, in steps of `READ_INTERVAL`.
const READS_PER_PING: u32 = 45;

/// What is known about the path to a peer.
struct PathSizes {
    peer: Ipv4Addr,
    answered: u32,
    /// The smallest size that seems to be lost.
    lost: u32,
}

/// Returns the peers that do not answer packets of `mtu` bytes, each with the largest size that it does.
pub(crate) fn failed_peers(peers: &[Ipv4Addr], mtu: u32) -> io::Result<BTreeMap<u32, u32>> {
    let socket = open_socket()?;
    let path = |peer: &Ipv4Addr| {
        (tunnel_address(*peer), PathSizes { peer: *peer, answered: 0, lost: mtu })
    };
    let mut paths = BTreeMap::from_iter(peers.iter().map(path));
    // After the first rounds, each one halves the range of sizes.
    for round in 0..FULL_ROUNDS + mtu.max(1).ilog2() + 2 {
        let size = |path: &PathSizes| match round < FULL_ROUNDS {
            true => mtu,
            false => path.answered.midpoint(path.lost).max(SIZE_MIN),
        };
        paths.retain(|_, path| path.answered < mtu);
        let sizes = Vec::from_iter(paths.iter().map(|(address, path)| (*address, size(path))));
        if sizes.is_empty() {
            break;
        }
        for (address, size) in &sizes {
            // A packet that cannot be sent counts as lost.
            socket.send_to(&echo_request(*size), &SocketAddr::from((*address, 0)).into()).ok();
            read_replies(&socket, &mut paths);
        }
        for _ in 0..READS_PER_ROUND {
            sleep(READ_INTERVAL);
            read_replies(&socket, &mut paths);
        }
        for (address, size) in sizes {
            if let Some(path) = paths.get_mut(&address).filter(|path| path.answered < size) {
                path.lost = size;
            }
        }
    }
    let failed = paths.values().filter(|path| path.answered < mtu);
    Ok(failed.map(|path| (path.peer.into(), path.answered)).collect())
}

/// One small packet to each of some peers, through any number of routers.
#[derive(Default)]
pub(crate) struct PingRound {
    sockets: Vec<Socket>,
    unanswered: BTreeMap<Ipv4Addr, PathSizes>,
}

impl PingRound {
    /// Pings peers of the router in the current namespace.
    pub(crate) fn send(&mut self, peers: &[u32]) -> io::Result<()> {
        let socket = open_socket()?;
        for peer in peers.iter().copied().map(Ipv4Addr::from) {
            let address = tunnel_address(peer);
            self.unanswered.insert(address, PathSizes { peer, answered: 0, lost: SIZE_MIN });
            socket.send_to(&echo_request(SIZE_MIN), &SocketAddr::from((address, 0)).into()).ok();
            read_replies(&socket, &mut self.unanswered);
        }

        self.sockets.push(socket);
        Ok(())
    }

    /// Waits for the replies, and returns the peers that have sent none.
    pub(crate) fn silent_peers(mut self) -> BTreeSet<u32> {
        for _ in 0..READS_PER_PING {
            for socket in &self.sockets {
                read_replies(socket, &mut self.unanswered);
            }
            self.unanswered.retain(|_, path| path.answered == 0);
            if self.unanswered.is_empty() {
                break;
            }
            sleep(READ_INTERVAL);
        }
        self.unanswered.values().map(|path| path.peer.into()).collect()
    }
}

fn open_socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::ICMPV4));
    let socket = socket.describe("cannot open an ICMP socket")?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Returns the content of an IP packet of `size` bytes. It is zero but for its type, and so is the sum.
fn echo_request(size: u32) -> Vec<u8> {
    let mut packet = vec![0; size.max(SIZE_MIN) as usize - IP_HEADER_BYTES];
    packet[..4].copy_from_slice(&[ECHO_REQUEST, 0, !ECHO_REQUEST, 0xff]);
    packet
}

fn read_replies(mut socket: &Socket, paths: &mut BTreeMap<Ipv4Addr, PathSizes>) {
    let mut header = [0; IP_HEADER_BYTES + 1];
    // Bounded, because containers can send packets to this socket too.
    for _ in 0..1024 {
        if !socket.read(&mut header).is_ok_and(|length| length == header.len()) {
            return;
        }
        let source = Ipv4Addr::new(header[12], header[13], header[14], header[15]);
        if let Some(path) = paths.get_mut(&source).filter(|_| header[IP_HEADER_BYTES] == ECHO_REPLY)
        {
            path.answered = path.answered.max(u16::from_be_bytes([header[2], header[3]]).into());
        }
    }
}
