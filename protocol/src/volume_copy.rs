//! Compares the copy of a local volume on a node with what the cluster expects there. Nodes and the leader use the same
//! rules, so that the leader can explain every refusal of a node.

use crate::swarm::{
    CopyExpectation, CopyFault, CopyIdentity, CopyReport, LocalVolume, copy_expectation::Phase,
};

impl CopyIdentity {
    /// Whether this mark may replace the present one. Marks only advance, so a delayed request changes nothing.
    pub fn can_replace(&self, present: Option<&Self>) -> bool {
        let order = |mark: &Self| (mark.generation, mark.is_superseded);
        present.is_none_or(|present| order(self) > order(present))
    }

    /// Returns the mark for the copies that a copy with this identity has replaced. It has the same ID, so that a
    /// restored manager can find their successor.
    pub fn of_predecessors(&self) -> Self {
        let generation = self.generation.saturating_sub(1);
        Self { id: self.id.clone(), generation, is_superseded: true }
    }
}

impl CopyExpectation {
    /// Expects a copy that has yet to be marked with this identity.
    pub fn chosen(identity: CopyIdentity) -> Self {
        Self { phase: Phase::Chosen.into(), identity: Some(identity) }
    }

    /// Expects a copy that has this identity.
    pub fn marked(identity: CopyIdentity) -> Self {
        Self { phase: Phase::Marked.into(), identity: Some(identity) }
    }

    /// Notes that a container has had the copy, so that it may not be created again.
    pub fn end_creation(&mut self) {
        if self.phase() == Phase::New {
            self.set_phase(Phase::Existing);
        }
    }

    /// Whether the copy is known to have a successor.
    pub fn is_superseded(&self) -> bool {
        self.identity.as_ref().is_some_and(|identity| identity.is_superseded)
    }

    /// Returns the mark that the reported copy has yet to get.
    pub fn due_mark(&self, report: &CopyReport) -> Option<&CopyIdentity> {
        if self.phase() != Phase::Chosen || !report.can_be_marked {
            return None;
        }
        self.identity.as_ref().filter(|mark| mark.can_replace(report.identity.as_ref()))
    }

    /// Says why the reported copy is not the expected one. A copy that cannot be marked only has to exist.
    pub fn fault_of(&self, report: &CopyReport) -> CopyFault {
        if !report.exists && self.phase() != Phase::New {
            return CopyFault::Missing;
        }
        if !report.can_be_marked || self.due_mark(report).is_some() {
            return CopyFault::None;
        }

        match (&self.identity, &report.identity) {
            (_, Some(found)) if found.is_superseded => CopyFault::Superseded,
            (Some(_), None) => CopyFault::Recreated,
            (Some(expected), Some(found)) if found.id != expected.id => CopyFault::Recreated,
            (Some(expected), Some(found)) if found.generation < expected.generation => {
                CopyFault::Superseded
            }
            (None, _) | (Some(_), Some(_)) => CopyFault::None,
        }
    }
}

impl CopyFault {
    /// Returns the adjective for a copy with this fault, as in listings and messages.
    pub fn adjective(self) -> &'static str {
        match self {
            Self::None => "newest",
            Self::Missing => "missing",
            Self::Recreated => "recreated",
            Self::Superseded => "superseded",
            Self::Conflicting => "conflicting",
        }
    }
}

impl LocalVolume {
    /// Returns what a node says about a copy by listing it.
    pub fn report(&self) -> CopyReport {
        CopyReport {
            exists: true,
            can_be_marked: self.can_be_marked,
            identity: self.identity.clone(),
        }
    }

    /// Whether the copy belongs to this executor. An executor that is not named matches both.
    pub fn is_of(&self, executor: &str) -> bool {
        executor.is_empty() || self.executor.is_empty() || self.executor == executor
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(id: &str, generation: u64) -> CopyIdentity {
        CopyIdentity { id: id.into(), generation, is_superseded: false }
    }

    fn found(identity: Option<CopyIdentity>) -> CopyReport {
        CopyReport { exists: true, can_be_marked: true, identity }
    }

    #[test]
    fn marked_copy_needs_its_id_and_at_least_its_generation() {
        let expected = CopyExpectation::marked(mark("x", 2));

        for (report, fault) in [
            (found(Some(mark("x", 2))), CopyFault::None),
            (found(Some(mark("x", 3))), CopyFault::None),
            (found(Some(mark("x", 1))), CopyFault::Superseded),
            (found(Some(mark("x", 3).of_predecessors())), CopyFault::Superseded),
            (found(Some(mark("y", 2))), CopyFault::Recreated),
            (found(None), CopyFault::Recreated),
            (CopyReport::default(), CopyFault::Missing),
        ] {
            assert_eq!(expected.fault_of(&report), fault, "{report:?}");
        }
    }

    #[test]
    fn copy_that_cannot_be_marked_only_has_to_exist() {
        let of_old_node = LocalVolume::default().report();

        assert_eq!(CopyExpectation::marked(mark("x", 2)).fault_of(&of_old_node), CopyFault::None);
    }

    #[test]
    fn new_copy_may_be_missing_only_until_its_creation_has_ended() {
        let mut expected = CopyExpectation { phase: Phase::New.into(), identity: None };
        assert_eq!(expected.fault_of(&CopyReport::default()), CopyFault::None);

        expected.end_creation();

        assert_eq!(expected.fault_of(&CopyReport::default()), CopyFault::Missing);
    }

    #[test]
    fn choice_overrides_only_earlier_marks() {
        let chosen = CopyExpectation::chosen(mark("x", 3));
        let superseded_by = |generation| found(Some(mark("x", generation).of_predecessors()));

        assert_eq!(chosen.fault_of(&superseded_by(2)), CopyFault::None);
        assert_eq!(chosen.fault_of(&superseded_by(4)), CopyFault::Superseded);
    }
}
