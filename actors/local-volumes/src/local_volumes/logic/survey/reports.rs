//! Compares each copy in a survey with its own record, and decides which marks are due.

use std::collections::BTreeSet;

use actors_placement::bindings::{copies, record};
use actors_state::store::View;
use protocol::{
    local_volume::DOCKER,
    objects::TaskState,
    swarm::{
        CopyExpectation, CopyFault, CopyIdentity, CopyRecord, CopyReport, LocalVolume,
        MarkCopyRequest, copy_expectation::Phase,
    },
};

use super::VolumeSurvey;
use crate::local_volumes::logic::{generations::new_id, is_held, user_mounting};

/// Returns the mark that a listed copy has yet to get: that of a move or a choice, or its first one.
pub(crate) fn due_mark(view: &View, copy: &LocalVolume) -> Option<MarkCopyRequest> {
    let LocalVolume { name, node_id, .. } = copy;
    let stored = copies::stored(view, name, node_id);
    let is_meant = copy.can_be_marked && copy.is_of(&copies::executor(view, name, node_id));
    if !is_meant || is_held(view, name) || has_lost_data(&stored) {
        return None;
    }

    let expected = if copies::is_bound(view, name, node_id) {
        copies::expectation(view, name, node_id)
    } else {
        stored.expected.filter(CopyExpectation::is_superseded)?
    };

    // After a restore, another node may yet report the successor of a copy without an identity.
    let is_adopted =
        expected.identity.is_none() && copy.identity.is_none() && !record(view, name).is_restored;
    let identity = if is_adopted {
        CopyIdentity { id: new_id(view, node_id), generation: 1, is_superseded: false }
    } else {
        expected.due_mark(&copy.report())?.clone()
    };
    Some(MarkCopyRequest {
        volume: name.clone(),
        executor: copy.executor.clone(),
        identity: Some(identity),
        accepted_path: None,
    })
}

/// Whether a survey has found the data of a copy gone. A volume without an identity is then not that copy.
fn has_lost_data(record: &CopyRecord) -> bool {
    matches!(record.fault(), CopyFault::Missing | CopyFault::Recreated)
}

impl VolumeSurvey<'_> {
    /// Brings the record of each copy up to date with the answer of its node.
    pub(super) fn record_reports(&mut self) {
        let mut nodes = BTreeSet::from_iter(self.before.records.keys().cloned());
        nodes.extend(self.before.bound_nodes.iter().cloned());
        nodes.extend(
            self.answers.keys().filter(|node| self.copies_on(node).next().is_some()).cloned(),
        );

        for node in nodes {
            let record = if self.before.bound_nodes.contains(&node) {
                Some(self.bound_record(&node))
            } else {
                self.unbound_record(&node)
            };

            match record {
                Some(record) => self.after.records.insert(node, record),
                None => self.after.records.remove(&node),
            };
        }
    }

    /// Returns what a node has listed under the name of the volume: at most one copy for each executor.
    pub(super) fn copies_on(&self, node: &str) -> impl Iterator<Item = &LocalVolume> {
        self.answers.get(node).into_iter().flatten().filter(|copy| copy.name == self.volume)
    }

    /// Returns the answer of a node about the copy of one executor. A node whose engine is stopped lists no volumes of
    /// containers, which says nothing about them.
    fn report_of(&self, node: &str, executor: &str) -> Option<CopyReport> {
        let copies = self.copies_on(node).filter(|copy| copy.is_of(executor));
        if let Some(copy) = copies.max_by_key(|copy| copy.identity.is_some()) {
            return Some(copy.report());
        }

        let description = self.view.node(&node.into())?.description.as_ref()?;
        let mut plugins = description.engine.iter().flat_map(|engine| &engine.plugins);
        let has_executor = executor != DOCKER || plugins.any(|plugin| plugin.name == DOCKER);
        (has_executor && self.answers.contains_key(node)).then(CopyReport::default)
    }

    /// Whether a task has the volume mounted on a node, which proves that the copy was created.
    pub(super) fn has_running_task(&self, node: &str) -> bool {
        self.view.tasks_on_node(&node.into()).any(|task| {
            task.status.state == TaskState::RUNNING
                && user_mounting(self.view, task, self.volume).is_some()
        })
    }

    /// Returns the new record of a copy to which users are bound. A copy without a fault is expected to keep the
    /// identity that its node has reported.
    fn bound_record(&self, node: &str) -> CopyRecord {
        let mut record = copies::stored(self.view, self.volume, node);
        let mut expected = copies::expectation(self.view, self.volume, node);
        record.executor = copies::executor(self.view, self.volume, node);
        let report = self.report_of(node, &record.executor);

        // A superseded copy was there before the first task.
        let was_created = match &report {
            Some(report) => report.exists && expected.fault_of(report) == CopyFault::None,
            None => self.has_running_task(node),
        };
        if expected.phase() == Phase::New && was_created {
            expected.set_phase(Phase::Existing);
        }

        if let Some(report) = report {
            let has_reappeared =
                has_lost_data(&record) && report.can_be_marked && report.identity.is_none();
            let fault =
                if has_reappeared { CopyFault::Recreated } else { expected.fault_of(&report) };

            let is_confirmed = fault == CopyFault::None && expected.due_mark(&report).is_none();
            if is_confirmed && let Some(identity) = &report.identity {
                expected = CopyExpectation::marked(identity.clone());
            }
            record.set_fault(fault);
            record.report = Some(report);
        }
        CopyRecord { expected: Some(expected), is_newer_than_backup: false, ..record }
    }

    /// Returns the new record of a copy to which no user is bound; `None` if the copy is gone.
    fn unbound_record(&self, node: &str) -> Option<CopyRecord> {
        if self.is_removed(node) {
            return None;
        }
        let mut record = copies::stored(self.view, self.volume, node);
        let Some(report) = self.report_of(node, &record.executor) else { return Some(record) };
        if !report.exists {
            return None;
        }

        if let Some(expected) = &mut record.expected
            && expected.phase() == Phase::Chosen
            && report.can_be_marked
            && expected.due_mark(&report).is_none()
        {
            expected.set_phase(Phase::Marked);
        }

        // If replicas have separate data, an unknown copy is more likely that of a further replica.
        let known_identity = record.report.take().and_then(|known| known.identity);
        let is_unknown = report.identity.is_some() && report.identity != known_identity;
        let has_one_home = self.before.bound_nodes.len() == 1;
        record.is_newer_than_backup |=
            self.before.restore.lacks_report_of(node) && is_unknown && has_one_home;

        // Files that later take the place of a superseded copy, as in a failed move, must not count as newer.
        if report.identity.as_ref().is_some_and(|identity| identity.is_superseded) {
            record.is_newer_than_backup = false;
        }

        Some(CopyRecord { report: Some(report), ..record })
    }
}
