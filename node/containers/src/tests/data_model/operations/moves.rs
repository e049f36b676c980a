//! Moves the data of the project from the manager to the worker, and back.

use std::{mem, path::Path};

use project_plan::facts::{follow_move, follow_returns, paths_on_node, record_move, record_return};
use protocol::{
    swarm::{FolderState, ProjectPath, Relocation},
    wire::Mount,
};

use super::{
    super::{
        cluster::{MANAGER, ModelVolume, WORKER},
        project::PROJECT,
    },
    world::World,
};
use crate::mounts::superseded_folders::SupersededMark;

impl World {
    /// Returns the paths that the project mounts directly on the manager.
    pub(super) fn direct_paths(&self) -> Vec<ProjectPath> {
        let deployed_spec = |name: &str| self.store.services.get(name).map(|service| &service.spec);
        paths_on_node(PROJECT, MANAGER, &self.store.record(), deployed_spec)
    }

    /// Drains the manager with `--move-volumes`. Fails if the leader would refuse that.
    pub(super) fn move_away(&mut self) -> Result<(), String> {
        let moved = self.relocation().ok_or("the services cannot move")?;

        for path in &moved.paths {
            let files = self.disk.files(Path::new(&path.path));
            let copy = ModelVolume { files, node_id: WORKER.to_owned(), ..Default::default() };
            self.volumes.insert(path.name(), copy);
        }
        self.survive_power_cut();

        self.commit_move(&moved);
        self.survive_power_cut();

        for path in moved.paths.into_iter().filter(|path| path.is_written) {
            self.supersede(&path);
            self.store.originals.push(path);
            self.survive_power_cut();
        }
        self.start_waiting_tasks();
        Ok(())
    }

    fn relocation(&self) -> Option<Relocation> {
        let paths = self.direct_paths();
        let specs = self.store.services.values().map(|service| &service.spec);
        let pinned = Vec::from_iter(specs.filter(|spec| spec.pinned_node() == Some(MANAGER)));

        let is_copied = |mount: &Mount| paths.iter().any(|path| path.provides(&mount.source));
        let has_data = |path: &ProjectPath| {
            let folder = Path::new(&path.path);
            self.disk.exists(folder) && self.state_of(folder) <= FolderState::Intact
        };
        let can_move = pinned.iter().all(|spec| spec.bind_mounts().all(is_copied));
        if pinned.is_empty() || !can_move || !paths.iter().all(has_data) {
            return None;
        }

        let services = pinned.iter().map(|spec| spec.name().to_owned()).collect();
        Some(Relocation {
            from_node_id: MANAGER.into(),
            to_node_id: WORKER.into(),
            services,
            paths,
        })
    }

    fn commit_move(&mut self, moved: &Relocation) {
        self.time += 1;
        let mut record = self.store.record();
        let mut id_count = 0;
        record_move(&mut record, moved, || {
            id_count += 1;
            format!("{}-moved-{id_count}", self.time)
        });

        for service in self.store.services.values_mut() {
            follow_move(&mut service.spec, moved, &record);
        }
        self.store.put_record(record);
        self.store.bound_volumes.extend(moved.paths.iter().map(ProjectPath::name));
        self.take_volumes_to(WORKER);
    }

    /// Marks the original of a moved folder, and gives it another name.
    fn supersede(&mut self, path: &ProjectPath) {
        let folder = Path::new(&path.path);
        let identity = self.disk.facts(folder).expect("it exists").identity;
        let mark = SupersededMark { volume: path.name(), identity, ..Default::default() };

        self.superseded.set(folder, Some(mark));
        self.disk.rename(folder, Path::new(&format!("{}.moved-{}", path.path, self.time)));
    }

    /// Moves all volumes to the manager. Fails if no folder has left it.
    pub(super) fn move_back(&mut self) -> Result<(), String> {
        let originals = &self.store.originals;
        let has_copies = originals.iter().all(|path| self.volumes.contains_key(&path.name()));
        if originals.is_empty() || !has_copies {
            return Err("no folder can return".to_owned());
        }

        for path in mem::take(&mut self.store.originals) {
            self.commit_return(&path);
            self.survive_power_cut();

            if self.store.places.places.get(&path.key).is_some_and(|place| !place.is_volume()) {
                self.install(&path);
                self.survive_power_cut();
            }
        }
        self.start_waiting_tasks();
        Ok(())
    }

    fn commit_return(&mut self, path: &ProjectPath) {
        let mut users = Vec::new();
        for (name, service) in &self.store.services {
            if service.volumes().contains(&path.name()) {
                users.push(name.clone());
            }
        }

        let mut record = self.store.record();
        record_return(&mut record, path, &users);
        for service in self.store.services.values_mut() {
            follow_returns(&mut service.spec, PROJECT, &record);
        }

        // As in the leader, a removed service gets its next home from the places of its mounts.
        for (name, home) in &mut record.homes {
            if *home == WORKER && !self.store.services.contains_key(name) {
                home.clear();
            }
        }
        self.store.put_record(record);
        self.take_volumes_to(MANAGER);
    }

    /// Gives a returning copy its old path.
    fn install(&mut self, path: &ProjectPath) {
        let folder = Path::new(&path.path);
        let copy = self.volumes.remove(&path.name()).expect("it has arrived");

        self.store.bound_volumes.remove(&path.name());
        self.disk.replace(folder, &copy.files);
        self.superseded.set(folder, None);
    }

    fn take_volumes_to(&mut self, node_id: &str) {
        self.containers.clear();

        for volume in self.volumes.values_mut().filter(|volume| !volume.node_id.is_empty()) {
            node_id.clone_into(&mut volume.node_id);
        }
    }
}
