//! Evaluates a *survey*, in which the leader asks all nodes for their copies of bound volumes (DATA-5).
//!
//! A *copy* is the data of a volume on one node. Its record has what the cluster expects, what the node has reported,
//! and the fault that follows from both.

mod outcome;
mod reports;
pub(crate) mod triggers;
mod verdicts;

use std::collections::{BTreeMap, BTreeSet};

use actors_placement::bindings::{copies, of_volume, record};
use actors_state::store::View;
use protocol::{
    features,
    local_volume::FEATURE,
    objects::Node,
    swarm::{CopyRecord, LocalVolume},
    wire::node_status::State,
};

pub(crate) use self::{
    outcome::{SurveyOutcome, WRITES_MAX},
    reports::due_mark,
};
use super::is_held;

/// The copies on each node that has answered, by its ID.
pub(crate) type Answers = BTreeMap<String, Vec<LocalVolume>>;

/// What the store has about the copies of one volume.
#[derive(Clone, PartialEq)]
struct KnownCopies {
    /// By the ID of the node.
    records: BTreeMap<String, CopyRecord>,
    bound_nodes: BTreeSet<String>,
    /// Whether the bindings come from a backup, and not all nodes have answered since.
    is_restored: bool,
    /// Whether a transfer may be changing the copies.
    is_held: bool,
}

impl KnownCopies {
    fn read(view: &View, volume: &str) -> Self {
        Self {
            records: copies::all(view, volume)
                .map(|(node, copy)| (node.to_owned(), copy))
                .collect(),
            bound_nodes: of_volume(view, volume).map(|(_, binding)| binding.node_id).collect(),
            is_restored: record(view, volume).is_restored,
            is_held: is_held(view, volume),
        }
    }

    /// Returns the copies to which no user is bound.
    fn unbound(&self) -> impl Iterator<Item = (&String, &CopyRecord)> {
        self.records.iter().filter(|(node, _)| !self.bound_nodes.contains(*node))
    }
}

/// The evaluation of the answers about one volume.
struct VolumeSurvey<'s> {
    view: &'s View,
    volume: &'s str,
    answers: &'s Answers,
    before: KnownCopies,
    after: KnownCopies,
    /// For each node whose users go to another copy, the node of that copy.
    successors: BTreeMap<String, String>,
    /// The bound nodes whose copies have turned out to be older than another.
    outdated_nodes: BTreeSet<String>,
}

/// Whether a node lists copies by name. Docker engines and nodes before 0.3 do not.
fn lists_copies(node: &Node) -> bool {
    node.description.as_ref().is_some_and(|own| features::contains(own.features(), FEATURE))
}

/// Whether a survey includes a node.
pub(crate) fn can_be_asked(node: &Node) -> bool {
    node.status.state() == State::Ready && lists_copies(node)
}

/// Decides what follows from the answers for one volume. `view` must be from before the nodes were asked.
pub(crate) fn evaluate(view: &View, volume: &str, answers: &Answers) -> SurveyOutcome {
    let before = KnownCopies::read(view, volume);
    let mut survey = VolumeSurvey {
        view,
        volume,
        answers,
        after: before.clone(),
        before,
        successors: BTreeMap::new(),
        outdated_nodes: BTreeSet::new(),
    };

    if !survey.before.is_held && !survey.before.bound_nodes.is_empty() {
        survey.record_reports();
        survey.judge_bound_copies();
        survey.after.is_restored &= !survey.silent_nodes().is_empty();
    }
    survey.into_outcome()
}

impl VolumeSurvey<'_> {
    /// Returns the nodes that have not answered, and are not known to be down.
    fn silent_nodes(&self) -> Vec<String> {
        self.view
            .nodes()
            .filter(|node| node.status.state() != State::Down && lists_copies(node))
            .map(|node| node.id.to_string())
            .filter(|node| !self.answers.contains_key(node))
            .collect()
    }

    fn is_removed(&self, node: &str) -> bool {
        self.view.node(&node.into()).is_none()
    }
}
