//! How a restored store marks the nodes that it waits for, and the volumes that may have moved since the backup.

use std::{slice, time::Duration};

use crate::{
    objects::unix_nanos,
    state::State,
    swarm::{
        BackupSettings, BackupStanding, LastUse, NodeReason, NotificationSettings, ProjectCommand,
        ProjectData, ProjectRecord, RestoreJob, RestoredFolders, UsedPlace, VolumeRecord,
        data_use::Kind, last_use::Verdict,
    },
    wire::{NodeRole, Resource, StoreSnapshot, node_status},
};

/// How long a worker has to register after a restore, from the start of the manager. That is more time than after an
/// election, because an operator may have to give it the address of the new manager.
pub const RETURN_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// How far a restored or repaired log begins after its source. Clients may hold later versions of the lost cluster, and those
/// must not name other writes.
pub const INDEX_GAP: u64 = 1_000_000_000;

/// Marks the workers that were up, so that their tasks are not replaced before they find the new manager. Also marks the
/// volumes, of which these workers may have newer copies, and drops the commands that were meant for the old data.
pub fn mark_objects(objects: &mut StoreSnapshot) {
    mark_volumes(&mut objects.resources);
    drop_project_commands(&mut objects.resources);

    let workers = objects.nodes.iter_mut().filter(|node| node.role() == NodeRole::Worker);
    for status in workers.filter_map(|node| node.status.as_mut()) {
        if status.state() != node_status::State::Down {
            status.set_state(node_status::State::Unknown);
            status.set_reason(NodeReason::Restored);
        }
    }
}

/// Marks the objects of a backup for a new manager. The earlier cluster may still run, so the new one only reads its backups.
pub fn mark_restored(objects: &mut StoreSnapshot) {
    mark_objects(objects);
    edit_states(&mut objects.resources, |settings: &mut BackupSettings| {
        if settings.standing() != BackupStanding::Rehearsal {
            settings.set_standing(BackupStanding::Restored);
        }
    });
}

/// Makes restored objects those of a rehearsal, which sends no notifications, and never writes a backup.
pub fn mark_rehearsal(objects: &mut StoreSnapshot) {
    objects.resources.retain(|resource| resource.kind != NotificationSettings::KIND);
    edit_states(&mut objects.resources, |settings: &mut BackupSettings| {
        settings.set_standing(BackupStanding::Rehearsal);
    });
}

/// Marks the records of local volumes and of projects among the resources of a backup. Tasks that require these volumes, or
/// write to places of these projects, then start only after the nodes have reported their copies.
pub fn mark_volumes(resources: &mut [Resource]) {
    edit_states(resources, |record: &mut VolumeRecord| record.is_restored = true);
    edit_states(resources, |record: &mut ProjectRecord| {
        record.data.iter_mut().for_each(mark_folders);
    });
    // A backup of release 0.6 is restored before the migration, which keeps the mark.
    edit_states(resources, mark_folders);

    resources.iter_mut().for_each(mark_end_of_knowledge);
}

/// Notes in the record of a project when it was last written, so that the next deployment asks the nodes for later data.
/// The mark of an earlier restore stays.
fn mark_end_of_knowledge(resource: &mut Resource) {
    let Some(written_at) = resource.meta.and_then(|meta| meta.updated_at) else { return };
    let mark = |data: &mut ProjectData| {
        data.complete_until_unix_nanos.get_or_insert(unix_nanos(&written_at));
    };

    let resources = slice::from_mut(resource);
    edit_states(resources, |record: &mut ProjectRecord| record.data.iter_mut().for_each(mark));
    edit_states(resources, mark);
}

fn mark_folders(data: &mut ProjectData) {
    if data.needs_survey() {
        data.restored_folders = Some(RestoredFolders { is_waiting: true, ..Default::default() });
    }
}

impl ProjectData {
    /// Whether the nodes may have newer places than this record, if the managers have lost changes.
    pub fn needs_survey(&self) -> bool {
        let has_folders = self.uses.iter().any(|data_use| data_use.kind() == Kind::NodePath);
        // No use lists the volumes that an image gives to several replicas.
        let has_image_volumes = self.images.values().any(|image| !image.paths.is_empty());
        let may_have_notes = (!self.uses.is_empty() || has_image_volumes) && !self.is_disposable();

        has_folders || may_have_notes
    }

    /// Returns the places to which services have switched, without the restored managers knowing it.
    pub fn lost_places(&self) -> impl Iterator<Item = &UsedPlace> {
        let last_uses = self.restored_folders.iter().flat_map(|survey| &survey.last_uses);
        let lost = last_uses.filter(|last| last.verdict() == Verdict::Lost);

        lost.filter_map(|last| last.place.as_ref())
    }

    /// Whether a note is about one of the [`Self::lost_places`].
    pub fn has_lost(&self, note: &UsedPlace) -> bool {
        self.lost_places().any(|lost| lost.has_target_of(note) && lost.location == note.location)
    }

    /// Records that the place of a path was chosen on purpose after a restore, so that no note holds its tasks.
    pub fn decide_place(&mut self, service: &str, target: &str) {
        let Some(mut survey) = self.restored_folders.take() else { return };

        let path =
            UsedPlace { service: service.into(), target: target.into(), ..Default::default() };
        survey.set_last_use(path, Verdict::Decided);
        self.restored_folders = survey.remainder();
    }
}

