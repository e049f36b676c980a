//! Notices that the managers have started on an earlier copy of their files, such as a snapshot of a disk, and marks the
//! records of data as a restore does.
//!
//! A leader begins with every entry that was ever committed. So a node that has got its last assignments from a later entry
//! proves that changes are lost.

use std::collections::BTreeSet;

use actors_state::{
    reconciler::TransactionCapacity,
    store::{Error, Transaction, View},
};
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    id::NodeId,
    objects::unix_nanos,
    state::LOST_HISTORY_KEY,
    swarm::{LostHistory, ProjectData, ProjectRecord, VolumeRecord},
    wire::node_status::State,
};

/// How many objects the record of a project changes at most. Release 0.6 stores it in two parts.
const OBJECTS_PER_PROJECT: usize = 3;

/// The state with which a leader has begun.
#[derive(Clone, Copy, Debug)]
struct Beginning {
    log_index: u64,
    unix_nanos: i64,
    /// When the record of any project was last written. No earlier deployment can be lost.
    complete_until_unix_nanos: i64,
}

/// Compares what each node has seen with the beginning of this leader.
#[derive(Debug)]
pub(crate) struct HistoryCheck {
    beginning: Beginning,
    /// The nodes that have yet to be compared. Any other one may have got its index from this leader.
    unchecked: BTreeSet<NodeId>,
}

/// A record whose data the nodes may know better.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum DataRecord {
    Project(String),
    Volume(String),
}

/// The writes that follow from lost changes.
#[derive(Clone, Debug)]
pub(crate) struct LossMarks {
    beginning: Beginning,
    /// Set if the node that has shown the loss was down. Tasks have run without it for some time, so it counts as one
    /// that returns after the wait of a restore.
    late_node: Option<NodeId>,
    unmarked: BTreeSet<DataRecord>,
}

impl HistoryCheck {
    /// Returns the check of a leader that begins with `view`.
    pub(crate) fn new(view: &View, now: Timestamp) -> Self {
        let records = view.states::<ProjectRecord>("").chain(view.states::<ProjectData>(""));
        let writes = records.filter_map(|(_, resource)| resource.meta.updated_at);

        let beginning = Beginning {
            log_index: view.index(),
            unix_nanos: unix_nanos(&now),
            complete_until_unix_nanos: writes.map(|at| unix_nanos(&at)).max().unwrap_or_default(),
        };
        Self { beginning, unchecked: view.nodes().map(|node| node.id.clone()).collect() }
    }

    /// Returns what must be written before a node may register; `None` if it has seen nothing that the managers lack.
    pub(crate) fn compare(
        &mut self,
        view: &View,
        node: &NodeId,
        seen_log_index: u64,
    ) -> Option<LossMarks> {
        if seen_log_index <= self.beginning.log_index || !self.unchecked.contains(node) {
            self.unchecked.remove(node);
            return None;
        }

        let projects = view.project_names().into_iter().map(str::to_owned);
        let volumes = view.states::<VolumeRecord>("").map(|(name, _)| name.to_owned());
        let unmarked = projects.map(DataRecord::Project).chain(volumes.map(DataRecord::Volume));

        let is_down = view.node(node)?.status.state() == State::Down;
        Some(LossMarks {
            beginning: self.beginning,
            late_node: is_down.then(|| node.clone()),
            unmarked: unmarked.collect(),
        })
    }

    /// Records that all `marks` are written. The nodes that their survey asks need no further comparison.
    pub(crate) fn finish(&mut self, marks: &LossMarks) {
        match &marks.late_node {
            Some(node) => self.unchecked.retain(|other| other != node),
            None => self.unchecked.clear(),
        }
    }
}

impl LossMarks {
    pub(crate) fn is_complete(&self) -> bool {
        self.unmarked.is_empty()
    }

    /// Writes as many marks as fit into a transaction, and returns the rest.
    pub(crate) fn write(mut self, tx: &mut Transaction) -> Result<Self, Error> {
        // This comes first, because the control loops heed no mark without it.
        let loss = LostHistory { log_index: self.beginning.log_index };
        if tx.state(LOST_HISTORY_KEY) != Some(loss) {
            tx.put_state(LOST_HISTORY_KEY, &loss)?;
            return Ok(self);
        }

        let mut capacity = TransactionCapacity::new();
        while let Some(record) = self.unmarked.first() {
            let has_fitted = match record {
                DataRecord::Project(name) => self.mark_project(tx, name, &mut capacity)?,
                DataRecord::Volume(name) => self.mark_volume(tx, name, &mut capacity)?,
            };
            if !has_fitted {
                break;
            }
            self.unmarked.pop_first();
        }
        Ok(self)
    }

    /// Returns whether the transaction had room. What an earlier survey has found stays.
    fn mark_project(
        &self,
        tx: &mut Transaction,
        name: &str,
        capacity: &mut TransactionCapacity,
    ) -> Result<bool, Error> {
        let mut record = tx.project(name).unwrap_or_default();
        let Some(data) = &mut record.data else { return Ok(true) };

        data.complete_until_unix_nanos.get_or_insert(self.beginning.complete_until_unix_nanos);
        if data.needs_survey() {
            let survey = data.restored_folders.get_or_insert_default();
            // The tasks that this leader has started on outdated places must not pass for the last users of a path.
            survey.began_at_unix_nanos.get_or_insert(self.beginning.unix_nanos);
            self.request_reports(&mut survey.is_waiting, &mut survey.silent_node_ids);
        }

        if !capacity.reserve_objects(OBJECTS_PER_PROJECT, record.encoded_len()) {
            return Ok(false);
        }
        tx.put_project(name, &record)?;
        Ok(true)
    }

    /// Returns whether the transaction had room.
    fn mark_volume(
        &self,
        tx: &mut Transaction,
        name: &str,
        capacity: &mut TransactionCapacity,
    ) -> Result<bool, Error> {
        let Some(mut record) = tx.state::<VolumeRecord>(name) else { return Ok(true) };
        self.request_reports(&mut record.is_restored, &mut record.silent_node_ids);

        if !capacity.reserve_bytes(record.encoded_len()) {
            return Ok(false);
        }
        tx.put_state(name, &record)?;
        Ok(true)
    }

    /// Makes a record wait for all nodes, or ask only the late one.
    fn request_reports(&self, awaits_all: &mut bool, silent_node_ids: &mut Vec<String>) {
        let Some(node) = &self.late_node else {
            *awaits_all = true;
            return;
        };

        if !silent_node_ids.iter().any(|silent| silent == node.as_str()) {
            silent_node_ids.push(node.to_string());
        }
    }
}
