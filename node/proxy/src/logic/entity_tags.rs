//! Gives a compressed response an entity tag of its own, and turns that back into the task's tag in later requests.
//!
//! A weak tag would be simpler, but never satisfies `If-Match`, so a client could not save what it has read. Two compressed
//! responses with one tag may differ in their bytes. That is harmless, because no range of them is ever served.

use http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{Entry, IF_MATCH, IF_NONE_MATCH, IF_RANGE, RANGE},
    request::Parts,
};

/// What the tag of a compressed response ends with, inside its quotes. It differs from the `-gzip` of Apache and Caddy, whose
/// tags must pass unchanged.
const MARK: &[u8] = b"-swarm-gzip";

const WEAK_PREFIX: &[u8] = b"W/";

/// The header in which WebDAV combines entity tags with locks.
const WEBDAV_IF: HeaderName = HeaderName::from_static("if");

/// Returns the tag for the compressed form of a response. A weak tag stands for all codings already.
pub(super) fn of_compressed(tag: &HeaderValue) -> HeaderValue {
    let bytes = tag.as_bytes();
    if bytes.starts_with(WEAK_PREFIX) {
        return tag.clone();
    }

    // Some programs leave out the quotes.
    match bytes.strip_suffix(b"\"") {
        Some(start) => value_of(&[start, MARK, b"\""].concat()),
        None => value_of(&[bytes, MARK].concat()),
    }
}

pub(super) fn weakened(tag: &HeaderValue) -> HeaderValue {
    if tag.as_bytes().starts_with(WEAK_PREFIX) {
        return tag.clone();
    }
    value_of(&[WEAK_PREFIX, tag.as_bytes()].concat())
}

/// Removes the marks from the conditions of a request. A request for a range of compressed bytes becomes one for the whole
/// response, because the task has only the original bytes.
pub(super) fn restore_in_request(head: &mut Parts, takes_gzip: bool) {
    let is_read = head.method.is_safe();

    let had_marked_match = remove_marks(&mut head.headers, IF_MATCH);
    let had_marked_range = remove_marks(&mut head.headers, IF_RANGE);
    if is_read && (had_marked_match || had_marked_range) {
        head.headers.remove(RANGE);
        head.headers.remove(IF_RANGE);
    }

    // A cache with a compressed copy must not get a 304 on behalf of a client that cannot read that copy.
    if takes_gzip || !is_read {
        remove_marks(&mut head.headers, IF_NONE_MATCH);
    }
    remove_marks(&mut head.headers, WEBDAV_IF);
}

/// Returns whether a header had a mark.
fn remove_marks(headers: &mut HeaderMap, name: HeaderName) -> bool {
    let Entry::Occupied(mut values) = headers.entry(name) else { return false };

    let mut had_mark = false;
    for value in values.iter_mut() {
        let unmarked = without_marks(value.as_bytes());
        if unmarked.len() < value.len() {
            *value = value_of(&unmarked);
            had_mark = true;
        }
    }
    had_mark
}

fn without_marks(bytes: &[u8]) -> Vec<u8> {
    let mut kept = Vec::with_capacity(bytes.len());

    for byte in bytes {
        kept.push(*byte);
        if kept.ends_with(MARK) {
            kept.truncate(kept.len() - MARK.len());
        }
    }
    kept
}

fn value_of(bytes: &[u8]) -> HeaderValue {
    HeaderValue::from_bytes(bytes).expect("it has only bytes of a header, and visible ASCII")
}
