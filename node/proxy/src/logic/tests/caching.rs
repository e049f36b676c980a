//! Which responses are kept out of shared caches, and their headers.

use http::StatusCode;
use proptest::prelude::*;

use super::{any_headers, header_map};
use crate::logic::caching::{ClientDependence, make_private};

#[test]
fn private_response_keeps_only_what_concerns_browsers() {
    for (status, sent, expected) in [
        (200, "", "private"),
        (200, "cache-control: Public, max-age=5|cache-control: s-maxage=9", "private, max-age=5"),
        (200, r#"cache-control: private="a, b", no-cache"#, "private, no-cache"),
        (200, "cdn-cache-control: max-age=5|surrogate-control: max-age=5", "private"),
        (304, "", "private, no-cache"),
    ] {
        let mut headers = header_map(sent);

        make_private(StatusCode::from_u16(status).unwrap(), &mut headers);

        assert_eq!(headers, header_map(&format!("cache-control: {expected}")), "{sent}");
    }
}

#[test]
fn during_an_update_only_immutable_files_without_a_cookie_are_shared() {
    let immutable = header_map("cache-control: max-age=9, immutable");
    let update = ClientDependence { has_several_versions: true, ..Default::default() };
    let first_visit = ClientDependence { sets_cookie: true, ..update };

    assert!(!update.forbids_sharing(StatusCode::OK, &immutable));
    assert!(update.forbids_sharing(StatusCode::OK, &header_map("cache-control: max-age=9")));
    assert!(update.forbids_sharing(StatusCode::NOT_FOUND, &immutable));
    assert!(first_visit.forbids_sharing(StatusCode::OK, &immutable));
}

proptest! {
    #[test]
    fn no_directives_hide_private(mut headers in any_headers("cache-control", &["public", "\"", ",", "="])) {
        make_private(StatusCode::OK, &mut headers);

        prop_assert_eq!(headers.len(), 1);
        prop_assert!(headers["cache-control"].as_bytes().starts_with(b"private"));
    }
}
