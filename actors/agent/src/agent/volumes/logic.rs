//! The cluster volumes of this node: which are to be published or unpublished, and which are ready.

use std::collections::BTreeMap;

use actors_runtime::csi::PluginError;
use protocol::wire::{
    self, TaskState, VolumeAssignment, assignment::Item, assignment_change::AssignmentAction,
    assignments_message::Type,
};

use crate::agent::Assignment;

/// What the node does next with a volume.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct VolumeStep {
    pub(super) volume: VolumeAssignment,
    /// Whether to publish it. Otherwise the node unpublishes it and reports that.
    pub(super) is_wanted: bool,
    /// Tells this step from an equal one that a later message asks for.
    number: u64,
}

#[derive(Debug)]
struct HeldVolume {
    step: VolumeStep,
    is_published: bool,
    /// Why the step has failed last time.
    error: Option<PluginError>,
}

/// The cluster volumes that this node has or should have.
#[derive(Debug, Default)]
pub(super) struct VolumeTable {
    volumes: BTreeMap<String, HeldVolume>,
    /// Whether a manager has said which volumes the node needs. Nothing is unpublished before.
    is_complete: bool,
    steps: u64,
}

impl VolumeTable {
    /// Applies an assignment message. A complete one releases all volumes that it does not contain.
    pub(super) fn apply(&mut self, message: &wire::AssignmentsMessage) {
        let mut listed = BTreeMap::new();
        if message.r#type() == Type::Complete {
            self.is_complete = true;
            let held = self.volumes.iter();
            listed.extend(held.map(|(id, held)| (id.clone(), (held.step.volume.clone(), false))));
        }
        for change in &message.changes {
            let item = change.assignment.as_ref().and_then(|assignment| assignment.item.as_ref());
            if let Some(Item::Volume(volume)) = item {
                let is_wanted = change.action() == AssignmentAction::Update;
                listed.insert(volume.id.clone(), (volume.clone(), is_wanted));
            }
        }
        for (volume, is_wanted) in listed.into_values() {
            let held = self.volumes.get(&volume.id).map(|held| &held.step);
            if !(is_wanted && held.is_some_and(|held| held.is_wanted && held.volume == volume)) {
                self.begin(volume, is_wanted);
            }
        }
    }

    /// Adds the volumes that the node may have from before. They stay only if a manager assigns them.
    pub(super) fn restore(&mut self, recorded: Vec<VolumeAssignment>) {
        for volume in recorded {
            if !self.volumes.contains_key(&volume.id) {
                self.begin(volume, false);
            }
        }
    }

    fn begin(&mut self, volume: VolumeAssignment, is_wanted: bool) {
        self.steps += 1;
        let (id, step) = (volume.id.clone(), VolumeStep { volume, is_wanted, number: self.steps });
        self.volumes.insert(id, HeldVolume { step, is_published: false, error: None });
    }

    /// Returns the steps that have neither succeeded nor been refused.
    pub(super) fn steps(&self) -> impl Iterator<Item = &VolumeStep> {
        let open = self.volumes.values().filter(|held| self.is_complete && !held.is_published);
        let open = open.filter(|held| !matches!(held.error, Some(PluginError::Refused(_))));
        open.map(|held| &held.step)
    }

    /// Whether no later message has replaced a step.
    pub(super) fn is_current(&self, step: &VolumeStep) -> bool {
        self.volumes.get(&step.volume.id).is_some_and(|held| held.step.number == step.number)
    }

    /// Records the result of a step, unless another one has replaced it.
    pub(super) fn finish(&mut self, step: &VolumeStep, result: Result<(), PluginError>) {
        let held = self.volumes.get_mut(&step.volume.id);
        let Some(held) = held.filter(|held| held.step.number == step.number) else { return };
        held.error = result.err();
        match (&held.error, step.is_wanted) {
            (Some(_), _) => {}
            (None, true) => held.is_published = true,
            (None, false) => drop(self.volumes.remove(&step.volume.id)),
        }
    }

    /// Returns what a task with these volumes waits for, or `None` if all are published.
    pub(super) fn awaited(&self, attachments: &[wire::VolumeAttachment]) -> Option<String> {
        attachments.iter().find_map(|attachment| {
            let reason = match self.volumes.get(&attachment.id) {
                Some(HeldVolume { is_published: true, .. }) => return None,
                Some(HeldVolume { error: Some(PluginError::Temporary(error)), .. }) => error,
                Some(HeldVolume { error: Some(PluginError::Refused(error)), .. }) => {
                    &format!("{error}; not retried until swarmd restarts on the node")
                }
                Some(held) if held.step.is_wanted => "its CSI plugin is publishing it",
                Some(_) | None => {
                    "the leader has not published it for this node, see `swarmctl service explain`"
                }
            };
            Some(format!("waiting for volume {}: {reason}", attachment.source))
        })
    }
}

/// Whether a task may have a process that uses a volume. One in an earlier state cannot start
/// without the volume, and must not keep it from being published again.
pub(super) fn is_user(assignment: &Assignment, volume: &str) -> bool {
    matches!(assignment.status.state(), TaskState::Starting | TaskState::Running)
        && assignment.task.volumes.iter().any(|attachment| attachment.id == volume)
}
