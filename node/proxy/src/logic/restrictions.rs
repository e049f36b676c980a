//! Decides which restricted routes of a service a request must satisfy.
//!
//! Servers read paths more loosely than routes match them. `/Admin` misses the route `/admin`, and yet may get the same
//! page through the service's route `/`. So a restriction also holds for each spelling that some server could read as
//! its path (HTTP-8).

use percent_encoding::percent_decode;
use protocol::swarm::HttpRoute;

use super::answers::{BAD_PATH, ProxyAnswer};

/// How often a path may be percent-encoded.
const ENCODINGS_MAX: usize = 4;

/// The segments of a path as a tolerant server reads them.
#[derive(Debug)]
struct LoosePath {
    segments: Vec<String>,
}

impl LoosePath {
    /// Reads a path. Fails if a server could read it as leaving its prefix.
    fn read(path: &str) -> Result<Self, ProxyAnswer> {
        // Some letters, such as the long s, meet their ASCII form only in upper case.
        // Java reads the dotted capital I as `i` too.
        let decoded = decode_completely(path)?.replace('İ', "i").to_uppercase().to_lowercase();

        let mut segments = Vec::new();
        for segment in decoded.split(['/', '\\']) {
            // Java's servers ignore parameters. The other characters end a path that is parsed a second time.
            let name = segment.split([';', '?', '#', '\0']).next().unwrap_or_default().trim();
            if name == ".." {
                return Err(BAD_PATH);
            }

            // Windows ignores dots and spaces at the end of a name.
            let name = name.trim_end_matches(['.', ' ']);
            if !name.is_empty() {
                segments.push(name.to_owned());
            }
        }
        Ok(Self { segments })
    }

    /// Returns the ways in which servers read a path. Some decode it first, and some remove its parameters first.
    fn readings(path: &str) -> Result<Vec<Self>, ProxyAnswer> {
        let names = path.split('/').map(|segment| segment.split(';').next().unwrap_or_default());
        let without_parameters = Vec::from_iter(names).join("/");
        let mut readings = vec![Self::read(path)?, Self::read(&without_parameters)?];

        // A parser of URLs, such as Node's, takes what follows two slashes for a host.
        let trimmed = path.trim_start_matches(['/', '\\']);
        if path.len() - trimmed.len() > 1
            && let Some((_host, rest)) = trimmed.split_once(['/', '\\'])
        {
            readings.push(Self::read(rest)?);
        }
        Ok(readings)
    }

    fn starts_with(&self, prefix: &Self) -> bool {
        let Some((last, parents)) = prefix.segments.split_last() else { return true };
        let own_last = self.segments.get(parents.len());

        // Rails and Spring read `/admin.json` as `/admin` in another format.
        let ending = own_last.and_then(|name| name.strip_prefix(last));
        self.segments.starts_with(parents)
            && ending.is_some_and(|ending| ending.is_empty() || ending.starts_with('.'))
    }
}

fn decode_completely(path: &str) -> Result<String, ProxyAnswer> {
    let mut bytes = path.as_bytes().to_vec();
    for _ in 0..=ENCODINGS_MAX {
        let decoded = Vec::from_iter(percent_decode(&bytes));
        if decoded == bytes {
            return Ok(String::from_utf8_lossy(&bytes).into_owned());
        }
        bytes = decoded;
    }
    Err(BAD_PATH)
}

/// A route with `allow` or `auth`, or one that admits only its own node.
pub(crate) struct RestrictedRoute {
    pub(crate) spec: HttpRoute,
    prefix: LoosePath,
}

impl RestrictedRoute {
    pub(crate) fn new(spec: &HttpRoute) -> Self {
        // A prefix that cannot be read covers all paths.
        let prefix = LoosePath::read(&spec.path).unwrap_or(LoosePath { segments: Vec::new() });
        Self { spec: spec.clone(), prefix }
    }
}

/// A request, and the route that it has matched.
pub(crate) struct MatchedRequest<'a> {
    route: &'a HttpRoute,
    host: &'a str,
    path: Vec<LoosePath>,
    /// The path that the task gets, if the route strips its prefix.
    stripped_path: Option<Vec<LoosePath>>,
}

impl<'a> MatchedRequest<'a> {
    /// `rest` is the path after the prefix of the route.
    pub(crate) fn new(
        route: &'a HttpRoute,
        host: &'a str,
        path: &str,
        rest: &str,
    ) -> Result<Self, ProxyAnswer> {
        let stripped_path = route.strip.then(|| LoosePath::readings(rest)).transpose()?;
        Ok(Self { route, host, path: LoosePath::readings(path)?, stripped_path })
    }

    /// Returns whether the request must satisfy the restrictions of a route of the same service.
    pub(crate) fn falls_under(&self, restricted: &RestrictedRoute) -> bool {
        let RestrictedRoute { spec, prefix } = restricted;
        if spec.host != self.host && spec.host != self.route.host {
            return false;
        }

        let below =
            self.route.path.strip_prefix(&spec.path).filter(|_| spec.host == self.route.host);
        if below == Some("") {
            return true;
        }
        // A route with a longer path, such as `/admin/webhook`, is an exception that the operator has made.
        let is_exception = below.is_some_and(|below| below.starts_with('/'));
        let has_prefix =
            |readings: &[LoosePath]| readings.iter().any(|path| path.starts_with(prefix));

        // With a route that strips `/api`, the task gets `/admin` for `/api/admin`. A restriction of the whole host has
        // no path of its own that the task could confuse.
        let shares_paths = self.route.target == spec.target && !spec.strip && !spec.path.is_empty();
        let reaches_it_stripped =
            shares_paths && self.stripped_path.as_deref().is_some_and(has_prefix);

        (has_prefix(&self.path) && !is_exception) || reaches_it_stripped
    }
}
