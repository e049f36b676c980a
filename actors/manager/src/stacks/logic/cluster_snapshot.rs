//! Reads from the store what the plan of a deployment or a rollback needs.

use actors_placement::succession::is_required_by_default;
use actors_state::store::View;
use prost_types::Timestamp;
use protocol::{compose_project::PLANS_FEATURE, features, objects::unix_nanos, wire::NodeRole};
use rollout::plan::{ClusterFacts, Executor};

use super::observe;

/// Returns the cluster around a stack. Only a deployment with facts also needs tasks, and adds them.
pub(super) fn take<'v>(view: &'v View, stack: &str, now: Timestamp) -> ClusterFacts<'v> {
    let mut cluster = ClusterFacts::default();

    cluster.running = observe::running(view, stack);
    cluster.specs = view.services().map(|service| &*service.spec).collect();
    cluster.nodes = view.nodes().map(|node| &**node).collect();
    cluster.mounted_files = view.state(stack).unwrap_or_default();
    cluster.is_required_by_default = is_required_by_default(view);
    cluster.executor = executor(view);
    cluster.unix_nanos = unix_nanos(&now);

    cluster
}

/// Returns who could execute a plan. A manager that has not described itself yet is taken to be recent.
fn executor(view: &View) -> Executor {
    let managers = view.nodes().filter(|node| node.role == NodeRole::Manager as i32);
    let mut descriptions = managers.filter_map(|node| node.description.as_ref());

    let are_recent =
        descriptions.all(|manager| features::contains(manager.features(), PLANS_FEATURE));
    if are_recent { Executor::AnyManager } else { Executor::LeaderOnly }
}
