//! Which tasks this machine keeps out of its pools and names, without a leader: its own dead and unhealthy tasks, and
//! those of machines that do not answer.

use std::collections::{BTreeMap, BTreeSet};

use protocol::swarm::{NetworkUpdate, Overlay, OverlayEndpoint, overlay_endpoint::State};

/// After how many missed pings in a row a machine is unreachable, and after how many answers it is back.
const MISSES_MAX: u32 = 5;
const ANSWERS_MIN: u32 = 2;

/// What the pings have shown of another machine.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reachability {
    pub(crate) is_lost: bool,
    /// How many results in a row have said the opposite.
    contradictions: u32,
}

impl Reachability {
    pub(crate) fn record(&mut self, has_answered: bool) {
        self.contradictions =
            if has_answered == self.is_lost { self.contradictions + 1 } else { 0 };

        let limit = if self.is_lost { ANSWERS_MIN } else { MISSES_MAX };
        if self.contradictions >= limit {
            *self = Self { is_lost: !self.is_lost, contradictions: 0 };
        }
    }
}

/// Returns the other machines that have tasks, each with the VXLAN ID of a router that leads there.
pub(crate) fn peers_with_tasks(networks: &NetworkUpdate) -> BTreeMap<u32, u32> {
    let mut peers = BTreeMap::new();
    for overlay in networks.networks.values() {
        let Some(settings) = &overlay.settings else { continue };
        let serving =
            overlay.endpoints.values().filter(|endpoint| endpoint.state() == State::Serving);
        peers.extend(serving.map(|endpoint| (endpoint.host, settings.vxlan_id)));
    }

    peers.remove(&networks.host);
    peers
}

/// Returns the tasks on lost machines whose service has another task. The pings may be wrong, so they empty no pool.
pub(crate) fn unreachable_tasks(
    networks: &NetworkUpdate,
    withdrawn: &[String],
    is_lost: impl Fn(u32) -> bool,
) -> BTreeSet<String> {
    let endpoints = networks.networks.values().flat_map(|overlay| &overlay.endpoints);
    let serving = endpoints
        .filter(|(id, endpoint)| endpoint.state() == State::Serving && !withdrawn.contains(id));
    let (lost, reachable): (Vec<_>, Vec<_>) =
        serving.partition(|(_, endpoint)| is_lost(endpoint.host));

    let served = BTreeSet::from_iter(reachable.iter().map(|(_, endpoint)| &endpoint.service_id));
    let dispensable =
        lost.into_iter().filter(|(_, endpoint)| served.contains(&endpoint.service_id));
    dispensable.map(|(id, _)| id.clone()).collect()
}

/// Whether neither a task nor any other takes its new clients. Another service may share one of its `aliases`.
pub(crate) fn is_last_to_leave(
    networks: &NetworkUpdate,
    task_id: &str,
    aliases: &[String],
) -> bool {
    networks.networks.values().all(|overlay| match overlay.endpoints.get(task_id) {
        Some(own) => !has_task_for_clients(overlay, &own.service_id, aliases),
        None => true,
    })
}

fn has_task_for_clients(overlay: &Overlay, service_id: &str, aliases: &[String]) -> bool {
    let shares_alias = |task: &OverlayEndpoint| {
        let service = overlay.services.get(&task.service_id);
        service.is_some_and(|service| service.names.iter().any(|name| aliases.contains(name)))
    };

    let mut available = overlay
        .endpoints
        .values()
        .filter(|task| task.state() == State::Serving || task.is_fallback);
    available.any(|task| task.service_id == service_id || shares_alias(task))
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
    use protocol::swarm::OverlayService;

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

    #[test]
    fn five_misses_lose_a_machine_and_two_answers_bring_it_back() {
        let mut peer = Reachability::default();

        let verdicts = "----+-----+-++".chars().map(|ping| {
            peer.record(ping == '+');
            if peer.is_lost { 'L' } else { '.' }
        });

        assert_eq!(String::from_iter(verdicts), ".........LLLL.");
    }

    #[test]
    fn lost_machine_keeps_the_last_task_of_a_service() {
        let endpoints = [("web.1", "web", 1), ("web.2", "web", 2), ("db.1", "db", 2)].map(
            |(id, service, host)| {
                let endpoint = OverlayEndpoint {
                    service_id: service.into(),
                    host,
                    state: State::Serving.into(),
                    ..Default::default()
                };
                (id.to_owned(), endpoint)
            },
        );
        let overlay = Overlay { endpoints: endpoints.into(), ..Default::default() };
        let update =
            NetworkUpdate { networks: [("n".to_owned(), overlay)].into(), ..Default::default() };

        assert_eq!(unreachable_tasks(&update, &[], |host| host == 2), ["web.2".into()].into());
        assert_eq!(unreachable_tasks(&update, &["web.1".into()], |host| host == 2), [].into());
    }

    fn task_of(service: &str, state: State) -> OverlayEndpoint {
        OverlayEndpoint { service_id: service.into(), state: state.into(), ..Default::default() }
    }

    /// Asks about a task of the removed service `blue`, which shares its alias with `green`.
    fn is_last_beside(own: State, other: OverlayEndpoint) -> bool {
        let aliases = ["web".to_owned()];
        let green = OverlayService { names: aliases.to_vec(), ..Default::default() };
        let overlay = Overlay {
            endpoints: [("own".into(), task_of("blue", own)), ("other".into(), other)].into(),
            services: [("green".into(), green)].into(),
            ..Default::default()
        };

        let update =
            NetworkUpdate { networks: [("n".into(), overlay)].into(), ..Default::default() };
        is_last_to_leave(&update, "own", &aliases)
    }

    #[test]
    fn task_is_the_last_to_leave_if_its_clients_have_no_other() {
        assert!(is_last_beside(State::Draining, task_of("blue", State::Routed)));
        assert!(is_last_beside(State::Draining, task_of("blue", State::Draining)));
        assert!(is_last_beside(State::Draining, task_of("db", State::Serving)));
    }

    #[test]
    fn task_is_not_the_last_to_leave_while_any_takes_its_clients() {
        let starting = OverlayEndpoint { is_fallback: true, ..task_of("blue", State::Routed) };

        assert!(!is_last_beside(State::Serving, task_of("blue", State::Routed)));
        assert!(!is_last_beside(State::Draining, task_of("blue", State::Serving)));
        assert!(!is_last_beside(State::Draining, task_of("green", State::Serving)));
        assert!(!is_last_beside(State::Draining, starting));
    }
}
