//! The notation of routes: `HOST[/PATH][:TARGET]`, or a record of `KEY=VALUE` fields. The module
//! also compares routes for conflicts, and stores them in the spec of a service.

use std::{collections::BTreeSet, fmt, str::FromStr};

use crate::{
    address, duration,
    image::is_host,
    swarm::HttpRoute,
    wire::{ServiceSpec, TaskSpec},
};

/// The limit of routes in a cluster.
pub const ROUTES_MAX: usize = 5_000;

/// The limits of DNS for a name, and for each part between its dots.
const HOST_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

const PATH_BYTES_MAX: usize = 256;
const SECRET_NAME_BYTES_MAX: usize = 64;

const ALLOWED_SUBNETS_MAX: usize = 256;

const DEFAULT_TARGET: u32 = 80;
const DEFAULT_TIMEOUT_MS: u32 = 60_000;

/// Whether a host is `localhost`, or a name or a wildcard that ends in `.localhost`.
pub fn is_under_localhost(host: &str) -> bool {
    host.rsplit('.').next() == Some("localhost")
}

/// Why a route is refused. The text continues a sentence that begins with the name of the setting.
type Invalid = &'static str;

/// Parses routes that semicolons separate.
pub fn read_routes(text: &str) -> Result<Vec<HttpRoute>, Invalid> {
    text.split(';').map(|item| item.trim().parse()).collect()
}

/// Whether a text has only ASCII letters, digits and the given punctuation.
pub(super) fn is_alphanumeric_or(text: &str, punctuation: &[u8]) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || punctuation.contains(&byte))
}

fn is_dns_label(label: &str) -> bool {
    (1..=LABEL_BYTES_MAX).contains(&label.len())
        && !label.starts_with('-')
        && !label.ends_with('-')
        && is_alphanumeric_or(label, b"-")
}

/// Returns a host name or wildcard in lower case and without a final dot, so that it has one form.
fn parse_host(text: &str) -> Result<String, Invalid> {
    let host = text.strip_suffix('.').unwrap_or(text);
    let domain = host.strip_prefix("*.").unwrap_or(host);

    let last_label = domain.rsplit('.').next().unwrap_or(domain);
    let is_ip_address = last_label.bytes().all(|byte| byte.is_ascii_digit());
    if host.len() > HOST_BYTES_MAX || is_ip_address || !domain.split('.').all(is_dns_label) {
        return Err("needs a host name such as shop.example.com or *.example.com, in ASCII and \
                    without a scheme");
    }
    Ok(host.to_ascii_lowercase())
}

/// Whether a text may stand between two slashes of a route's path. Empty segments, `.`, `..` and percent
/// escapes are refused, because they would give one path several spellings.
fn is_path_segment(segment: &str) -> bool {
    !matches!(segment, "" | "." | "..") && is_alphanumeric_or(segment, b"-._~@+")
}

/// Returns a path without its final slash, so that it has one form. The root becomes empty.
fn parse_path(text: &str) -> Result<String, Invalid> {
    let path = text.strip_suffix('/').unwrap_or(text);

    let is_well_formed = match path.strip_prefix('/') {
        Some(segments) => segments.split('/').all(is_path_segment),
        None => path.is_empty(),
    };
    if path.len() > PATH_BYTES_MAX || !is_well_formed {
        return Err("needs a path such as /api/v1, of at most 256 letters, digits and -._~@+; it \
                    includes all paths below it");
    }
    Ok(path.to_owned())
}

fn parse_target(text: &str) -> Result<u32, Invalid> {
    match text.parse() {
        Ok(port @ 1..=65_535) => Ok(port),
        _ => Err("needs a target port from 1 to 65535, as in HOST[/PATH][:TARGET]"),
    }
}

fn is_secret_name(name: &str) -> bool {
    (1..=SECRET_NAME_BYTES_MAX).contains(&name.len()) && is_alphanumeric_or(name, b"-_.")
}

/// Returns the stored form of `tls`, in which the default `auto` is empty.
fn parse_tls(text: &str) -> Result<String, Invalid> {
    let names_secret = text.strip_prefix("secret:").is_some_and(is_secret_name);
    if text == "auto" {
        Ok(String::new())
    } else if text == "off" || text == "local" || names_secret {
        Ok(text.to_owned())
    } else {
        Err("needs auto, off, local or secret:NAME for tls")
    }
}

/// Parses a timeout such as `90s` to milliseconds. Fractions of a millisecond are refused, because they
/// could be rounded to 0, which means no timeout.
fn parse_timeout_ms(text: &str) -> Result<u32, Invalid> {
    let invalid = "needs a timeout such as 90s, or 0 for none";
    let nanos_per_milli = 1_000_000;

    let nanos = duration::nanoseconds(text).ok_or(invalid)?;
    if nanos % nanos_per_milli != 0 {
        return Err(invalid);
    }
    u32::try_from(nanos / nanos_per_milli).map_err(|_| invalid)
}

