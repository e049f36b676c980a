//! Reads from the store what the plan of a deployment or a rollback needs.

use std::collections::{BTreeMap, BTreeSet};

use actors_placement::succession::is_required_by_default;
use actors_state::store::View;
use prost_types::Timestamp;
use protocol::{
    objects::unix_nanos,
    swarm::{RolloutStep, Stack},
    wire::ServiceSpec,
};
use rollout::plan::{ClusterFacts, Executor};

use super::{content, data_snapshot, observe};

/// Returns the cluster around a stack. Only a deployment with facts also needs tasks, and adds them.
pub(super) fn take<'v>(view: &'v View, stack: &str, now: Timestamp) -> ClusterFacts<'v> {
    let mut cluster = ClusterFacts::default();

    cluster.running = observe::running(view, stack);
    cluster.last_written = last_written(view, stack);
    cluster.specs = view.services().map(|service| &*service.spec).collect();
    cluster.nodes = view.nodes().map(|node| &**node).collect();
    cluster.mounted_files = view.state(stack).unwrap_or_default();
    cluster.data = data_snapshot::take(view, stack);
    cluster.is_required_by_default = is_required_by_default(view);
    cluster.executor = Executor::among(view.nodes().map(|node| &**node));
    cluster.unix_nanos = unix_nanos(&now);

    cluster
}

/// Returns the specs of the newest revision for the services that have got a newer spec since their step.
fn last_written(view: &View, name: &str) -> BTreeMap<String, ServiceSpec> {
    let stack: Stack = view.state(name).unwrap_or_default();

    // An automatic rollback of a service restores a lower version, so it does not count.
    let is_changed = |step: &&RolloutStep| {
        let is_complete = step.is_done && step.takes_routes_from.is_empty();
        let service = observe::service(view, step);
        is_complete && service.is_some_and(|service| service.spec_version > Some(step.spec_version))
    };
    let changed =
        BTreeSet::from_iter(stack.steps.iter().filter(is_changed).map(|step| &*step.name));

    let Some(newest) = stack.revisions.first().filter(|_| !changed.is_empty()) else {
        return BTreeMap::new();
    };
    let stored = content::load(view, name, newest).unwrap_or_default();

    let specs = content::specs(&stored).filter(|spec| changed.contains(spec.name()));
    specs.map(|spec| (spec.name().to_owned(), spec.clone())).collect()
}