impl RestoredFolders {
    /// Returns what is known about the path of a note.
    pub fn last_use_of(&self, note: &UsedPlace) -> Option<&LastUse> {
        self.last_uses.iter().find(|last| last.has_target_of(note))
    }

    /// Replaces what is known about the path of a note.
    pub fn set_last_use(&mut self, note: UsedPlace, verdict: Verdict) {
        self.last_uses.retain(|last| !last.has_target_of(&note));
        self.last_uses.push(LastUse { place: Some(note), verdict: verdict.into() });
    }

    /// Drops what only further reports would need, if none is due. Returns `None` if nothing is left.
    pub fn remainder(mut self) -> Option<Self> {
        if !self.is_waiting && self.silent_node_ids.is_empty() {
            self.began_at_unix_nanos = None;
            self.chosen_volumes.clear();
            self.last_uses.retain(|last| last.verdict() == Verdict::Lost);
        }
        Some(self).filter(|survey| *survey != Self::default())
    }
}

impl LastUse {
    fn has_target_of(&self, note: &UsedPlace) -> bool {
        self.place.as_ref().is_some_and(|place| place.has_target_of(note))
    }
}

/// Changes all readable values of one kind of state.
fn edit_states<T: State>(resources: &mut [Resource], edit: impl Fn(&mut T)) {
    let of_kind = resources.iter_mut().filter(|resource| resource.kind == T::KIND);

    for payload in of_kind.filter_map(|resource| resource.payload.as_mut()) {
        if let Ok(mut value) = T::decode(&*payload.value) {
            edit(&mut value);
            payload.value = value.encode_to_vec();
        }
    }
}

/// Drops the commands of projects and the restores from the resources of a backup. An unfinished `down --volumes` would
/// otherwise delete the volumes that have its names now, and an unfinished restore would replace them.
pub fn drop_project_commands(resources: &mut Vec<Resource>) {
    resources
        .retain(|resource| ![ProjectCommand::KIND, RestoreJob::KIND].contains(&&*resource.kind));
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use prost_types::Any;

    use super::*;
    use crate::swarm::DataUse;

    fn resource_with<T: State>(value: &T) -> Resource {
        let payload = Some(Any { value: value.encode_to_vec(), ..Default::default() });
        Resource { kind: T::KIND.into(), payload, ..Default::default() }
    }

    #[test]
    fn folders_are_marked_in_both_forms_of_a_record() {
        let both_forms = |data: ProjectData| {
            let record = ProjectRecord { data: Some(data.clone()), ..Default::default() };
            [resource_with(&record), resource_with(&data)]
        };
        let uses = vec![DataUse { kind: Kind::NodePath.into(), ..Default::default() }];
        let data = ProjectData { uses, ..Default::default() };
        let mut resources = both_forms(data.clone());

        mark_volumes(&mut resources);

        let restored_folders = Some(RestoredFolders { is_waiting: true, ..Default::default() });
        assert_eq!(resources, both_forms(ProjectData { restored_folders, ..data }));
    }

    #[test]
    fn project_with_only_volumes_is_surveyed_too() {
        let mut data = ProjectData { uses: vec![DataUse::default()], ..Default::default() };

        mark_folders(&mut data);

        assert!(data.restored_folders.is_some_and(|survey| survey.is_waiting));
    }

    #[test]
    fn restored_cluster_only_reads_its_backups() {
        let resources = vec![resource_with(&BackupSettings::default())];
        let mut objects = StoreSnapshot { resources, ..Default::default() };

        mark_restored(&mut objects);

        let restored =
            BackupSettings { standing: BackupStanding::Restored.into(), ..Default::default() };
        assert_eq!(objects.resources, [resource_with(&restored)]);
    }

    #[test]
    fn rehearsal_has_no_notifications_and_stays_a_rehearsal() {
        let resources = vec![
            resource_with(&BackupSettings::default()),
            resource_with(&NotificationSettings::default()),
        ];
        let mut objects = StoreSnapshot { resources, ..Default::default() };

        mark_rehearsal(&mut objects);
        mark_restored(&mut objects);

        let rehearsal =
            BackupSettings { standing: BackupStanding::Rehearsal.into(), ..Default::default() };
        assert_eq!(objects.resources, [resource_with(&rehearsal)]);
    }

    #[test]
    fn commands_of_projects_are_dropped() {
        let resource = |kind: &str| Resource { kind: kind.into(), ..Default::default() };
        let mut resources =
            Vec::from([ProjectCommand::KIND, RestoreJob::KIND, VolumeRecord::KIND].map(resource));

        drop_project_commands(&mut resources);

        assert_eq!(resources, [resource(VolumeRecord::KIND)]);
    }

    #[test]
    fn only_readable_records_of_volumes_are_marked() {
        let resource = |kind: &str, value: &[u8]| Resource {
            kind: kind.into(),
            payload: Some(Any { value: value.into(), ..Default::default() }),
            ..Default::default()
        };
        let marked = VolumeRecord { is_restored: true, ..Default::default() }.encode_to_vec();

        for (kind, before, after) in [
            (VolumeRecord::KIND, vec![], marked),
            (VolumeRecord::KIND, vec![0xff], vec![0xff]),
            ("other", vec![], vec![]),
        ] {
            let mut resources = [resource(kind, &before)];
            mark_volumes(&mut resources);
            assert_eq!(resources, [resource(kind, &after)]);
        }
    }
}
