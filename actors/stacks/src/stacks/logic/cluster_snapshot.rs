//! Reads from the store what the plan of a deployment or a rollback needs.

use actors_placement::succession::is_required_by_default;
use actors_state::store::View;
use prost_types::Timestamp;
use protocol::objects::unix_nanos;
use rollout::plan::{ClusterFacts, Executor};

use super::{data_snapshot, last_written, observe};

/// Returns the cluster around a stack. Only a deployment with facts also needs tasks, and adds them.
pub(super) fn take<'v>(view: &'v View, stack: &str, now: Timestamp) -> ClusterFacts<'v> {
    let mut cluster = ClusterFacts::default();

    cluster.running = observe::running(view, stack);
    cluster.last_written = last_written::of_changed_services(view, stack);
    cluster.specs = view.services().map(|service| &*service.spec).collect();
    cluster.nodes = view.nodes().map(|node| &**node).collect();
    cluster.mounted_files = view.state(stack).unwrap_or_default();
    cluster.data = data_snapshot::take(view, stack);
    cluster.is_required_by_default = is_required_by_default(view);
    cluster.executor = Executor::among(view.nodes().map(|node| &**node));
    cluster.unix_nanos = unix_nanos(&now);

    cluster
}
