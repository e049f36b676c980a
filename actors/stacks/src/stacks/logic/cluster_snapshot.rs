//! Reads from the store what the plan of a deployment or a rollback needs.

use actors_placement::succession::is_required_by_default;
use actors_state::store::View;
use prost_types::Timestamp;
use protocol::objects::unix_nanos;
use rollout::plan::ClusterFacts;

use super::{data_snapshot, last_written, observe};

/// Returns the cluster around a stack. Only a deployment with facts also needs tasks, and adds them.
pub(super) fn take<'v>(view: &'v View, stack: &str, now: Timestamp) -> ClusterFacts<'v> {
    ClusterFacts {
        running: observe::running(view, stack),
        last_written: last_written::of_changed_services(view, stack),
        specs: view.services().map(|service| &*service.spec).collect(),
        nodes: view.nodes().map(|node| &**node).collect(),
        mounted_files: view.state(stack).unwrap_or_default(),
        data: data_snapshot::take(view, stack),
        is_required_by_default: is_required_by_default(view),
        unix_nanos: unix_nanos(&now),
        ..Default::default()
    }
}
