//! Resets the connections that a router has forgotten, also those whose clients only wait.
//!
//! A reset needs a sequence number that only the client knows. It tells that in its answer to a segment outside its
//! window, and the rules of the router refuse this answer.

use std::{io, net::SocketAddrV4};

use socket2::{Domain, Protocol, Socket, Type};

use super::conntrack::Flow;
use crate::logic::TCP;

const SYN_AND_ACK: u8 = 0x12;

pub(super) fn reset<'f>(flows: impl Iterator<Item = &'f Flow>) -> io::Result<()> {
    let socket =
        Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(nix::libc::IPPROTO_RAW)))?;
    // The rules do not track packets with a mark.
    socket.set_mark(1)?;
    socket.set_nonblocking(true)?;
    for flow in flows {
        // A client that misses it gets the reset when it sends.
        socket.send_to(&probe(flow.called, flow.client), &flow.client.into()).ok();
    }
    Ok(())
}

/// Returns an IP packet. The kernel fills in its length and the checksum of its IP header.
fn probe(from: SocketAddrV4, to: SocketAddrV4) -> Vec<u8> {
    let addresses = [from.ip().octets(), to.ip().octets()].concat();
    let mut segment = [0; 20];
    segment[..4].copy_from_slice(&[from.port().to_be_bytes(), to.port().to_be_bytes()].concat());
    (segment[12], segment[13]) = (5 << 4, SYN_AND_ACK);
    let summed = [&addresses[..], &[0, TCP, 0, 20], &segment].concat();
    let sum: u32 =
        summed.as_chunks().0.iter().map(|word| u32::from(u16::from_be_bytes(*word))).sum();
    segment[16..18].copy_from_slice(&(!((sum % 0xffff) as u16)).to_be_bytes());
    [&[0x45, 0, 0, 0, 0, 0, 0, 0, 64, TCP, 0, 0][..], &addresses, &segment].concat()
}
