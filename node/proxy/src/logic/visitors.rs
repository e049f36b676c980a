//! The cookie that keeps a visitor with one version of a service, or with one task.
//!
//! The cookie has only hashes, which all proxies compute alike, so it works on every node and reveals no address.

use http::{
    HeaderMap, HeaderValue,
    header::{ACCEPT, COOKIE, REFERER},
};
use ring::digest::{SHA256, digest};

use super::{headers::ClientScheme, matching::host_name};

/// Returns the number that stands for an ID in cookies.
pub(crate) fn tag(id: &str) -> u64 {
    let hash = digest(&SHA256, id.as_bytes());
    u64::from_be_bytes(*hash.as_ref().first_chunk().expect("a hash has 32 bytes"))
}

/// Returns the name of a service's cookie. Several services can share a host.
pub(crate) fn cookie_name(service_id: &str) -> String {
    format!("swarm-{:08x}", tag(service_id) >> 32)
}

/// What a cookie says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Assignment {
    pub(crate) version: u64,
    /// The tag of a task, on a route with affinity.
    pub(crate) task: Option<u64>,
}

impl Assignment {
    fn parse(value: &[u8]) -> Option<Self> {
        let mut numbers =
            str::from_utf8(value).ok()?.split('-').map(|text| u64::from_str_radix(text, 16));

        let version = numbers.next()?.ok()?;
        let task = numbers.next().transpose().ok()?;
        Some(Self { version, task })
    }

    fn cookie_value(self) -> String {
        match self.task {
            Some(task) => format!("{:x}-{task:x}", self.version),
            None => format!("{:x}", self.version),
        }
    }
}

/// What a request says about the visitor who sends it.
#[derive(Debug)]
pub(crate) struct Visitor {
    pub(crate) assignment: Option<Assignment>,
    /// Whether a page that is already open asks for one of its parts, such as a script.
    pub(crate) continues_page: bool,
    scheme: ClientScheme,
}

impl Visitor {
    /// Reads a request for `host`. `scheme` is that of the visitor, which a proxy in front may have changed.
    pub(crate) fn read(
        headers: &HeaderMap,
        cookie_name: &str,
        host: &str,
        scheme: ClientScheme,
    ) -> Self {
        let lines = headers.get_all(COOKIE).into_iter();
        let mut cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let own_value = cookies.find_map(|cookie| {
            cookie.trim_ascii().strip_prefix(cookie_name.as_bytes())?.strip_prefix(b"=")
        });

        let wants_page =
            headers.get(ACCEPT).is_some_and(|types| types.as_bytes().starts_with(b"text/html"));
        Self {
            assignment: own_value.and_then(Assignment::parse),
            continues_page: !wants_page && is_referred_by(headers, host),
            scheme,
        }
    }

    /// Returns the `Set-Cookie` for a visitor who has been served as in `served`, unless its cookie says that already.
    pub(crate) fn new_cookie(&self, cookie_name: &str, served: Assignment) -> Option<HeaderValue> {
        // A route without affinity must not remove the task that another route of the service has assigned.
        let is_known = self.assignment.is_some_and(|known| {
            known.version == served.version && (served.task.is_none() || known.task == served.task)
        });
        if is_known {
            return None;
        }

        // The cookie grants nothing, so frames and scripts of other sites may send it. Browsers allow that only with HTTPS.
        let scope = match self.scheme {
            ClientScheme::Https => "SameSite=None; Secure",
            ClientScheme::Http => "SameSite=Lax",
        };
        format!("{cookie_name}={}; Path=/; HttpOnly; {scope}", served.cookie_value())
            .try_into()
            .ok()
    }
}

fn is_referred_by(headers: &HeaderMap, host: &str) -> bool {
    let url = headers.get(REFERER).and_then(|url| url.to_str().ok());
    // A URL begins with the scheme, two slashes, and the authority.
    let authority = url.and_then(|url| url.split('/').nth(2));
    authority.and_then(host_name).is_some_and(|referrer| referrer == host)
}
