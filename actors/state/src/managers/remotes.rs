//! The managers that a node knows, and the selection of the next one to connect to.

use std::{collections::BTreeMap, str::FromStr};

use protocol::{address::Address, id::NodeId, wire};

/// The initial weight of a manager.
const WEIGHT: f64 = 10.0;
/// The weights of an observation: the manager has registered this node; it could not be reached, or
/// a session with it has ended.
const SUCCESS: f64 = 10.0;
const FAILURE: f64 = -10.0;
/// The maximum distance of a weight from zero.
const WEIGHT_MAX: f64 = 256.0;
/// The share of the newest observation in a weight.
const SMOOTHING_FACTOR: f64 = 0.5;
/// Added to each weight in a selection, so that a manager without weight can be selected: it may
/// have recovered.
const WEIGHT_BIAS: f64 = 0.001;

/// The address of a manager. Its node is unknown if only the address was configured.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Remote {
    /// The node ID; empty if it is unknown.
    pub node_id: NodeId,
    /// The address that nodes connect to.
    pub addr: String,
}

/// The result of an attempt to use a manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Observation {
    /// It has registered this node.
    Success,
    /// It could not be reached, or a session with it has ended.
    Failure,
}

/// The known managers. The weight of each one determines how likely it is selected.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Remotes {
    weights: BTreeMap<Remote, f64>,
    /// The managers that have failed since any manager last succeeded, the latest failure last.
    failed: Vec<Remote>,
}

impl Remotes {
    /// Creates the remotes with initial weights.
    pub fn new(known: impl IntoIterator<Item = Remote>) -> Self {
        Self {
            weights: known.into_iter().map(|remote| (remote, WEIGHT)).collect(),
            failed: Vec::new(),
        }
    }

    /// Returns the known managers, ordered by node ID.
    pub fn known(&self) -> impl Iterator<Item = &Remote> {
        self.weights.keys()
    }

    /// Selects a manager; the probability grows with its weight. `draw` is uniform in [0, 1). The
    /// node itself is never selected: if its own manager could answer, no other one would be needed.
    pub fn select(&self, own: &NodeId, draw: f64) -> Option<&Remote> {
        let others = || self.weights.iter().filter(|(remote, _)| remote.node_id != *own);
        let all: f64 = others().map(|(_, weight)| share(*weight)).sum();
        let mut left = draw * all;
        let chosen = others().find(|(_, weight)| {
            left -= share(**weight);
            left < 0.0
        });
        // Rounding errors may leave a small remainder.
        chosen.or_else(|| others().next_back()).map(|(remote, _)| remote)
    }

    /// Returns the managers other than `own` in the order in which to try them. The manager that
    /// the random `draw` selects comes first. Managers that have failed come last, even if
    /// selected, so that no manager is tried twice before each has had its turn.
    pub fn in_order(&self, own: &NodeId, draw: f64) -> Vec<Remote> {
        let others = self.known().filter(|remote| remote.node_id != *own);
        let mut ordered: Vec<Remote> = others.cloned().collect();

        let selected = self.select(own, draw);
        if let Some(position) = ordered.iter().position(|remote| Some(remote) == selected) {
            ordered.rotate_left(position);
        }

        // Managers without a failure have no position, so they sort first and keep their order.
        ordered.sort_by_key(|remote| self.failed.iter().position(|failed| failed == remote));
        ordered
    }

    /// Adds an address that an operator has given, unless a known manager has it. The node ID stays empty,
    /// because only a manager's list of managers tells it.
    pub fn add_address(&mut self, addr: &str) {
        if !self.known().any(|remote| remote.addr == addr) {
            self.observe(Remote { node_id: NodeId::default(), addr: addr.to_owned() }, WEIGHT);
        }
    }

