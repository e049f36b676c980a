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
    objects::Node,
    swarm::{CopyRecord, LocalVolume, VolumeRecord},
    wire::node_status::State,
};

pub(crate) use self::{
    outcome::{SurveyOutcome, WRITES_MAX},
    reports::due_mark,
};
use super::is_held;

/// The copies on each node that has answered, by its ID.
pub(crate) type Answers = BTreeMap<String, Vec<LocalVolume>>;

/// How many nodes the record of a volume names as silent.
pub(crate) const SILENT_MAX: usize = 16;

/// How far the nodes have reported on a volume since a restore of the managers.
#[derive(Clone, PartialEq)]
struct RestoreProgress {
    /// Whether required tasks wait for reports. They do not wait for nodes that are down.
    is_waiting: bool,
    /// The nodes that have not reported. They are remembered after the wait, because each may still bring a newer copy.
    silent_node_ids: Vec<String>,
}

impl RestoreProgress {
    /// Whether a node may have a copy that was begun after the backup, and that the store does not know.
    fn lacks_report_of(&self, node: &str) -> bool {
        self.is_waiting || self.silent_node_ids.iter().any(|silent| silent == node)
    }
}

/// What the store has about the copies of one volume.
#[derive(Clone, PartialEq)]
struct KnownCopies {
    /// By the ID of the node.
    records: BTreeMap<String, CopyRecord>,
    bound_nodes: BTreeSet<String>,
    restore: RestoreProgress,
    /// Whether a transfer may be changing the copies.
    is_held: bool,
}

impl KnownCopies {
    fn read(view: &View, volume: &str) -> Self {
        let VolumeRecord { is_restored, silent_node_ids, .. } = record(view, volume);
        Self {
            records: copies::all(view, volume)
                .map(|(node, copy)| (node.to_owned(), copy))
                .collect(),
            bound_nodes: of_volume(view, volume).map(|(_, binding)| binding.node_id).collect(),
            restore: RestoreProgress { is_waiting: is_restored, silent_node_ids },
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

/// Whether a node lists copies by name. Docker engines do not.
///
/// A retired release counts, because the node may have the newest data. After a restore, the store shows the release
/// that each node had at the time of the backup.
pub(crate) fn lists_copies(node: &Node) -> bool {
    node.program().is_swarmd()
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
        survey.after.restore = survey.restore_progress();
    }
    survey.into_outcome()
}

impl VolumeSurvey<'_> {
    /// Whether a node has not answered, although its release lists copies.
    fn is_silent(&self, node: &Node) -> bool {
        lists_copies(node) && !self.answers.contains_key(node.id.as_str())
    }

    /// Whether each node has answered, or is known to be down.
    fn has_all_answers(&self) -> bool {
        self.view.nodes().all(|node| node.status.state() == State::Down || !self.is_silent(node))
    }

    /// Returns which reports a restored manager lacks after this survey.
    fn restore_progress(&self) -> RestoreProgress {
        let before = &self.before.restore;
        let mut silent: Vec<_> = self
            .view
            .nodes()
            .filter(|node| before.lacks_report_of(node.id.as_str()) && self.is_silent(node))
            .collect();

        // The nodes for which tasks wait come first, so that their status can name them.
        silent.sort_by_key(|node| node.status.state() == State::Down);
        silent.truncate(SILENT_MAX);

        RestoreProgress {
            is_waiting: before.is_waiting && !self.has_all_answers(),
            silent_node_ids: silent.iter().map(|node| node.id.to_string()).collect(),
        }
    }

    fn is_removed(&self, node: &str) -> bool {
        self.view.node(&node.into()).is_none()
    }
}