fn parse_redirect(text: &str) -> Result<String, Invalid> {
    if matches!(text, "true" | "false" | "on" | "off" | "yes" | "no") {
        return Err("needs another host for redirect; only tls=off serves a host over plain HTTP");
    }

    let host = parse_host(text).ok().filter(|host| !host.starts_with('*'));
    host.ok_or("needs a host name such as example.com for redirect, without a scheme or a path")
}

/// Parses subnets and addresses that spaces separate, and returns them as subnets.
fn parse_allowed(text: &str) -> Result<Vec<String>, Invalid> {
    let subnets: Option<Vec<_>> = text.split_whitespace().map(address::subnet).collect();
    match subnets {
        Some(subnets) if (1..=ALLOWED_SUBNETS_MAX).contains(&subnets.len()) => {
            Ok(subnets.iter().map(ToString::to_string).collect())
        }
        Some(_) | None => Err("needs 1 to 256 subnets for allow, such as \"10.0.0.0/8 192.0.2.7\""),
    }
}

fn parse_auth(text: &str) -> Result<String, Invalid> {
    let name = text.strip_prefix("secret:").filter(|name| is_secret_name(name));
    name.map(str::to_owned)
        .ok_or("needs secret:NAME for auth, with an htpasswd file in that secret")
}

/// Whether `pattern` is a wildcard that matches `host`. The star stands for exactly one label.
pub(super) fn is_wildcard_for(pattern: &str, host: &str) -> bool {
    let Some(domain) = pattern.strip_prefix("*.") else { return false };
    host.split_once('.').is_some_and(|(_first_label, parent)| parent == domain)
}

impl HttpRoute {
    /// Sets the fields that `HOST[/PATH][:TARGET]` names.
    fn read_short_form(&mut self, text: &str) -> Result<(), Invalid> {
        // A URL is not split at its colon, so that it gets the error about the scheme.
        let (name, target) = match text.rsplit_once(':') {
            Some((name, target)) if !text.contains("://") => (name, Some(target)),
            _ => (text, None),
        };
        let path_start = name.find('/').unwrap_or(name.len());
        let (host, path) = name.split_at(path_start);

        self.host = parse_host(host)?;
        self.path = parse_path(path)?;
        if let Some(target) = target {
            self.target = parse_target(target)?;
        }
        Ok(())
    }

    /// Sets the fields that a record such as `host=a.test,path=/api,strip` names.
    fn read_record(&mut self, text: &str) -> Result<(), Invalid> {
        let mut seen_keys = BTreeSet::new();
        for field in text.split(',') {
            let (key, value) = match field.split_once('=') {
                Some(pair) => pair,
                // A switch needs no value. Any other bare key gets an empty value for `set_field` to judge.
                None if matches!(field, "affinity" | "compress" | "strip" | "prefix_redirects") => {
                    (field, "true")
                }
                None => (field, ""),
            };
            self.set_field(key, value)?;
            if !seen_keys.insert(key) {
                return Err("has a key twice: write one record for each route");
            }
        }

        // A record without a host gets the same error as one with an invalid host.
        parse_host(&self.host)?;
        if self.redirect == self.host {
            return Err(
                "needs another host for redirect; plain HTTP is redirected to HTTPS anyway",
            );
        }
        Ok(())
    }

    /// Checks and stores one `KEY=VALUE` field of a record.
    fn set_field(&mut self, key: &str, value: &str) -> Result<(), Invalid> {
        match key {
            "host" => self.host = parse_host(value)?,
            "path" => self.path = parse_path(value)?,
            "target" => self.target = parse_target(value)?,
            "tls" => self.tls = parse_tls(value)?,
            "protocol" => self.set_protocol(value)?,
            "strip" => self.strip = value.parse().map_err(|_| "needs true or false for strip")?,
            "prefix_redirects" => {
                self.prefix_redirects =
                    value.parse().map_err(|_| "needs true or false for prefix_redirects")?
            }
            "timeout" => self.timeout_ms = parse_timeout_ms(value)?,
            "affinity" => {
                self.affinity = value.parse().map_err(|_| "needs true or false for affinity")?
            }
            "compress" => {
                self.compress = value.parse().map_err(|_| "needs true or false for compress")?
            }
            "redirect" => self.redirect = parse_redirect(value)?,
            "allow" => self.allow = parse_allowed(value)?,
            "auth" => self.auth_secret = parse_auth(value)?,
            _ => {
                return Err(
                    "has an unknown key: use host, path, target, tls, protocol, strip, prefix_redirects, \
                     timeout, affinity, compress, redirect, allow and auth; spaces separate the subnets of allow",
                );
            }
        }
        Ok(())
    }

    fn set_protocol(&mut self, name: &str) -> Result<(), Invalid> {
        if !matches!(name, "http" | "https" | "h2c" | "h2") {
            return Err("needs http, https, h2c or h2 for protocol");
        }

        self.h2c = matches!(name, "h2c" | "h2");
        self.task_tls = matches!(name, "https" | "h2");
        Ok(())
    }

