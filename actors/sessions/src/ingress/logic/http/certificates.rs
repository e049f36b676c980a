//! The certificates and private keys of hosts, and which nodes get them.
//!
//! A *host* is the domain name in an HTTP route, and not a machine.

use std::{cell::LazyCell, collections::BTreeMap, mem};

use actors_state::store::View;
use protocol::{
    defaults::SHARED_NAME_LABEL,
    id::NodeId,
    objects::Secret,
    swarm::{HostCertificate, HttpHost, HttpRoute, HttpUpdate},
};

/// The size limit for a certificate chain with its private key. The chains and keys of all hosts must fit one message.
pub const PEM_BYTES_MAX: usize = 12 << 10;

/// Returns the name that all versions of a secret share, such as `cert` for `cert.2`. A label holds that name; a secret
/// without the label goes by its own name.
pub fn shared_name(secret: &Secret) -> &str {
    let annotations = secret.body.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    let label = annotations.and_then(|annotations| annotations.labels.get(SHARED_NAME_LABEL));
    label.map_or(secret.name(), String::as_str)
}

/// Reads the version from the name of a secret: `NAME` is the first, and `NAME.2` the second.
fn version_number(secret: &Secret) -> Option<u64> {
    match secret.name().strip_prefix(shared_name(secret))? {
        "" => Some(1),
        suffix => suffix.strip_prefix('.')?.parse().ok(),
    }
}

/// Returns the newest version of each secret, by the name that its versions share. A route uses that version,
/// so adding `cert.2` renews the certificate `cert` without a change of the service.
pub fn newest_secrets(view: &View) -> BTreeMap<&str, &Secret> {
    let mut newest: BTreeMap<&str, &Secret> = BTreeMap::new();
    for secret in view.secrets() {
        let Some(version) = version_number(secret) else { continue };
        let name = shared_name(secret);

        let newest_version = newest.get(name).copied().and_then(version_number);
        if newest_version.is_none_or(|newest| version >= newest) {
            newest.insert(name, secret);
        }
    }
    newest
}

/// Returns the data of a secret if the data looks like a certificate chain with a private key. The check keeps a route
/// from sending any other secret, such as a password, to the proxies.
pub fn secret_pem(secret: &Secret) -> Option<String> {
    let text = String::from_utf8_lossy(&secret.body.spec.as_ref()?.data);
    if text.len() > PEM_BYTES_MAX {
        return None;
    }

    let has_chain_and_key = text.contains("-BEGIN CERTIFICATE-") && text.contains("PRIVATE KEY-");
    has_chain_and_key.then(|| text.into_owned())
}

/// Returns the certificate of each host that these routes serve over TLS. It comes from the secret that the
/// route names, or else the cluster obtains it automatically. While an ACME order is open, the entry also has
/// the challenge with which proxies prove control of the host. A missing certificate is empty.
pub(super) fn host_entries<'r>(
    view: &View,
    routes: impl Iterator<Item = &'r HttpRoute>,
) -> BTreeMap<String, HttpHost> {
    // `newest_secrets` reads all secrets of the cluster, so it runs only if a route names a secret.
    let secrets = LazyCell::new(|| newest_secrets(view));

    let mut hosts = BTreeMap::new();
    for route in routes.filter(|route| route.has_tls()) {
        let entry = if let Some(name) = route.secret() {
            let pem = secrets.get(name).copied().and_then(secret_pem);
            HttpHost { pem: pem.unwrap_or_default(), challenge: String::new() }
        } else {
            let HostCertificate { pem, order, .. } = view.state(&route.host).unwrap_or_default();
            HttpHost { pem, challenge: order.unwrap_or_default().challenge }
        };
        hosts.insert(route.host.clone(), entry);
    }
    hosts
}

/// Keeps private keys out of the stream of a node that `--http-nodes` does not select (HTTP-7).
pub(in crate::ingress) struct KeyFilter {
    node: NodeId,
    /// Only complete updates say which nodes are selected, so this holds until the next one.
    is_selected: bool,
}

impl KeyFilter {
    pub(in crate::ingress) fn new(node: NodeId) -> Self {
        Self { node, is_selected: false }
    }

    /// Removes from an update what the node must not get. No node gets the list of selected nodes. A node that
    /// `--http-nodes` does not select also loses the settings and the hosts, which have the private keys.
    pub(in crate::ingress) fn apply(&mut self, update: &mut HttpUpdate) {
        let selected_nodes = mem::take(&mut update.selected_nodes);
        let table = update.changed.get_or_insert_default();

        if update.complete {
            let selects_all =
                table.settings.as_ref().is_some_and(|settings| settings.nodes.is_empty());
            self.is_selected =
                selects_all || selected_nodes.iter().any(|id| id == self.node.as_str());
        }

        if !self.is_selected {
            table.settings = None;
            table.hosts.clear();
        }
    }
}
