//! The table for proxies that the leader derives from the store.

mod certificates;
mod dns_challenges;
mod node_filter;
mod services;
mod table;

use actors_state::store::View;
use protocol::swarm::HttpSettings;

pub use self::{
    certificates::{
        PEM_BYTES_MAX, UnusableSecret, is_trusted, newest_secrets, secret_pem, shared_name,
        standing_in_wildcard,
    },
    dns_challenges::{cluster_text, service_on_dns_port},
    services::{password_file, serving_tasks},
};
pub(in crate::ingress) use self::{node_filter::NodeFilter, table::ClusterTable};

/// Returns the cluster's settings for HTTP routes, or their defaults.
pub fn settings(view: &View) -> HttpSettings {
    view.default_cluster().and_then(|cluster| cluster.spec.http.clone()).unwrap_or_default()
}