    /// Returns the host and path, which identify a route in the cluster.
    pub fn name(&self) -> String {
        format!("{}{}", self.host, self.path)
    }

    /// Whether clients must use HTTPS.
    pub fn has_tls(&self) -> bool {
        self.tls != "off"
    }

    /// Returns the name of the secret that holds the route's certificate.
    pub fn secret(&self) -> Option<&str> {
        self.tls.strip_prefix("secret:")
    }

    /// Returns the name of the secret with the route's htpasswd file.
    pub fn password_secret(&self) -> Option<&str> {
        Some(self.auth_secret.as_str()).filter(|name| !name.is_empty())
    }

    /// Returns the names of all secrets that the route uses.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        self.secret().into_iter().chain(self.password_secret())
    }

    /// Whether only the local authority signs the route's certificate.
    pub fn is_signed_locally(&self) -> bool {
        self.tls == "local"
    }

    /// Whether the proxy answers all requests with a redirect.
    pub fn is_redirect(&self) -> bool {
        !self.redirect.is_empty()
    }

    /// Whether only some clients may use the route.
    pub fn is_restricted(&self) -> bool {
        !self.allow.is_empty() || !self.auth_secret.is_empty()
    }

    /// Whether only clients on the node that gets the request may use the route. A name under `localhost` promises that,
    /// unless `allow` names the clients.
    pub fn admits_only_own_node(&self) -> bool {
        is_under_localhost(&self.host) && self.allow.is_empty()
    }

    /// Whether two routes have the same host, path and TLS setting. Only these fields can conflict with
    /// a route of another service.
    pub fn has_same_claim(&self, other: &Self) -> bool {
        (&self.host, &self.path, &self.tls) == (&other.host, &other.path, &other.tls)
    }

    /// Whether some name matches the hosts of both routes.
    pub fn shares_host(&self, other: &Self) -> bool {
        self.host == other.host
            || is_wildcard_for(&self.host, &other.host)
            || is_wildcard_for(&other.host, &self.host)
    }
}

impl FromStr for HttpRoute {
    type Err = Invalid;

    /// Parses `shop.test/api:3000` or `host=shop.test,target=3000`. Only a record can contain `=`,
    /// which tells the forms apart. Omitted fields get their defaults.
    fn from_str(text: &str) -> Result<Self, Invalid> {
        let mut route =
            Self { target: DEFAULT_TARGET, timeout_ms: DEFAULT_TIMEOUT_MS, ..Self::default() };
        if text.contains('=') {
            route.read_record(text)?;
        } else {
            route.read_short_form(text)?;
        }
        Ok(route)
    }
}

impl fmt::Display for HttpRoute {
    /// Writes the short form if it can express the route, and a record otherwise.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            host,
            path,
            target,
            tls,
            h2c,
            task_tls,
            strip,
            prefix_redirects,
            timeout_ms,
            affinity,
            compress,
            redirect,
            allow,
            auth_secret,
        } = self;

        let mut options = String::new();
        if !tls.is_empty() {
            options += &format!(",tls={tls}");
        }
        options += match (h2c, task_tls) {
            (false, false) => "",
            (false, true) => ",protocol=https",
            (true, false) => ",protocol=h2c",
            (true, true) => ",protocol=h2",
        };
        if *strip {
            options += ",strip=true";
        }
        if *prefix_redirects {
            options += ",prefix_redirects=true";
        }
        if *timeout_ms != DEFAULT_TIMEOUT_MS {
            options += &format!(",timeout={timeout_ms}ms");
        }
        if *affinity {
            options += ",affinity=true";
        }
        if *compress {
            options += ",compress=true";
        }
        if !redirect.is_empty() {
            options += &format!(",redirect={redirect}");
        }
        if !allow.is_empty() {
            options += &format!(",allow={}", allow.join(" "));
        }
        if !auth_secret.is_empty() {
            options += &format!(",auth=secret:{auth_secret}");
        }

        if options.is_empty() {
            write!(f, "{host}{path}:{target}")
        } else if path.is_empty() {
            write!(f, "host={host},target={target}{options}")
        } else {
            write!(f, "host={host},path={path},target={target}{options}")
        }
    }
}

impl ServiceSpec {
    /// Replaces the routes of the service. Any change of the task spec replaces the tasks, so the task
    /// spec gets only the set of target ports: a new host or path then leaves the tasks running.
    pub fn set_http(&mut self, routes: Vec<HttpRoute>) {
        let forwarding = routes.iter().filter(|route| !route.is_redirect());
        let targets = BTreeSet::from_iter(forwarding.map(|route| route.target));
        self.task.get_or_insert_default().http_targets = Vec::from_iter(targets);
        self.http = routes;
    }
}

impl TaskSpec {
    /// Whether the task is a container with routes, which proxies reach through the ingress
    /// network.
    pub fn is_proxied_container(&self) -> bool {
        !self.http_targets.is_empty()
            && self.container().is_some_and(|container| !is_host(&container.image))
    }
}
