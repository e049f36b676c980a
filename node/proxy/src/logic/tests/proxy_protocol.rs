//! Headers of the PROXY protocol, whole and in pieces.

use proptest::prelude::*;

use crate::logic::proxy_protocol::{ConnectionStart, HEADER_BYTES_MAX, read_start};

const TEXT: &[u8] = b"PROXY TCP4 192.0.2.1 10.0.0.1 5000 80\r\n";
const BINARY: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x01\x0a\0\0\x01\x13\x88\0\x50";

#[test]
fn header_names_the_client_once_it_is_complete() {
    for header in [TEXT, BINARY] {
        for received in 1..header.len() {
            assert_eq!(read_start(&header[..received]), ConnectionStart::Incomplete);
        }

        let expected =
            ConnectionStart::Header { length: header.len(), client: "192.0.2.1".parse().ok() };
        assert_eq!(read_start(&[header, b"\x16\x03\xff"].concat()), expected);
    }
}

#[test]
fn requests_are_no_headers() {
    for request in ["PRI * HTTP/2.0", "PROPFIND /", "\r\nGET /"] {
        assert_eq!(read_start(request.as_bytes()), ConnectionStart::NoHeader);
    }
}

#[test]
fn endless_header_is_malformed() {
    let start = format!("PROXY {}", "a".repeat(HEADER_BYTES_MAX));

    assert_eq!(read_start(start.as_bytes()), ConnectionStart::Malformed);
}

proptest! {
    #[test]
    fn no_header_reaches_beyond_its_bytes(
        header in prop::sample::select(vec![TEXT, BINARY]),
        changes: Vec<(prop::sample::Index, u8)>,
    ) {
        let mut bytes = header.to_vec();
        for (position, byte) in changes.into_iter().take(3) {
            *position.get_mut(&mut bytes) = byte;
        }

        if let ConnectionStart::Header { length, .. } = read_start(&bytes) {
            prop_assert!(length <= bytes.len());
        }
    }
}
