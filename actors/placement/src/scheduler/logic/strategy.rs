//! The strategy that orders the nodes that can run a task.

use actors_state::store::View;
use protocol::swarm::PlacementStrategy;

/// Whether tasks fill one node after the other. `own` is the strategy of their service, which comes
/// before that of the cluster.
pub fn is_packed(view: &View, own: PlacementStrategy) -> bool {
    let of_cluster = || {
        let settings = view.default_cluster()?.spec.orchestration.as_ref()?;
        Some(settings.strategy())
    };
    let strategy = match own {
        PlacementStrategy::Default => of_cluster().unwrap_or_default(),
        PlacementStrategy::Spread | PlacementStrategy::Binpack => own,
    };
    strategy == PlacementStrategy::Binpack
}