    /// Records whether an attempt to use a manager has succeeded, which makes the manager more or less likely
    /// to be selected next. A manager that was dropped from the list during the attempt is ignored, so that
    /// it is not added again.
    pub fn observe_if_known(&mut self, remote: &Remote, outcome: Observation) {
        if !self.weights.contains_key(remote) {
            return;
        }

        match outcome {
            Observation::Success => {
                // `failed` only orders the attempts of one search for a working manager, and this success
                // ends the search. The lowered weights remain.
                self.failed.clear();
                self.observe(remote.clone(), SUCCESS);
            }
            Observation::Failure => {
                // The manager moves to the end, so that all others are tried before it.
                self.failed.retain(|failed| failed != remote);
                self.failed.push(remote.clone());
                self.observe(remote.clone(), FAILURE);
            }
        }
    }

    /// Replaces the known managers with the list of a manager, except for those that were only ever
    /// known by their address. A manager that the list contains without a reachable address keeps
    /// its last one. A list without any reachable address is ignored, because the node could not
    /// connect to any manager afterwards.
    pub fn update(&mut self, managers: &[wire::WeightedPeer]) {
        let named = managers.iter().filter_map(|manager| {
            let wire::Peer { node_id, addr } = manager.peer.clone()?;
            let remote = Remote { node_id: node_id.into(), addr };
            is_reachable(&remote.addr).then_some((remote, manager.weight))
        });
        let named: BTreeMap<_, _> = named.collect();
        if named.is_empty() {
            return;
        }
        // A SwarmKit manager may send no address of its own. Nodes that joined through it keep the
        // address that they used.
        let is_named = |addr: &str| named.keys().any(|remote| remote.addr == addr);
        // The leader's own agent receives the addresses as the managers advertise them.
        let is_unreachable = |node_id: &str| {
            let mut peers = managers.iter().filter_map(|manager| manager.peer.as_ref());
            peers.any(|peer| peer.node_id == node_id && !is_reachable(&peer.addr))
        };
        self.weights.retain(|remote, _| {
            let node_id = remote.node_id.as_str();
            let by_address = node_id.is_empty() && !is_named(&remote.addr);
            by_address || named.contains_key(remote) || is_unreachable(node_id)
        });
        for (remote, weight) in named {
            #[expect(clippy::cast_precision_loss, reason = "far less precision is needed")]
            self.observe(remote, weight as f64);
        }
    }

    /// Forgets the managers that are not among the members of the raft group. Those known only by their address stay.
    pub fn keep_members(&mut self, members: &[NodeId]) {
        self.weights
            .retain(|remote, _| remote.node_id.is_empty() || members.contains(&remote.node_id));
    }

    fn observe(&mut self, remote: Remote, weight: f64) {
        let weight = clip(weight);
        let smoothed = |old: &f64| clip(SMOOTHING_FACTOR * weight + (1.0 - SMOOTHING_FACTOR) * old);
        let weight = self.weights.get(&remote).map_or(weight, smoothed);
        self.weights.insert(remote, weight);
    }
}

/// Whether other nodes can connect to an address. An unspecified IP would lead to this node itself.
fn is_reachable(addr: &str) -> bool {
    Address::from_str(addr).is_ok_and(|address| !address.is_unspecified())
}

fn clip(weight: f64) -> f64 {
    weight.clamp(-WEIGHT_MAX, WEIGHT_MAX)
}

