//! The client behind trusted proxies.

use std::net::IpAddr;

use http::HeaderMap;
use proptest::prelude::*;

use super::{any_headers, header_map};
use crate::logic::{
    headers::FORWARDED_FOR,
    origin::{is_from_this_machine, real_client},
};

/// Returns the client of a request, where the proxies in 10.0.0.0/8 are trusted.
fn client(peer: &str, headers: &HeaderMap) -> Option<String> {
    let trusts = |ip: IpAddr| ip.to_string().starts_with("10.");
    real_client(peer.parse().unwrap(), headers, trusts).map(|ip| ip.to_string())
}

#[test]
fn request_is_from_this_machine_only_if_its_peer_and_its_client_are() {
    let ip = |text: &str| text.parse::<IpAddr>().unwrap();

    for (peer, client, expected) in [
        ("::1", Some("::1"), true),
        ("192.0.2.1", Some("192.0.2.1"), true),
        ("192.0.2.2", Some("192.0.2.2"), false),
        ("192.0.2.2", Some("127.0.0.1"), false),
        ("127.0.0.1", Some("192.0.2.2"), false),
        ("127.0.0.1", None, false),
    ] {
        let is_own = is_from_this_machine(ip(peer), client.map(ip), ip("::ffff:192.0.2.1"));

        assert_eq!(is_own, expected, "{peer} {client:?}");
    }
}

#[test]
fn client_is_the_last_hop_that_is_no_trusted_proxy() {
    for (peer, forwarded_for, expected) in [
        ("192.0.2.1", "10.0.0.9", Some("192.0.2.1")),
        ("10.0.0.1", "10.0.0.9, 192.0.2.1, 10.0.0.2", Some("192.0.2.1")),
        ("10.0.0.1", "[2001:db8::1]:443", Some("2001:db8::1")),
        ("10.0.0.1", "10.0.0.9", Some("10.0.0.9")),
        ("10.0.0.1", "192.0.2.1, unknown", None),
    ] {
        let headers = header_map(&format!("x-forwarded-for: {forwarded_for}"));

        assert_eq!(client(peer, &headers).as_deref(), expected, "{forwarded_for}");
    }
}

proptest! {
    #[test]
    fn client_cannot_forge_its_address(
        mut headers in any_headers("x-forwarded-for", &["10.0.0.9", "192.0.2.7", ",", " ", "[", "]", ":", "::1"])
    ) {
        headers.append(FORWARDED_FOR, "192.0.2.1".try_into().unwrap());

        prop_assert_eq!(client("10.0.0.1", &headers), Some("192.0.2.1".to_owned()));
    }
}
