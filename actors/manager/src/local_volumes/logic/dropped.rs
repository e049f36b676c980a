//! Warns when an update has taken a volume away from a service, as a renamed volume in a compose file does.

use actors_placement::bindings::{MAIN, binding};
use actors_state::store::View;
use protocol::objects::Service;

/// Returns a warning for each volume that a service wrote to before its last update, and no longer mounts.
pub(crate) fn warnings(view: &View, service: &Service) -> Vec<String> {
    let previous = service.previous_spec.as_ref().and_then(|spec| spec.task.as_ref());
    let Some(previous) = previous else { return Vec::new() };
    let Some(current) = service.spec.container() else { return Vec::new() };

    let mut warnings = Vec::new();
    for old in previous.binding_mounts().filter(|mount| !mount.readonly) {
        if current.mounts.iter().any(|mount| mount.source == old.source) {
            continue;
        }
        // Without a binding, the volume was never used, or an admin has deleted or released it.
        let Some(bound) = binding(view, &old.source, MAIN) else { continue };

        warnings.push(format!(
            "since the last update, {} no longer has the data of volume {}, which stays on {}: \
             mount that volume again if the data is needed",
            old.target,
            old.source,
            view.node_name(&bound.node_id)
        ));
    }
    warnings
}
