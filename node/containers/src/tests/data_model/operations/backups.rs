//! Backups and restores of the two places of the database.

use std::{collections::BTreeMap, path::Path};

use actors_placement::bindings::{
    MAIN, key,
    unfinished_restores::{describe_wait, path_key, volume_key},
};
use actors_state::store::{Transaction, View};
use project_plan::facts::{follow_saved_path, record_restored_path};
use prost_types::Timestamp;
use protocol::{
    objects::Service,
    restore_plan::{
        plan_restore,
        spec_uses::{image_use, path_uses, volume_use},
    },
    swarm::{
        LocalVolume, PlaceUse, PlaceUses, SavedGroup, SavedVolume, UnfinishedRestore,
        VolumeBinding, VolumeCatalog,
    },
};

use super::{
    super::project::{DATABASE, PROJECT},
    containers::{Place, new_task},
    world::{StoredService, World},
};
use crate::sent_folder::testing::Tokens;

#[derive(Clone)]
pub(super) struct ModelBackup {
    catalog: VolumeCatalog,
    /// By their IDs, which are the targets of their places.
    archives: BTreeMap<String, Tokens>,
}

/// How a restore has ended that was not refused.
#[derive(Debug, PartialEq)]
pub(super) enum RestoreEnd {
    Complete,
    /// Its client has lost its power.
    Interrupted,
}

impl World {
    pub(super) fn back_up(&mut self) -> Result<ModelBackup, String> {
        let catalog = self.catalog()?;
        self.end_container(DATABASE);
        self.survive_power_cut();

        let places = self.store.services[DATABASE].places().into_iter();
        let archives = places.map(|(target, place)| (target, self.files_in(&place))).collect();
        self.start_waiting_tasks();
        Ok(ModelBackup { catalog, archives })
    }

    /// `volume restore --replace`. Fails with the refusal.
    pub(super) fn restore(&mut self, backup: &ModelBackup) -> Result<RestoreEnd, String> {
        let selected = Vec::from_iter(&backup.catalog.groups);
        let plan = plan_restore(&backup.catalog, &selected, &[], &self.catalog()?);
        if !plan.refusals.is_empty() {
            return Err(plan.refusals.join("; "));
        }

        for mut group in plan.groups {
            for copy in group.volumes.iter_mut().filter_map(|volume| volume.copy.as_mut()) {
                follow_saved_path(copy, &self.store.places)?;
            }

            self.end_container(DATABASE);
            self.store.restore_marks = group.volumes.iter().map(|one| self.mark_key(one)).collect();

            for volume in &group.volumes {
                if self.loses_power() {
                    return Ok(RestoreEnd::Interrupted);
                }
                self.replace_place(volume, &backup.archives[&volume.archive_id]);
            }

            self.store.restore_marks.clear();
            self.survive_power_cut();
        }
        self.start_waiting_tasks();
        Ok(RestoreEnd::Complete)
    }

    /// Whether the leader holds the tasks of a service back, because a restore of its places is unfinished.
    pub(super) fn awaits_restore(&self, service: &StoredService) -> bool {
        if self.store.restore_marks.is_empty() {
            return false;
        }

        let mut tx = Transaction::begin(&View::default());
        for stored in self.store.services.values() {
            tx.create(Service::from(stored.to_wire())).unwrap();
        }
        tx.put_project(PROJECT, &self.store.record()).unwrap();

        for (volume, node_id) in self.bindings() {
            let binding = VolumeBinding { node_id, ..Default::default() };
            tx.put_state(&key(&volume, MAIN), &binding).unwrap();
        }
        for mark in &self.store.restore_marks {
            tx.put_state(mark, &UnfinishedRestore { archive_id: mark.clone() }).unwrap();
        }

        let view = tx.seal(1, Timestamp::default()).view;
        describe_wait(&view, &new_task(service, "")).is_some()
    }

    fn mark_key(&self, volume: &SavedVolume) -> String {
        match volume.project_path() {
            Some(path) => path_key(path),
            None => {
                volume_key(&volume.name, &self.bindings().remove(&volume.name).unwrap_or_default())
            }
        }
    }

    fn replace_place(&mut self, volume: &SavedVolume, archive: &Tokens) {
        match volume.project_path() {
            Some(path) => {
                self.disk.replace(Path::new(&path.path), archive);
                record_restored_path(&mut self.store.places, volume, path, &path.node_id);
            }
            None => self.volumes.entry(volume.name.clone()).or_default().files = archive.clone(),
        }
    }

    /// Lists the places and the uses of the database, as the leader does. Fails if it would miss a place.
    fn catalog(&self) -> Result<VolumeCatalog, String> {
        let service = &self.store.services[DATABASE];
        let uses = self.uses_of(service);
        if uses.len() != service.places().len() {
            return Err(format!("the leader lists only {uses:?}"));
        }

        let volumes = uses.iter().map(saved_volume).collect();
        let group = SavedGroup { node_id: self.node_for(service), volumes, ..Default::default() };
        let deployed_services = BTreeMap::from([(DATABASE.to_owned(), PROJECT.to_owned())]);

        let listed = PlaceUses { uses, deployed_services };
        Ok(VolumeCatalog { groups: vec![group], uses: Some(listed), ..Default::default() })
    }

    fn uses_of(&self, service: &StoredService) -> Vec<PlaceUse> {
        let spec = &service.spec;
        let mounts = &spec.container().expect("a container").mounts;
        let mut uses = path_uses(spec, &self.direct_paths());

        for (target, place) in service.places() {
            let Place::Volume(name) = place else { continue };

            uses.push(match mounts.iter().find(|mount| mount.target == target) {
                Some(mount) => volume_use(spec, 1, mount, name),
                None => image_use(spec, 1, &target, name),
            });
        }
        uses
    }
}

fn saved_volume(place_use: &PlaceUse) -> SavedVolume {
    let copy = LocalVolume {
        name: place_use.place.clone(),
        project_path: place_use.project_path.clone().map(Box::new),
        ..Default::default()
    };

    SavedVolume {
        name: place_use.place.clone(),
        copy: Some(copy),
        archive_id: place_use.target.clone(),
        ..Default::default()
    }
}
