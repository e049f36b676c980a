//! Keeps caches in front of the proxy from giving one client what the proxy has chosen for another (RFC 9111).
//!
//! A task knows nothing of restrictions, versions and the cookie of visitors, so its own headers cannot allow for them.

use http::{HeaderMap, StatusCode, header::CACHE_CONTROL};

use super::headers::{has_token, remove_where};

/// The directives that let a shared cache store a response. `private` does if it has a list of fields.
const SHARING_DIRECTIVES: [&[u8]; 3] = [b"public", b"s-maxage", b"private"];

/// The ways in which the proxy can make a response depend on its client.
#[derive(Clone, Copy, Default)]
pub(crate) struct ClientDependence {
    /// The request had to pass `allow` or `auth`.
    pub(crate) is_restricted: bool,
    /// The proxy assigns the visitor a task or a version. A cookie alone keeps no response out of a cache.
    pub(crate) sets_cookie: bool,
    /// Other visitors get another version of the service.
    pub(crate) has_several_versions: bool,
}

impl ClientDependence {
    pub(crate) fn forbids_sharing(self, status: StatusCode, headers: &HeaderMap) -> bool {
        let is_same_in_all_versions = || {
            let is_found = status.is_success() || status == StatusCode::NOT_MODIFIED;
            is_found && has_token(headers, CACHE_CONTROL, "immutable")
        };
        let depends_on_version = self.has_several_versions && !is_same_in_all_versions();

        self.is_restricted || self.sets_cookie || depends_on_version
    }
}

/// Forbids shared caches to store a response, and keeps what its task tells browsers.
pub(crate) fn make_private(status: StatusCode, headers: &mut HeaderMap) {
    let lines = headers.get_all(CACHE_CONTROL).iter();
    let of_task = lines.flat_map(|line| directives(line.as_bytes()));

    let mut kept: Vec<&[u8]> = vec![b"private"];
    kept.extend(of_task.filter(|directive| !allows_sharing(directive)));

    // A 304 replaces the stored directives, which may have been stricter than `private` alone.
    if status == StatusCode::NOT_MODIFIED && !headers.contains_key(CACHE_CONTROL) {
        kept.push(b"no-cache");
    }

    let value = kept.join(&b", "[..]).try_into().expect("the bytes are those of valid values");
    headers.insert(CACHE_CONTROL, value);
    remove_where(headers, overrides_cache_control);
}

/// Splits a line of `Cache-Control` at the commas outside of quotes.
fn directives(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut is_quoted = false;
    let parts = line.split(move |byte| {
        if *byte == b'"' {
            is_quoted = !is_quoted;
        }
        *byte == b',' && !is_quoted
    });

    parts.map(<[u8]>::trim_ascii).filter(|directive| !directive.is_empty())
}

fn allows_sharing(directive: &[u8]) -> bool {
    let name = directive.split(|byte| *byte == b'=').next().unwrap_or_default();
    SHARING_DIRECTIVES.iter().any(|known| name.trim_ascii().eq_ignore_ascii_case(known))
}

/// Returns whether some shared cache prefers a header to `Cache-Control`, as a CDN does `CDN-Cache-Control` (RFC 9213).
fn overrides_cache_control(name: &str) -> bool {
    name.ends_with("-cache-control")
        || matches!(name, "surrogate-control" | "edge-control" | "x-accel-expires")
}
