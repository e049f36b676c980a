//! Recognizes the header of the PROXY protocol, with which a balancer names the client of a connection.

use std::net::IpAddr;

use ppp::{v1, v2};

/// The longest header that is accepted. Balancers may add fields to the addresses.
pub(crate) const HEADER_BYTES_MAX: usize = 2048;

const TEXT_SIGNATURE: &[u8] = b"PROXY ";

/// What the first bytes of a connection are.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ConnectionStart {
    /// A header of `length` bytes. That of a balancer's own probe has no client.
    Header {
        length: usize,
        client: Option<IpAddr>,
    },
    NoHeader,
    /// More bytes are needed to decide.
    Incomplete,
    Malformed,
}

/// Reads a header of version 1 or 2.
pub(crate) fn read_start(bytes: &[u8]) -> ConnectionStart {
    let start = if bytes.starts_with(TEXT_SIGNATURE) {
        read_text_header(bytes)
    } else if bytes.starts_with(v2::PROTOCOL_PREFIX) {
        read_binary_header(bytes)
    } else if TEXT_SIGNATURE.starts_with(bytes) || v2::PROTOCOL_PREFIX.starts_with(bytes) {
        ConnectionStart::Incomplete
    } else {
        ConnectionStart::NoHeader
    };

    let is_too_long = start == ConnectionStart::Incomplete && bytes.len() >= HEADER_BYTES_MAX;
    if is_too_long { ConnectionStart::Malformed } else { start }
}

fn read_text_header(bytes: &[u8]) -> ConnectionStart {
    let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
        return ConnectionStart::Incomplete;
    };
    let line = &bytes[..=end];
    let Ok(header) = v1::Header::try_from(line) else { return ConnectionStart::Malformed };

    let client = match header.addresses {
        v1::Addresses::Tcp4(addresses) => Some(addresses.source_address.into()),
        v1::Addresses::Tcp6(addresses) => Some(addresses.source_address.to_canonical()),
        v1::Addresses::Unknown => None,
    };
    ConnectionStart::Header { length: line.len(), client }
}

fn read_binary_header(bytes: &[u8]) -> ConnectionStart {
    let header = match v2::Header::try_from(bytes) {
        Ok(header) => header,
        Err(v2::ParseError::Incomplete(_) | v2::ParseError::Partial(..)) => {
            return ConnectionStart::Incomplete;
        }
        Err(_) => return ConnectionStart::Malformed,
    };

    let client = match header.addresses {
        v2::Addresses::IPv4(addresses) => Some(addresses.source_address.into()),
        v2::Addresses::IPv6(addresses) => Some(addresses.source_address.to_canonical()),
        v2::Addresses::Unspecified | v2::Addresses::Unix(_) => None,
    };
    let is_relayed = header.command == v2::Command::Proxy;
    ConnectionStart::Header { length: header.len(), client: client.filter(|_| is_relayed) }
}
