//! The settings of the cluster for routes. They are stored as the texts of their flags.

use ipnet::IpNet;

use super::{authority, route::is_alphanumeric_or};
use crate::{
    address::subnet,
    constraint::Constraint,
    objects::Node,
    swarm::{HttpRoute, HttpSettings},
};

const DEFAULT_HTTP_PORT: u16 = 80;
const DEFAULT_HTTPS_PORT: u16 = 443;

/// Returns the URL of the ACME directory that a value of `--acme` names.
pub(crate) fn directory(text: &str) -> Option<&str> {
    authority::named_directory(text).or(is_plain_https_url(text).then_some(text))
}

/// Whether a text is an HTTPS URL without credentials, query or fragment.
fn is_plain_https_url(text: &str) -> bool {
    let Some(rest) = text.strip_prefix("https://") else { return false };
    !rest.is_empty() && is_alphanumeric_or(rest, b"-._~/:[]%")
}

/// Whether a text looks like a single email address.
pub(crate) fn is_email(text: &str) -> bool {
    let Some((user, domain)) = text.split_once('@') else { return false };
    let is_one_word = text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',');
    is_one_word && !user.is_empty() && domain.contains('.')
}

/// Parses the ports for HTTP and HTTPS, such as `80,443`.
pub(crate) fn ports(text: &str) -> Option<[u16; 2]> {
    let (http, https) = text.split_once(',')?;
    let http: u16 = http.parse().ok()?;
    let https: u16 = https.parse().ok()?;

    let are_usable = http != 0 && https != 0 && http != https;
    are_usable.then_some([http, https])
}

/// Parses the constraint that selects the nodes which listen for HTTP, and so get the private keys of
/// certificates. Only attributes that managers control are allowed: a node chooses its own host name
/// and engine labels, and could use them to select itself.
pub(crate) fn constraint(text: &str) -> Option<Constraint> {
    let trusted_keys = ["node.role", "node.id", "node.labels."];
    if !trusted_keys.iter().any(|key| text.starts_with(key)) {
        return None;
    }
    Constraint::parse_all(&[text.to_owned()]).ok()?.pop()
}

/// Parses subnets and single addresses that commas separate.
pub(crate) fn subnets(text: &str) -> Option<Vec<IpNet>> {
    text.split(',').map(str::trim).map(subnet).collect()
}

impl HttpSettings {
    /// Returns the URL of the ACME directory that issues the certificate of `host`; `None` if the
    /// cluster's local authority issues it. Names under `localhost` always get `None`, because no challenge can prove
    /// control of them. So do private names under a public authority.
    pub fn directory_for(&self, host: &str) -> Option<&str> {
        if super::route::is_under_localhost(host) {
            return None;
        }
        directory(&self.acme).filter(|directory| !authority::refuses_private_name(directory, host))
    }

    /// Returns the ports for HTTP and HTTPS, in that order.
    pub fn port_numbers(&self) -> [u16; 2] {
        ports(&self.ports).unwrap_or([DEFAULT_HTTP_PORT, DEFAULT_HTTPS_PORT])
    }

    /// Whether the setting `http-nodes` lets a node accept HTTP requests, and so get the private keys of
    /// certificates. Without a constraint all nodes do; with an invalid one, none does.
    pub fn selects(&self, node: &Node) -> bool {
        self.nodes.is_empty() || constraint(&self.nodes).is_some_and(|rule| rule.matches(node))
    }

    /// Returns the subnets of the clients whose forwarding headers the proxy keeps.
    pub fn trusted_subnets(&self) -> Vec<IpNet> {
        subnets(&self.trusted_proxies).unwrap_or_default()
    }

    /// Whether a trusted proxy must begin each connection with a header of the PROXY protocol.
    pub fn requires_proxy_header(&self) -> bool {
        self.proxy_protocol == "required"
    }

    /// Returns the address of a route for a browser, without the default port of its scheme.
    pub fn url(&self, route: &HttpRoute) -> String {
        let HttpRoute { host, path, .. } = route;
        let [http_port, https_port] = self.port_numbers();

        match route.has_tls() {
            true if https_port == DEFAULT_HTTPS_PORT => format!("https://{host}{path}"),
            true => format!("https://{host}:{https_port}{path}"),
            false if http_port == DEFAULT_HTTP_PORT => format!("http://{host}{path}"),
            false => format!("http://{host}:{http_port}{path}"),
        }
    }
}
