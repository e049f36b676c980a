//! Which route a host and a path select, and which hosts and paths are refused.

use proptest::{collection::btree_set, prelude::*};

use crate::logic::matching::*;

/// Splits a text such as `a.b/api` into its host and its path.
fn split_url(url: &str) -> (&str, &str) {
    url.split_at(url.find('/').unwrap_or(url.len()))
}

/// Returns an index in which each route, such as `a.b/api`, is its own value.
fn index_of<'r>(routes: &[&'r str]) -> RouteIndex<&'r str> {
    let mut index = RouteIndex::default();
    for route in routes {
        let (host, prefix) = split_url(route);
        index.insert(host, prefix, *route);
    }
    index
}

/// Returns the route that gets a request for `url`.
fn route_for<'r>(routes: &[&'r str], url: &str) -> Option<&'r str> {
    let (host, path) = split_url(url);
    index_of(routes).find(host, path).map(|found| *found.route)
}

/// `/apis` is not under `/api`, while `//%61pi` is, because `%61` is `a`. The rest of the path
/// stays encoded.
#[test]
fn paths_match_by_whole_decoded_segments() {
    let index = index_of(&["a.b", "a.b/api", "*.b/api/v1"]);

    for (host, path, route, rest) in [
        ("a.b", "/apis", "a.b", "/apis"),
        ("a.b", "//%61pi/v1/%2F", "a.b/api", "/v1/%2F"),
        ("c.b", "/api/v1", "*.b/api/v1", ""),
    ] {
        assert_eq!(index.find(host, path), Some(RouteMatch { route: &route, rest }));
    }
}

#[test]
fn longest_prefix_wins() {
    for (url, expected) in [("a/", "a"), ("a/x/y", "a/x"), ("a/x/y/z/", "a/x/y/z")] {
        assert_eq!(route_for(&["a", "a/x", "a/x/y/z"], url), Some(expected));
    }
}

#[test]
fn wildcard_stands_for_exactly_one_label() {
    for (url, expected) in [("c.b/", Some("*.b")), ("d.c.b/", None), (".b/", None), ("b/", None)] {
        assert_eq!(route_for(&["*.b"], url), expected, "{url}");
    }
}

#[test]
fn wildcard_gets_only_the_paths_that_the_exact_host_lacks() {
    for (url, expected) in [("a.b/x/y", "a.b/x"), ("a.b/z", "*.b")] {
        assert_eq!(route_for(&["a.b/x", "*.b", "*.b/x/y"], url), Some(expected));
    }
}

/// A server could resolve these paths to leave the prefix of a route. `%2e` is a dot, `%2f` a slash
/// and `%5c` a backslash, and some servers ignore what follows a semicolon.
#[test]
fn dot_segments_are_found_in_every_spelling() {
    for path in ["/..", "/a/./b", "/%2e%2E/", "/a%2f..%2fb", "/..;/", "/..%5c"] {
        assert!(has_dot_segment(path), "{path}");
    }
}

#[test]
fn dots_within_a_segment_are_allowed() {
    for path in ["/...", "/.well-known/a..b", "/%"] {
        assert!(!has_dot_segment(path), "{path}");
    }
}

#[test]
fn hosts_lose_port_case_and_final_dot() {
    for (authority, expected) in [("A.b.:443", "a.b"), ("a_b-c:", "a_b-c"), ("[::1]:80", "[::1]")] {
        assert_eq!(host_name(authority).unwrap(), expected);
    }
}

#[test]
fn malformed_authority_has_no_host() {
    // DNS allows 253 bytes.
    let too_long = "a".repeat(254);

    for authority in ["", "a@b", "a:1@b", "*.b", "a/b.c", "[::1]x", &too_long] {
        assert_eq!(host_name(authority), None, "{authority}");
    }
}

/// The reference for the index: tries every route for a host under `.c`, and prefers an exact
/// host, then a long prefix.
fn search_all_routes<'a>(
    routes: &'a [&'a str],
    host: &str,
    path: &'a str,
) -> Option<RouteMatch<'a, &'a str>> {
    let matches = routes.iter().filter_map(|route| {
        let (route_host, prefix) = split_url(route);
        let rest = path.strip_prefix(prefix)?;
        let is_for_host = route_host == host || route_host == "*.c";
        let ends_at_segment = rest.is_empty() || rest.starts_with('/');
        (is_for_host && ends_at_segment).then_some(RouteMatch { route, rest })
    });

    matches.max_by_key(|found| (found.route.starts_with(host), found.route.len()))
}

/// Patterns for any text, with a bias towards the characters that the parsers look for.
const ANY_HOST: &str = r"[\[\]:.aA1@/é]{0,8}|.*";
const ANY_PATH: &str = r"[/%2eEa.;\\é]{0,12}|.*";

proptest! {
    #[test]
    fn index_finds_what_a_search_of_all_routes_finds(
        routes in btree_set(r"[ab*]\.c(/[ab]{1,2}){0,2}", 0..12),
        host in r"[ab]\.c",
        path in "(/[ab]{1,2}){1,3}",
    ) {
        let routes = Vec::from_iter(routes.iter().map(String::as_str));
        let index = index_of(&routes);

        prop_assert_eq!(index.find(&host, &path), search_all_routes(&routes, &host, &path));
    }

    /// No lookup panics, and the rest of a match is always an end of the path.
    #[test]
    fn any_host_and_path_is_read_safely(host in ANY_HOST, path in ANY_PATH) {
        let index = index_of(&["*.a/a"]);

        for host in [&host, "a.a"] {
            if let Some(found) = index.find(host, &path) {
                prop_assert!(path.ends_with(found.rest));
            }
        }
    }

    #[test]
    fn accepted_authority_has_no_user_path_or_space(authority in ANY_HOST) {
        if host_name(&authority).is_some() {
            prop_assert!(!authority.contains(['@', '/', ' ']));
        }
    }

    #[test]
    fn accepted_path_has_no_parent_segment(path in ANY_PATH) {
        if !has_dot_segment(&path) {
            prop_assert!(path.split('/').all(|segment| segment != ".."));
        }
    }
}
