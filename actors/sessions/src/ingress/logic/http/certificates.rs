//! The certificates and private keys of hosts, and which nodes get them.

use std::{cell::LazyCell, collections::BTreeMap, mem};

use actors_state::store::View;
use protocol::{
    defaults::SHARED_NAME_LABEL,
    id::NodeId,
    objects::Secret,
    swarm::{HostCertificate, HttpHost, HttpRoute, HttpUpdate},
};

/// The limit for a chain with its key, because those of all hosts must fit one message.
pub const PEM_BYTES_MAX: usize = 12 << 10;

/// Returns the name that all versions of a secret share.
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

/// Returns the newest version of each secret, by the name that its versions share.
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

/// Returns the data of a secret if it looks like a chain with its key, so that a route cannot send
/// any other secret to proxies.
pub fn secret_pem(secret: &Secret) -> Option<String> {
    let text = String::from_utf8_lossy(&secret.body.spec.as_ref()?.data);
    if text.len() > PEM_BYTES_MAX {
        return None;
    }

    let has_chain_and_key = text.contains("-BEGIN CERTIFICATE-") && text.contains("PRIVATE KEY-");
    has_chain_and_key.then(|| text.into_owned())
}

/// Returns the certificate and the open challenge of each host that these routes serve over TLS.
pub(super) fn host_entries<'r>(
    view: &View,
    routes: impl Iterator<Item = &'r HttpRoute>,
) -> BTreeMap<String, HttpHost> {
    // This reads all secrets of the cluster, so it waits until a route names one.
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

    /// Removes what the node must not get: the list of selected nodes, and also the settings and
    /// the keys unless it is selected.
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
