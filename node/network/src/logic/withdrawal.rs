//! Takes the dead and unhealthy tasks of this machine out of its pools and names, without a leader.

use protocol::swarm::{NetworkUpdate, overlay_endpoint::State};

/// Whether a task gets new connections in any network.
pub(crate) fn is_serving(networks: &NetworkUpdate, task_id: &str) -> bool {
    let overlays = networks.networks.values();
    let mut endpoints = overlays.filter_map(|overlay| overlay.endpoints.get(task_id));
    endpoints.any(|endpoint| endpoint.state() == State::Serving)
}

/// Gives a task no new connections. It does not become `Drained`, because only the leader knows
/// whether the other machines have followed.
pub(crate) fn withdraw(networks: &mut NetworkUpdate, task_id: &str) {
    for overlay in networks.networks.values_mut() {
        if let Some(endpoint) = overlay.endpoints.get_mut(task_id)
            && endpoint.state() == State::Serving
        {
            endpoint.set_state(State::Draining);
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::swarm::{Overlay, OverlayEndpoint};

    use super::*;

    #[test]
    fn withdrawal_changes_only_a_serving_endpoint_of_its_task() {
        let endpoints =
            [("dead", State::Serving), ("drained", State::Drained), ("other", State::Serving)];
        let endpoints = endpoints.map(|(id, state)| {
            (id.to_owned(), OverlayEndpoint { state: state.into(), ..Default::default() })
        });
        let overlay = Overlay { endpoints: endpoints.into(), ..Default::default() };
        let mut update =
            NetworkUpdate { networks: [("n".to_owned(), overlay)].into(), ..Default::default() };

        withdraw(&mut update, "dead");
        withdraw(&mut update, "drained");

        let states = update.networks["n"].endpoints.values().map(OverlayEndpoint::state);
        assert_eq!(Vec::from_iter(states), [State::Draining, State::Drained, State::Serving]);
    }
}
