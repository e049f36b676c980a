//! The spellings of a path that a restriction covers.

use proptest::prelude::*;
use protocol::http::read_routes;

use crate::logic::{
    answers::{BAD_PATH, ProxyAnswer},
    matching::{RouteIndex, RouteMatch},
    restrictions::{MatchedRequest, RestrictedRoute},
};

/// The routes of one service. The first one is restricted.
const ROUTES: &str = "host=a.test,path=/admin,auth=secret:s;a.test;*.test;\
                      host=a.test,path=/admin/hook,strip;host=a.test,path=/api,strip";

fn needs_password(host: &str, path: &str) -> Result<bool, ProxyAnswer> {
    let routes = read_routes(ROUTES).unwrap();
    let mut index = RouteIndex::default();
    for route in &routes {
        index.insert(&route.host, &route.path, route);
    }

    let restricted = routes.iter().find(|route| route.is_restricted()).unwrap();
    let RouteMatch { route, rest } = index.find(host, path).unwrap();
    Ok(MatchedRequest::new(route, host, path, rest)?.falls_under(&RestrictedRoute::new(restricted)))
}

#[test]
fn other_spellings_of_a_restricted_path_are_restricted() {
    for path in [
        "/admin",
        "//admin/x",
        "/ADMIN",
        "/admin;a=b/x",
        "/;/admin",
        "/admin%2Fx",
        "/%5Cadmin",
        "/%2561dmin",
        "/admin.",
        "/admin%20",
        "/admin%3Fx",
        "/adm%C4%B1n",
        "/Admin/hook",
        "/api/admin",
        "/admin/hook/admin",
        "/;%2Fx/admin",
        "/admin.json",
        "//x/admin",
        "/adm%C4%B0n",
    ] {
        assert_eq!(needs_password("a.test", path), Ok(true), "{path}");
    }
}

#[test]
fn other_paths_and_hosts_stay_open() {
    for path in ["/", "/administrator", "/x/admin", "/admin/hook/x", "/api/x", "/100%25"] {
        assert_eq!(needs_password("a.test", path), Ok(false), "{path}");
    }
    assert_eq!(needs_password("b.test", "/admin"), Ok(false));
}

#[test]
fn hidden_dot_segment_is_refused() {
    for path in ["/x/%252e%252e/admin", "/admin/hook/..%20/x"] {
        assert_eq!(needs_password("a.test", path), Err(BAD_PATH), "{path}");
    }
}

proptest! {
    #[test]
    fn no_ending_opens_a_restricted_path(ending in "(/|%2F|;|%5c)([a-g%25./;\\\\]|%2e){0,20}") {
        prop_assert_ne!(needs_password("a.test", &format!("/aDmin{ending}")), Ok(false));
    }
}
