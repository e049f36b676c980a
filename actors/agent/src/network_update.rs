//! How updates change the networks of a node. A complete update is also the state of a node.

use protocol::swarm::{NetworkUpdate, Overlay};

/// Applies an update of the leader to the networks of a node.
pub fn apply_update(state: &mut NetworkUpdate, update: NetworkUpdate) {
    if update.complete {
        state.networks.clear();
    }
    // A partial update has settings only if they have changed.
    if update.complete || update.settings.is_some() {
        state.settings = update.settings;
    }
    state.version = update.version;
    state.complete = true;
    state.host = update.host;

    for id in &update.removed_networks {
        state.networks.remove(id);
    }
    for (id, change) in update.networks {
        apply_change(state.networks.entry(id).or_default(), change);
    }
}

fn apply_change(network: &mut Overlay, change: Overlay) {
    if change.settings.is_some() {
        network.settings = change.settings;
    }
    for id in &change.removed_services {
        network.services.remove(id);
    }
    for id in &change.removed_endpoints {
        network.endpoints.remove(id);
    }
    network.services.extend(change.services);
    network.endpoints.extend(change.endpoints);
}
