//! How much of the proxy one source or service gets.
//!
//! A source is the IPv4 address or the IPv6 /64 subnet of a client.

use crate::logic::limits::*;

const LIMIT: usize = 300;

#[test]
fn source_is_an_ipv4_address_or_an_ipv6_subnet() {
    for (client, expected) in [("192.0.2.7", "192.0.2.7"), ("2001:db8:1:2:3::4", "2001:db8:1:2::")]
    {
        assert_eq!(source_of(client.parse().unwrap()).to_string(), expected);
    }
}

#[test]
fn single_source_gets_a_third_of_the_limit_up_to_a_maximum() {
    let only_source = |open| RequestCounts { of_source: open, of_service: open, total: open };

    // 100 is a third of `LIMIT`, and 4096 is `SOURCE_REQUESTS_MAX`.
    for (limit, open_max) in [(LIMIT, 100), (65_536, 4096)] {
        assert!(only_source(open_max).is_within(limit));
        assert!(!only_source(open_max + 1).is_within(limit));
    }
}

#[test]
fn service_gets_less_than_half_of_what_the_others_leave() {
    // Of a `LIMIT` of 300, the other services leave 300 or 100, so the halves are 150 and 50.
    for (of_others, of_service, expected) in
        [(0, 149, true), (0, 150, false), (200, 49, true), (200, 50, false)]
    {
        let counts = RequestCounts { of_source: 1, of_service, total: of_others + of_service };
        assert_eq!(counts.is_within(LIMIT), expected, "{counts:?}");
    }
}
