//! Which Docker engine is introduced to which.
//!
//! Engines exchange the addresses of containers by gossip, and join the gossip through a port of the managers.
//! A `swarmd` manager takes no part in it. It passes these connections on to another engine.

use std::net::IpAddr;

use actors_placement::scheduler::is_engine;
use actors_state::store::View;
use prost_types::Timestamp;
use protocol::{objects::Node, wire::node_status::State};

/// How long a new node may take to describe itself, in seconds.
const DESCRIPTION_SECONDS_MAX: u64 = 30;

/// The engines of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Engines {
    /// The address of each, and whether it is ready. The oldest is first.
    known: Vec<(IpAddr, bool)>,
    /// Whether a node is joining. It may be an engine that needs the port on the manager's machine.
    pub is_changing: bool,
}

impl Engines {
    /// Finds the engines among the nodes of a view.
    pub fn of(view: &View, now: Timestamp) -> Self {
        let created = |node: &Node| node.meta.created_at.map_or(0, |time| time.seconds);
        let mut engines: Vec<_> = view.nodes().filter(|node| is_engine(node)).collect();
        engines.sort_by_key(|node| created(node));
        let known = engines.iter().filter_map(|node| {
            Some((node.status.addr.parse().ok()?, node.status.state() == State::Ready))
        });
        let known: Vec<_> = known.collect();
        let is_new = |node: &Node| {
            node.description.is_none()
                && now.seconds.abs_diff(created(node)) < DESCRIPTION_SECONDS_MAX
        };
        let is_changing = known.len() > 1 && view.nodes().any(|node| is_new(node));
        Self { known, is_changing }
    }

    /// Whether the cluster has no engines.
    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Whether a manager listens on the port. It does not take it from an engine on its own machine.
    pub fn need_relay(&self, is_local: impl Fn(IpAddr) -> bool) -> bool {
        self.known.len() > 1
            && !self.is_changing
            && !self.known.iter().any(|(address, _)| is_local(*address))
    }

    /// The engines to try for a caller, in order; none if the caller is no engine. All callers get the same
    /// order, so that they form one group.
    pub fn partners(&self, caller: IpAddr) -> impl Iterator<Item = IpAddr> + '_ {
        let is_engine = self.known.iter().any(|(address, _)| *address == caller);
        let ready = self.known.iter().filter(move |(_, is_ready)| is_engine && *is_ready);
        ready.map(|(address, _)| *address).filter(move |address| *address != caller)
    }
}

#[cfg(test)]
mod tests {
    use protocol::wire::{self, EngineDescription, NodeDescription, NodeStatus};

    use super::*;
    use actors_state::store::Transaction;

    fn at(seconds: i64) -> Timestamp {
        Timestamp { seconds, nanos: 0 }
    }

    fn address(number: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, number])
    }

    /// Creates a node per second: an engine in this state, or one without a description.
    fn cluster(nodes: &[(u8, Option<State>)]) -> View {
        nodes.iter().zip(1..).fold(View::default(), |view, ((number, state), second)| {
            let engine = Some(EngineDescription::default());
            let description = state.map(|_| NodeDescription { engine, ..Default::default() });
            let (state, addr) = (state.unwrap_or_default().into(), address(*number).to_string());
            let status = Some(NodeStatus { state, addr, ..Default::default() });
            let node =
                wire::Node { id: format!("n{number}"), description, status, ..Default::default() };
            let mut transaction = Transaction::begin(&view);
            transaction.create(Node::from(node)).unwrap();
            transaction.seal(view.index() + 1, at(second)).view
        })
    }

    const READY: Option<State> = Some(State::Ready);

    #[test]
    fn engines_are_introduced_to_the_oldest_other_one_that_is_ready() {
        let view = cluster(&[(9, Some(State::Down)), (3, READY), (1, READY), (2, READY)]);
        let engines = Engines::of(&view, at(10));
        let partners = |caller| engines.partners(address(caller)).collect::<Vec<_>>();
        assert_eq!(partners(2), [3, 1].map(address));
        assert_eq!(partners(3), [1, 2].map(address));
        assert_eq!(partners(9), [3, 1, 2].map(address));
        assert!(partners(4).is_empty(), "it is no node");
    }

    #[test]
    fn port_is_left_to_an_engine_on_the_same_machine() {
        let needs = |nodes: &[_], now, local| {
            Engines::of(&cluster(nodes), at(now)).need_relay(|own| own == address(local))
        };
        assert!(needs(&[(1, READY), (2, READY)], 10, 7));
        assert!(!needs(&[(1, READY)], 10, 7), "it has no partner");
        assert!(!needs(&[(1, READY), (2, READY), (7, Some(State::Down))], 10, 7), "it may return");
        assert!(!needs(&[(1, READY), (2, READY), (3, None)], 10, 7), "the third may be here");
        assert!(needs(&[(1, READY), (2, READY), (3, None)], 60, 7), "the third has not come");
    }
}
