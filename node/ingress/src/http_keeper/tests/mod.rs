//! Tests of the keeper.

mod actor;
mod decisions;

use protocol::swarm::{HttpService, HttpTable};

/// Returns the table of a cluster with routes, for a node that does not listen for clients.
fn table_with_a_service() -> HttpTable {
    HttpTable { services: [("web".into(), HttpService::default())].into(), ..Default::default() }
}
