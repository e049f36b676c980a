//! The last answers of the nodes about their own health.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use actors_state::store::View;
use protocol::{id::NodeId, swarm::NodeVitals, wire::node_status::State};
use tokio::time::Instant;

/// How long the answers are reused, and how much each node adds to that. This bounds the calls to nodes, however many
/// clients ask.
const LIFETIME: Duration = Duration::from_secs(2);
const LIFETIME_PER_NODE: Duration = Duration::from_millis(30);

/// How long the last answer of a ready node stands in for a new one. An overloaded node is not a healthy one.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(10 * 60);

/// After a longer pause between two surveys, a node may have been well meanwhile.
const PAUSE_MAX: Duration = Duration::from_secs(5 * 60);

#[derive(Default)]
pub(super) struct VitalsSurvey {
    vitals: BTreeMap<NodeId, NodeVitals>,
    answered_at: BTreeMap<NodeId, Instant>,
    /// When each node that has missed the last question first missed one.
    unanswered_since: BTreeMap<NodeId, Instant>,
    expires_at: Option<Instant>,
}

impl VitalsSurvey {
    pub(super) fn vitals(&self) -> &BTreeMap<NodeId, NodeVitals> {
        &self.vitals
    }

    pub(super) fn is_recent(&self) -> bool {
        self.expires_at.is_some_and(|expires_at| Instant::now() < expires_at)
    }

    /// Returns the ready nodes that have missed every question for so long that nothing is known about their health.
    pub(super) fn mute_nodes(&self) -> BTreeSet<NodeId> {
        let now = Instant::now();
        let mute =
            self.unanswered_since.iter().filter(|(_, since)| now - **since >= ANSWER_AGE_MAX);

        mute.map(|(id, _)| id.clone()).collect()
    }

    pub(super) fn record(&mut self, answers: BTreeMap<NodeId, Option<NodeVitals>>, view: &View) {
        let now = Instant::now();
        let mut earlier_misses = mem::take(&mut self.unanswered_since);
        if self.expires_at.is_some_and(|expired_at| now > expired_at + PAUSE_MAX) {
            earlier_misses.clear();
        }

        for (id, answer) in answers {
            if let Some(vitals) = answer {
                self.answered_at.insert(id.clone(), now);
                self.vitals.insert(id, vitals);
            } else {
                let since = earlier_misses.get(&id).copied().unwrap_or(now);
                self.unanswered_since.insert(id, since);
            }
        }

        self.answered_at.retain(|id, answered_at| {
            let is_ready = view.node(id).is_some_and(|node| node.status.state() == State::Ready);
            is_ready && now - *answered_at < ANSWER_AGE_MAX
        });
        self.vitals.retain(|id, _| self.answered_at.contains_key(id));

        self.expires_at = Some(now + LIFETIME + LIFETIME_PER_NODE * self.vitals.len() as u32);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn ask(survey: &mut VitalsSurvey, answer: Option<NodeVitals>) {
        survey.record([("n".into(), answer)].into(), &View::default());
    }

    #[tokio::test(start_paused = true)]
    async fn node_is_mute_from_ten_minutes_without_an_answer_until_its_next_one() {
        let mut survey = VitalsSurvey::default();

        ask(&mut survey, None);
        assert_eq!(survey.mute_nodes(), [].into());

        advance(ANSWER_AGE_MAX).await;
        ask(&mut survey, None);
        assert_eq!(survey.mute_nodes(), [].into(), "it was not asked meanwhile");

        for _ in 0..10 {
            advance(ANSWER_AGE_MAX / 10).await;
            ask(&mut survey, None);
        }
        assert_eq!(survey.mute_nodes(), ["n".into()].into());

        ask(&mut survey, Some(NodeVitals::default()));
        assert_eq!(survey.mute_nodes(), [].into());
    }
}
