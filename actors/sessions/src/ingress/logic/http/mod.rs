//! The table for proxies that the leader derives from the store.

mod certificates;
mod services;
mod table;

use actors_state::store::View;
use protocol::swarm::HttpSettings;

pub(in crate::ingress) use self::{certificates::KeyFilter, table::ClusterTable};
pub use self::{
    certificates::{PEM_BYTES_MAX, newest_secrets, secret_pem, shared_name},
    services::serving_tasks,
};

/// Returns the cluster's settings for HTTP routes, or their defaults.
pub fn settings(view: &View) -> HttpSettings {
    view.default_cluster().and_then(|cluster| cluster.spec.http.clone()).unwrap_or_default()
}
