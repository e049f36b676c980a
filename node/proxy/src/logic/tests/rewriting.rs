//! Which target and framing a request gets.
//!
//! The target is the path with the query, and `target()` returns `/x?y`. The framing is the header
//! that says where the body ends.

use http::{
    Version,
    uri::{PathAndQuery, Scheme},
};

use super::{header_map, request};
use crate::logic::rewriting::*;

fn target() -> PathAndQuery {
    PathAndQuery::from_static("/x?y")
}

#[test]
fn redirect_names_the_port_unless_it_is_the_default() {
    for (port, expected) in [(443, "https://a/x?y"), (8443, "https://a:8443/x?y")] {
        assert_eq!(https_location("a", port, &target()), expected);
    }
}

/// `rest` is what remains of the path after a route has stripped its prefix. HTTP allows no empty
/// path.
#[test]
fn stripped_target_keeps_a_path_and_the_query() {
    for (rest, query, expected) in
        [("", None, "/"), ("", Some("y"), "/?y"), ("/x", Some(""), "/x?")]
    {
        assert_eq!(stripped_target(rest, query).unwrap(), expected);
    }
}

#[test]
fn task_of_http_2_gets_the_host_in_the_uri() {
    let mut head = request("GET", "/", "host: a:8080");

    convert_to_http2(&mut head, Scheme::HTTP, target()).unwrap();

    assert_eq!(head.uri, "http://a:8080/x?y");
    assert_eq!(head.version, Version::HTTP_2);
    assert!(head.headers.is_empty());
}

#[test]
fn task_of_http_1_gets_no_host_in_the_uri() {
    let mut head = request("GET", "https://a/x?y", "");
    head.version = Version::HTTP_2;

    convert_to_http1(&mut head, target(), BodyPresence::Absent);

    assert_eq!(head.uri, "/x?y");
    assert_eq!(head.version, Version::HTTP_11);
}

/// `sent` is the client's header, and `expected` the task's. Without such a header, hyper would
/// drop the body of a GET, and some servers would refuse an empty POST.
#[test]
fn task_of_http_1_learns_where_the_body_ends() {
    for (method, sent, body, expected) in [
        ("GET", "", BodyPresence::Absent, ""),
        ("GET", "", BodyPresence::Present, "transfer-encoding: chunked"),
        ("GET", "content-length: 5", BodyPresence::Absent, "content-length: 0"),
        ("POST", "", BodyPresence::Absent, "content-length: 0"),
        ("POST", "content-length: 5", BodyPresence::Present, "content-length: 5"),
    ] {
        let mut head = request(method, "/", sent);
        convert_to_http1(&mut head, target(), body);
        assert_eq!(head.headers, header_map(expected), "{method} {sent} {body:?}");
    }
}

#[test]
fn redirect_to_a_path_of_the_task_gets_the_prefix() {
    for (location, expected) in [
        ("/graph?next=//x", "/app/graph?next=//x"),
        ("/apple", "/app/apple"),
        ("https://A.test:8443/login", "https://A.test:8443/app/login"),
        ("http://a.test", "http://a.test/app"),
    ] {
        assert_eq!(prefixed_location(location, "a.test", "/app").as_deref(), Some(expected));
    }
}

#[test]
fn other_redirects_stay() {
    for location in ["graph", "/app", "/app/x", "//b.test/x", "https://b.test/", "mailto:a@a.test"]
    {
        assert_eq!(prefixed_location(location, "a.test", "/app"), None, "{location}");
    }
}
