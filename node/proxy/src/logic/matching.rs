//! Finds the route for a host and a path. It also normalizes hosts, and recognizes the malformed
//! hosts and unsafe paths that no route may get.

use std::{borrow::Cow, collections::BTreeMap};

use percent_encoding::percent_decode_str;

/// The longest name that DNS allows.
const HOST_BYTES_MAX: usize = 253;

/// Returns the host of an authority as routes spell it: in lower case, without the port and a
/// final dot. Returns `None` if the authority is malformed.
pub(crate) fn host_name(authority: &str) -> Option<Cow<'_, str>> {
    let name = strip_port(authority)?;
    let name = name.strip_suffix('.').unwrap_or(name);
    if !is_valid_host(name) {
        return None;
    }

    if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        Some(Cow::Owned(name.to_ascii_lowercase()))
    } else {
        Some(Cow::Borrowed(name))
    }
}

/// Returns the host of an authority, or `None` if anything but a port follows the host.
fn strip_port(authority: &str) -> Option<&str> {
    let is_ipv6 = authority.starts_with('[');
    let host_end = if is_ipv6 {
        authority.find(']')? + 1
    } else {
        authority.find(':').unwrap_or(authority.len())
    };

    let (host, suffix) = authority.split_at(host_end);
    if suffix.is_empty() {
        return Some(host);
    }
    let port = suffix.strip_prefix(':')?;
    port.bytes().all(|byte| byte.is_ascii_digit()).then_some(host)
}

/// Returns whether a host has the length and the characters of a name or of an IP address.
fn is_valid_host(host: &str) -> bool {
    let is_ipv6 = host.starts_with('[');
    let punctuation = if is_ipv6 { b"[:]" } else { b"-._" };
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || punctuation.contains(&byte);

    (1..=HOST_BYTES_MAX).contains(&host.len()) && host.bytes().all(is_allowed)
}

/// Returns the wildcard that matches a host: `*.example.com` for `www.example.com`.
pub(crate) fn wildcard(host: &str) -> Option<String> {
    let (first_label, parent) = host.split_once('.')?;
    if first_label.is_empty() {
        return None;
    }
    Some(format!("*.{parent}"))
}

/// Returns whether some server would read a segment as `.` or `..`, and so leave the prefix of the
/// route. Some servers also split at backslashes, or ignore what follows a semicolon.
pub(crate) fn has_dot_segment(path: &str) -> bool {
    let decoded = Cow::from(percent_decode_str(path));
    let mut segments = decoded.split(|byte| matches!(byte, b'/' | b'\\'));
    segments.any(|segment| matches!(segment, b"." | b"..") || segment.starts_with(b"..;"))
}

/// The route for a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RouteMatch<'a, T> {
    pub(crate) route: &'a T,
    /// The path of the request after the prefix of the route.
    pub(crate) rest: &'a str,
}

/// The routes of one host, as a tree of path segments.
struct PathNode<T> {
    route: Option<T>,
    children: BTreeMap<Vec<u8>, Self>,
}

impl<T> PathNode<T> {
    const EMPTY: Self = Self { route: None, children: BTreeMap::new() };

    /// Returns the route with the longest prefix of `path`. Segments are compared as servers read
    /// them: decoded, and skipping empty segments.
    fn find<'a>(&'a self, path: &'a str) -> Option<RouteMatch<'a, T>> {
        let mut node = self;
        let mut rest = path;
        let mut longest = None;
        loop {
            if let Some(route) = &node.route {
                longest = Some(RouteMatch { route, rest });
            }

            let trimmed = rest.trim_start_matches('/');
            let segment_end = trimmed.find('/').unwrap_or(trimmed.len());
            let segment = Cow::from(percent_decode_str(&trimmed[..segment_end]));
            let Some(child) = node.children.get(&*segment) else { return longest };

            node = child;
            rest = &trimmed[segment_end..];
        }
    }
}

/// Routes by host and path.
pub(crate) struct RouteIndex<T> {
    hosts: BTreeMap<String, PathNode<T>>,
}

impl<T> Default for RouteIndex<T> {
    /// Starts without routes. A derived implementation would require `T: Default`.
    fn default() -> Self {
        Self { hosts: BTreeMap::new() }
    }
}

impl<T> RouteIndex<T> {
    /// Adds a route. Its `prefix` begins with a slash, or is empty for all paths of the host.
    pub(crate) fn insert(&mut self, host: &str, prefix: &str, route: T) {
        let mut node = self.hosts.entry(host.to_owned()).or_insert(PathNode::EMPTY);
        for segment in prefix.split('/').skip(1) {
            node = node.children.entry(segment.into()).or_insert(PathNode::EMPTY);
        }
        node.route = Some(route);
    }

    /// Returns the route for a request. An exact host beats a wildcard, then the longest path wins.
    pub(crate) fn find<'a>(&'a self, host: &str, path: &'a str) -> Option<RouteMatch<'a, T>> {
        let find_under = |host: &str| self.hosts.get(host)?.find(path);
        find_under(host).or_else(|| find_under(&wildcard(host)?))
    }
}
