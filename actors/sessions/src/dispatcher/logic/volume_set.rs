//! The cluster volumes in the assignment stream of one node, and its reports about them.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use actors_state::store::{Error, Transaction, View};
use protocol::{
    id::{NodeId, VolumeId},
    objects::Volume,
    wire::{VolumeAssignment, assignment_change::AssignmentAction, volume_publish_status::State},
};

use super::payload_users::{PayloadId, PayloadUsers};

/// The volumes that a node has received.
#[derive(Debug, Default)]
pub(super) struct VolumeSet {
    /// The volumes that the node was told to publish.
    sent: BTreeMap<VolumeId, VolumeAssignment>,
    /// The volumes that may have changed since the last message.
    changed: BTreeSet<VolumeId>,
}

impl VolumeSet {
    pub(super) fn touch(&mut self, volume: VolumeId) {
        self.changed.insert(volume);
    }

    pub(super) fn touch_all(&mut self, view: &View, node: &NodeId) {
        self.changed.extend(self.sent.keys().cloned());
        let here = view.volumes().filter(|volume| volume.status_on(node.as_str()).is_some());
        self.changed.extend(here.map(|volume| volume.id.clone()));
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Returns all changes, and adds those of the volumes' secrets to `payloads`. None waits for a
    /// later message: a new task must not find a volume that its node is about to unpublish.
    pub(super) fn take_changes(
        &mut self,
        view: &View,
        node: &NodeId,
        users: &mut PayloadUsers,
        payloads: &mut BTreeMap<PayloadId, AssignmentAction>,
    ) -> Vec<(AssignmentAction, VolumeAssignment)> {
        let mut changes = Vec::new();
        for id in mem::take(&mut self.changed) {
            let before = self.sent.remove(&id);
            let found = view.volume(&id).and_then(|volume| assignment(volume, node));
            let secrets_before = secrets(before.as_ref());
            match found {
                Some((State::Published, volume)) => {
                    if before.as_ref() != Some(&volume) {
                        changes.push((AssignmentAction::Update, volume.clone()));
                    }
                    self.sent.insert(id.clone(), volume);
                }
                // Also if it was never sent: the leader waits for the report of the node.
                Some((State::PendingNodeUnpublish, volume)) => {
                    changes.push((AssignmentAction::Remove, volume));
                }
                Some((State::PendingPublish | State::PendingUnpublish, _)) | None => {
                    changes.extend(before.map(|volume| (AssignmentAction::Remove, volume)));
                }
            }
            users.replace_needed(&secrets_before, &secrets(self.sent.get(&id)), payloads, view);
        }
        changes
    }
}

fn assignment(volume: &Volume, node: &NodeId) -> Option<(State, VolumeAssignment)> {
    let (status, info) = (volume.status_on(node.as_str())?, volume.info()?);
    let spec = volume.body.spec.as_ref()?;
    let assignment = VolumeAssignment {
        id: volume.id.to_string(),
        volume_id: info.volume_id.clone(),
        driver: spec.driver.clone(),
        volume_context: info.volume_context.clone(),
        publish_context: status.publish_context.clone(),
        access_mode: spec.access_mode.clone(),
        secrets: spec.secrets.clone(),
    };
    Some((status.state(), assignment))
}

fn secrets(volume: Option<&VolumeAssignment>) -> BTreeSet<PayloadId> {
    let references = volume.into_iter().flat_map(|volume| &volume.secrets);
    references.map(|reference| PayloadId::Secret(reference.secret.as_str().into())).collect()
}

/// Records that a node has unpublished a volume. A report that no status waits for is ignored.
pub(crate) fn record_unpublished(
    tx: &mut Transaction,
    id: &VolumeId,
    node: &NodeId,
) -> Result<(), Error> {
    let Some(volume) = tx.volume(id) else { return Ok(()) };
    let Some(position) = volume.body.publish_status.iter().position(|status| {
        status.node_id == node.as_str() && status.state() == State::PendingNodeUnpublish
    }) else {
        return Ok(());
    };
    let mut volume = Volume::clone(volume);
    Arc::make_mut(&mut volume.body).publish_status[position].set_state(State::PendingUnpublish);
    tx.update(volume)
}
