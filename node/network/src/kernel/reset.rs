//! Resets the connections that a router has forgotten, also those whose clients only wait.
//!
//! A reset needs a sequence number that only the client knows. The router sends a probe outside the
//! client's window, the client answers with the number, and the router's rules refuse that answer.

use std::{io, net::SocketAddrV4};

use socket2::{Domain, Protocol, Socket, Type};

use super::conntrack::Flow;
use crate::logic::TCP;

/// The router's rules do not track packets with a mark, so a probe creates no new flow.
const PROBE_MARK: u32 = 1;

/// The first byte of an IPv4 header without options.
const VERSION_AND_LENGTH: u8 = 0x45;
const TIME_TO_LIVE: u8 = 64;

const TCP_HEADER_BYTES: u8 = 20;
const SYN_AND_ACK: u8 = 0x12;

/// Provokes the reset of each flow by sending its client a probe. The probe must seem to belong to
/// the connection, so a raw socket sends it from the address that the client has called.
pub(super) fn reset<'f>(flows: impl Iterator<Item = &'f Flow>) -> io::Result<()> {
    let socket =
        Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(nix::libc::IPPROTO_RAW)))?;
    socket.set_mark(PROBE_MARK)?;
    socket.set_nonblocking(true)?;

    for flow in flows {
        // A client that misses its probe is reset when it next sends.
        socket.send_to(&probe(flow.called, flow.client), &flow.client.into()).ok();
    }
    Ok(())
}

/// Returns an IP packet with an empty TCP segment. The kernel fills in the length, the ID and the
/// checksum of the IP header.
fn probe(from: SocketAddrV4, to: SocketAddrV4) -> Vec<u8> {
    let addresses = [from.ip().octets(), to.ip().octets()].concat();

    let mut packet = vec![VERSION_AND_LENGTH];
    packet.extend([0; 7]); // type of service, length, ID, fragment
    packet.extend([TIME_TO_LIVE, TCP]);
    packet.extend([0; 2]); // checksum
    packet.extend(&addresses);
    packet.extend(tcp_header(&addresses, from.port(), to.port()));
    packet
}

/// Returns a header with SYN and ACK, whose sequence numbers and window are zero. Its checksum also
/// covers `addresses`, the source and the destination of the packet.
fn tcp_header(addresses: &[u8], from_port: u16, to_port: u16) -> [u8; TCP_HEADER_BYTES as usize] {
    let length_in_words = TCP_HEADER_BYTES / 4;
    let mut header = [0; TCP_HEADER_BYTES as usize];
    header[0..2].copy_from_slice(&from_port.to_be_bytes());
    header[2..4].copy_from_slice(&to_port.to_be_bytes());
    header[12] = length_in_words << 4;
    header[13] = SYN_AND_ACK;

    let protocol_and_length = [0, TCP, 0, TCP_HEADER_BYTES];
    let checksum = internet_checksum(&[addresses, &protocol_and_length, &header].concat());
    header[16..18].copy_from_slice(&checksum.to_be_bytes());
    header
}

/// Returns the complement of the ones' complement sum of an even number of bytes, as 16-bit words.
fn internet_checksum(bytes: &[u8]) -> u16 {
    let (words, _) = bytes.as_chunks();
    let sum: u32 = words.iter().map(|word| u32::from(u16::from_be_bytes(*word))).sum();
    // The remainder adds the carries back into the low 16 bits.
    !((sum % 0xffff) as u16)
}
