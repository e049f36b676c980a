//! Compares each bound copy in a survey with the copies of the other nodes: its users stay, follow their data to
//! another node, or wait for an operator.
//!
//! A *rival* is a copy without users that may have writes which the bound copy lacks.

use actors_placement::bindings::{
    copies::{CopyAge, is_rival, reported_generation},
    users_on,
};
use protocol::swarm::{CopyExpectation, CopyFault, CopyRecord};

use super::VolumeSurvey;

impl VolumeSurvey<'_> {
    /// Decides about the users of each bound copy.
    pub(super) fn judge_bound_copies(&mut self) {
        for node in self.before.bound_nodes.clone() {
            let bound = self.after.records[&node].clone();
            match self.successor(&node, &bound) {
                Some(successor) => self.follow(node, successor),
                None => self.stay(node, bound),
            }
        }
    }

    /// Returns the only rival with the highest generation, if its node has just confirmed it.
    fn newest_rival(&self, bound: &CopyRecord) -> Option<(&String, &CopyRecord)> {
        let rivals = || self.after.unbound().filter(|(_, other)| is_rival(other, bound));
        let highest = rivals().map(|(_, other)| reported_generation(other)).max()?;

        let mut newest = rivals().filter(|(_, other)| reported_generation(other) == highest);
        let (node, rival) = newest.next()?;
        (newest.next().is_none() && self.answers.contains_key(node)).then_some((node, rival))
    }

    /// Returns the node to which the users of a bound copy can go without losing a write.
    fn successor(&self, node: &str, bound: &CopyRecord) -> Option<String> {
        let (rival_node, rival) = self.newest_rival(bound)?;

        // Under `prefer`, tasks leave a copy that the cluster knows. They must not be sent back.
        let known_identity =
            rival.expected.as_ref().and_then(|expected| expected.identity.as_ref());
        let was_left = known_identity == rival.report.as_ref()?.identity.as_ref();
        if was_left || self.may_have_diverged(node) {
            return None;
        }

        let has_no_later_writes = self.before.restore.is_waiting
            || bound.fault() != CopyFault::None
            || self.is_removed(node);
        let is_successor = match CopyAge::of(rival, bound)? {
            CopyAge::Newer => has_no_later_writes,
            // The machine has joined again under another ID.
            CopyAge::Same => self.is_removed(node),
            // A backup of 0.3 has no identities, but only a move or a choice makes a second generation.
            CopyAge::Unknown => {
                let lacks_identity =
                    bound.expected.as_ref().is_none_or(|expected| expected.identity.is_none());
                lacks_identity && has_no_later_writes && reported_generation(rival) > 1
            }
            CopyAge::Older => false,
        };
        is_successor.then(|| rival_node.clone())
    }

    /// Whether tasks may have written to the copy on a node although another copy had replaced it.
    fn may_have_diverged(&self, node: &str) -> bool {
        if self.copies_on(node).any(|copy| copy.is_open) {
            return true;
        }

        match self.fault_before(node) {
            CopyFault::None | CopyFault::Missing => false,
            CopyFault::Conflicting => true,
            // A task that only prefers its data has started in spite of the fault.
            CopyFault::Recreated | CopyFault::Superseded => {
                !self.before.restore.is_waiting
                    && users_on(self.view, self.volume, node).any(|user| !user.is_required)
            }
        }
    }

    /// Sends the users of the copy on `node` to the copy on `successor`.
    fn follow(&mut self, node: String, successor: String) {
        let record = self.after.records.entry(successor.clone()).or_default();
        let identity = record.report.clone().unwrap_or_default().identity.unwrap_or_default();
        record.expected = Some(CopyExpectation::marked(identity.clone()));
        record.set_fault(CopyFault::None);
        record.is_newer_than_backup = false;

        let left = self.after.records.entry(node.clone()).or_default();
        left.expected = Some(CopyExpectation::chosen(identity.of_predecessors()));
        left.set_fault(CopyFault::None);

        self.after.bound_nodes.remove(&node);
        self.after.bound_nodes.insert(successor.clone());
        self.successors.insert(node, successor);
    }

    /// Keeps the users of a copy on their node, and records whether the copy has rivals.
    fn stay(&mut self, node: String, mut bound: CopyRecord) {
        let rivals = self.after.unbound().filter(|(_, other)| is_rival(other, &bound));
        let best_rival = rivals.filter_map(|(_, other)| CopyAge::of(other, &bound)).min();

        // While the node is silent, its rival may be the same machine under another ID.
        if bound.fault() == CopyFault::None
            && best_rival.is_some()
            && self.answers.contains_key(&node)
        {
            bound.set_fault(CopyFault::Conflicting);
        }

        let is_outdated =
            bound.fault() == CopyFault::Superseded || best_rival == Some(CopyAge::Newer);
        if is_outdated && bound.fault() != self.fault_before(&node) {
            self.outdated_nodes.insert(node.clone());
        }

        self.supersede_older_copies(&bound);
        self.after.records.insert(node, bound);
    }

    /// Has the earlier generations of a bound copy marked. A node misses that mark if it is removed before it returns.
    fn supersede_older_copies(&mut self, bound: &CopyRecord) {
        let Some(newest) = bound.expected.as_ref().and_then(|expected| expected.identity.as_ref())
        else {
            return;
        };

        for (node, other) in &mut self.after.records {
            let mark = other.report.as_ref().and_then(|report| report.identity.as_ref());
            let lacks_mark = mark.is_some_and(|mark| {
                mark.id == newest.id && mark.generation < newest.generation && !mark.is_superseded
            });
            if lacks_mark && !self.after.bound_nodes.contains(node) {
                other.expected = Some(CopyExpectation::chosen(newest.of_predecessors()));
            }
        }
    }

    fn fault_before(&self, node: &str) -> CopyFault {
        self.before.records.get(node).map(CopyRecord::fault).unwrap_or_default()
    }
}
