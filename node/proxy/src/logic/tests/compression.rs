//! Which responses are compressed, and their headers.

use http::{HeaderMap, StatusCode};
use proptest::prelude::*;

use super::{any_headers, header_map, request};
use crate::logic::compression::{
    BodyCoding, CodingRequest, accepts_gzip, is_compressible, mark_as_compressed,
};

#[test]
fn gzip_needs_a_weight_above_zero() {
    for (codings, expected) in
        [("br, GZIP", true), ("gzip; q=0.5", true), ("gzip;q=0.0", false), ("br", false)]
    {
        assert_eq!(
            accepts_gzip(&header_map(&format!("accept-encoding: {codings}"))),
            expected,
            "{codings}"
        );
    }
}

#[test]
fn only_whole_texts_are_compressed() {
    for (status, headers, expected) in [
        (200, "content-type: text/html; charset=utf-8", true),
        (404, "content-type: image/svg+xml|content-length: 1024", true),
        (200, "content-type: text/html|content-length: 1023", false),
        (200, "content-type: text/html|content-digest: sha-256=:a:", false),
        (200, "content-type: text/html|trailer: Repr-Digest", false),
        (205, "content-type: text/html", false),
        (206, "content-type: text/html", false),
        (304, "content-type: text/html", false),
        (200, "content-type: text/html|content-encoding: br", false),
        (200, "content-type: text/html|cache-control: public, no-transform", false),
        (200, "content-type: text/event-stream", false),
        (200, "content-type: application/grpc", false),
        (200, "content-type: application/x-ndjson", false),
        (200, "content-type: image/png", false),
    ] {
        let status = StatusCode::from_u16(status).unwrap();

        assert_eq!(is_compressible(status, &header_map(headers)), expected, "{status} {headers}");
    }
}

#[test]
fn compressed_response_claims_nothing_about_the_original_bytes() {
    let mut headers = header_map("etag: \"1\"|content-length: 2000|accept-ranges: bytes");

    mark_as_compressed(&mut headers);

    assert_eq!(headers, header_map("etag: \"1-swarm-gzip\"|content-encoding: gzip"));
}

#[test]
fn head_gets_the_headers_of_get() {
    let head = request("HEAD", "/", "accept-encoding: gzip");
    let mut headers = header_map("content-type: text/html|content-length: 2000");

    let coding = CodingRequest::read(&head).negotiate(StatusCode::OK, &mut headers);

    assert_eq!(coding, BodyCoding::Unchanged);
    assert_eq!(
        headers,
        header_map("content-type: text/html|content-encoding: gzip|vary: Accept-Encoding")
    );
}

#[test]
fn request_can_forbid_compression() {
    let head = request("GET", "/", "accept-encoding: gzip|cache-control: no-transform");
    let mut headers = header_map("content-type: text/html");

    let coding = CodingRequest::read(&head).negotiate(StatusCode::OK, &mut headers);

    assert_eq!(coding, BodyCoding::Unchanged);
}

#[test]
fn revalidation_keeps_the_tag_and_the_variants_of_the_stored_response() {
    for tag in [r#"W/"1""#, r#""1""#, r#""1-swarm-gzip""#] {
        let head = request("GET", "/", &format!("accept-encoding: gzip|if-none-match: {tag}"));
        let mut headers = header_map(r#"etag: "1"|vary: Cookie"#);

        CodingRequest::read(&head).negotiate(StatusCode::NOT_MODIFIED, &mut headers);

        assert_eq!(headers, header_map(&format!("etag: {tag}|vary: Cookie, Accept-Encoding")));
    }
}

/// Returns the headers with which a request reaches the task.
fn forwarded(method: &str, headers: &str) -> HeaderMap {
    let mut head = request(method, "/", headers);

    CodingRequest::read(&head).restore_tags(&mut head);
    head.headers
}

#[test]
fn client_saves_with_the_tag_that_it_was_given() {
    for own_tag in [r#""1""#, "1", r#"W/"1""#, r#""1-gzip""#] {
        let mut response = header_map(&format!("etag: {own_tag}"));
        mark_as_compressed(&mut response);
        let given = response["etag"].to_str().unwrap();

        let conditions =
            |tag| format!(r#"if-match: "0", {tag}|if-none-match: {tag}|if: ([{tag}])"#);
        assert_eq!(forwarded("PUT", &conditions(given)), header_map(&conditions(own_tag)));
    }
}

#[test]
fn compressed_download_is_not_continued_with_original_bytes() {
    let by_if_range = r#"range: bytes=9-|if-range: "1-swarm-gzip""#;
    assert_eq!(forwarded("GET", by_if_range), HeaderMap::new());

    let by_if_match = r#"range: bytes=9-|if-match: "1-swarm-gzip""#;
    assert_eq!(forwarded("GET", by_if_match), header_map(r#"if-match: "1""#));
}

#[test]
fn range_of_an_original_response_stays() {
    let headers = r#"range: bytes=9-|if-match: "1"|if-range: "1""#;

    assert_eq!(forwarded("GET", headers), header_map(headers));
}

#[test]
fn compressed_copy_is_revalidated_only_for_a_client_that_takes_gzip() {
    let stored = r#"if-none-match: "1-swarm-gzip""#;

    assert_eq!(forwarded("GET", stored), header_map(stored));
    assert_eq!(
        forwarded("GET", &format!("{stored}|accept-encoding: gzip"))["if-none-match"],
        r#""1""#
    );
}

proptest! {
    #[test]
    fn gzip_is_never_sent_unasked(headers in any_headers("accept-encoding", &["gz", "ip", ";", "q=", "0", "1", ","])) {
        let names_gzip = format!("{headers:?}").to_lowercase().contains("gzip");

        prop_assert!(names_gzip || !accepts_gzip(&headers));
    }
}
