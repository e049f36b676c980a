//! The last answers of the nodes about their own health.

use std::{collections::BTreeMap, time::Duration};

use actors_state::store::View;
use protocol::{id::NodeId, swarm::NodeVitals, wire::node_status::State};
use tokio::time::Instant;

/// How long the answers are reused, and how much each node adds to that. This bounds the calls to nodes, however many
/// clients ask.
const LIFETIME: Duration = Duration::from_secs(2);
const LIFETIME_PER_NODE: Duration = Duration::from_millis(30);

/// How long the last answer of a ready node stands in for a new one. An overloaded node is not a healthy one.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(10 * 60);

#[derive(Default)]
pub(super) struct VitalsSurvey {
    vitals: BTreeMap<NodeId, NodeVitals>,
    answered_at: BTreeMap<NodeId, Instant>,
    expires_at: Option<Instant>,
}

impl VitalsSurvey {
    pub(super) fn vitals(&self) -> &BTreeMap<NodeId, NodeVitals> {
        &self.vitals
    }

    pub(super) fn is_recent(&self) -> bool {
        self.expires_at.is_some_and(|expires_at| Instant::now() < expires_at)
    }

    pub(super) fn record(&mut self, answers: BTreeMap<NodeId, NodeVitals>, view: &View) {
        let now = Instant::now();
        self.answered_at.extend(answers.keys().map(|id| (id.clone(), now)));
        self.vitals.extend(answers);

        self.answered_at.retain(|id, answered_at| {
            let is_ready = view.node(id).is_some_and(|node| node.status.state() == State::Ready);
            is_ready && now - *answered_at < ANSWER_AGE_MAX
        });
        self.vitals.retain(|id, _| self.answered_at.contains_key(id));

        self.expires_at = Some(now + LIFETIME + LIFETIME_PER_NODE * self.vitals.len() as u32);
    }
}
