//! Reading and writing the cookie of a visitor.

use http::{HeaderMap, header::COOKIE};
use proptest::prelude::*;

use super::{any_headers, header_map};
use crate::logic::{
    headers::ClientScheme,
    visitors::{Assignment, Visitor},
};

const NAME: &str = "swarm-1";

fn visitor(headers: &HeaderMap) -> Visitor {
    Visitor::read(headers, NAME, "a.test", ClientScheme::Https)
}

#[test]
fn own_cookie_is_found_among_others() {
    let headers = header_map("cookie: swarm-12=1; x=swarm-1=2|cookie: a=b; swarm-1=ff-10");

    assert_eq!(visitor(&headers).assignment, Some(Assignment { version: 255, task: Some(16) }));
}

#[test]
fn route_without_affinity_leaves_the_task_in_the_cookie() {
    let visitor = visitor(&header_map("cookie: swarm-1=1-2"));

    assert_eq!(visitor.new_cookie(NAME, Assignment { version: 1, task: None }), None);
    assert_eq!(
        visitor.new_cookie(NAME, Assignment { version: 1, task: Some(3) }).unwrap(),
        "swarm-1=1-3; Path=/; HttpOnly; SameSite=None; Secure"
    );
}

#[test]
fn only_a_part_of_an_own_page_continues_it() {
    for (headers, expected) in [
        ("referer: https://a.test:8443/shop|accept: */*", true),
        ("referer: https://a.test/shop|accept: text/html,*/*", false),
        ("referer: https://b.test/a.test", false),
        ("accept: */*", false),
    ] {
        assert_eq!(visitor(&header_map(headers)).continues_page, expected, "{headers}");
    }
}

proptest! {
    /// Whatever a visitor has sent, the cookie that it gets is understood and not set again.
    #[test]
    fn cookie_settles_after_one_answer(
        mut headers in any_headers("cookie", &["swarm-1", "=", ";", " ", "-", "+", "1", "ffffffffffffffff"]),
        referrer in any_headers("referer", &["https:", "/", "a.test", ":", "[", "]"]),
        version: u64,
        task: Option<u64>,
    ) {
        headers.extend(referrer);
        let served = Assignment { version, task };

        if let Some(cookie) = visitor(&headers).new_cookie(NAME, served) {
            headers.insert(COOKIE, cookie);
            prop_assert_eq!(visitor(&headers).assignment, Some(served));
        }
        prop_assert_eq!(visitor(&headers).new_cookie(NAME, served), None);
    }
}