/// Returns the weight of a manager in a selection.
fn share(weight: f64) -> f64 {
    weight.max(0.0) + WEIGHT_BIAS
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remote(id: &str) -> Remote {
        Remote { node_id: id.into(), addr: format!("{id}:4242") }
    }

    fn peer(id: &str, addr: &str, weight: i64) -> wire::WeightedPeer {
        let peer = wire::Peer { node_id: id.to_owned(), addr: addr.to_owned() };
        wire::WeightedPeer { peer: Some(peer), weight }
    }

    fn weight(remotes: &Remotes, id: &str) -> Option<f64> {
        remotes.weights.get(&remote(id)).copied()
    }

    fn chosen(remotes: &Remotes, draw: f64) -> &str {
        remotes.select(&"self".into(), draw).map_or("", |remote| remote.node_id.as_str())
    }

    #[test]
    fn managers_that_have_left_the_group_are_forgotten() {
        let only_address = Remote { node_id: "".into(), addr: "seed:4242".to_owned() };
        let mut remotes = Remotes::new([remote("member"), remote("former"), only_address.clone()]);

        remotes.keep_members(&["member".into()]);

        assert_eq!(Vec::from_iter(remotes.weights.into_keys()), [only_address, remote("member")]);
    }

    #[test]
    fn observation_counts_half_and_weights_are_limited() {
        let mut remotes = Remotes::new([remote("a")]);
        for (outcome, expected) in [
            (Observation::Failure, 0.0),
            (Observation::Failure, -5.0),
            (Observation::Failure, -7.5),
            (Observation::Success, 1.25),
        ] {
            remotes.observe_if_known(&remote("a"), outcome);
            assert_eq!(weight(&remotes, "a"), Some(expected));
        }
        remotes.update(&[peer("a", "a:4242", 1 << 40), peer("b", "b:4242", -1 << 40)]);
        assert_eq!(weight(&remotes, "a"), Some(128.625), "256 is the most that is said");
        assert_eq!(weight(&remotes, "b"), Some(-256.0), "the first is taken as it is");
    }

    #[test]
    fn manager_with_a_higher_weight_is_selected_more_often() {
        let mut remotes = Remotes::new(["a", "b", "c", "self"].map(remote));
        for _ in 0..9 {
            remotes.observe_if_known(&remote("b"), Observation::Failure);
        }
        assert_eq!(
            [0.0, 0.4999, 0.5, 0.5001, 0.9999].map(|draw| chosen(&remotes, draw)),
            ["a", "a", "b", "c", "c"]
        );
        assert_eq!(chosen(&Remotes::default(), 0.5), "", "no manager is known");
        assert_eq!(chosen(&Remotes::new([remote("self")]), 0.5), "", "a node does not ask itself");
    }

    /// The random draw 0.0 always selects `a`, so only the recorded failures can bring `b` and `c` to the
    /// front.
    #[test]
    fn managers_that_fail_take_turns_whatever_is_drawn() {
        let mut remotes = Remotes::new(["a", "b", "c", "self"].map(remote));
        let same_draw = 0.0;

        for expected in ["a", "b", "c"].repeat(3) {
            let next = remotes.in_order(&"self".into(), same_draw).remove(0);
            assert_eq!(next, remote(expected));
            remotes.observe_if_known(&next, Observation::Failure);
        }
    }

    #[test]
    fn list_of_a_manager_replaces_the_known_managers() {
        let mut remotes = Remotes::new([remote("a"), remote("gone")]);
        remotes.observe_if_known(&remote("a"), Observation::Failure);
        let nowhere = ["", "0.0.0.0:4242", "[::]:4242", "4242"].map(|addr| peer("c", addr, 10));
        remotes
            .update(&[&[peer("a", "a:4242", 10), peer("b", "b:4242", 10)], &nowhere[..]].concat());
        assert_eq!(remotes.known().cloned().collect::<Vec<_>>(), ["a", "b"].map(remote));
        assert_eq!((weight(&remotes, "a"), weight(&remotes, "b")), (Some(5.0), Some(10.0)));
        let before = remotes.clone();
        remotes.update(&nowhere);
        remotes.observe_if_known(&remote("gone"), Observation::Failure);
        assert_eq!(remotes, before, "no manager on it can be reached, and the other is forgotten");
    }

    #[test]
    fn manager_listed_without_a_reachable_address_keeps_its_last_one() {
        let mut remotes = Remotes::new(["a", "b", "gone"].map(remote));
        remotes.update(&[peer("a", "a:4242", 10), peer("b", "0.0.0.0:4242", 10)]);
        assert_eq!(remotes.known().cloned().collect::<Vec<_>>(), ["a", "b"].map(remote));
    }

    #[test]
    fn manager_known_only_by_its_address_is_kept() {
        let seed = |addr: &str| Remote { node_id: NodeId::default(), addr: addr.to_owned() };
        let mut remotes = Remotes::new([seed("a:4242"), seed("b:4242"), remote("c")]);
        remotes.update(&[peer("b", "b:4242", 10)]);
        let known: Vec<_> = remotes.known().cloned().collect();
        assert_eq!(known, [seed("a:4242"), remote("b")]);
    }
}
