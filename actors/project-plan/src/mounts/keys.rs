//! Keeps a key such as `./data` from leading a service to the data of another one, when compose files in several folders
//! deploy a project.

use std::{collections::BTreeMap, path::Path};

use protocol::{
    swarm::{DataUse, MountPlace, MountSource, PreparationRefusal, ProjectCheckout, ProjectRecord},
    wire::{Mount, ServiceSpec},
};
use rollout::plan::{data::program_of, run_data::path_of_key};

use super::sources::key_in_folder;
use crate::{DeployedProject, deployed::spec_of};

/// A bind mount as the compose files have it.
struct KeyedMount<'f> {
    spec: &'f ServiceSpec,
    mount: &'f Mount,
    source: &'f MountSource,
    key: String,
}

/// The bind mounts of all services in the compose files of a checkout.
pub(crate) struct MountKeys<'f> {
    specs: Vec<&'f ServiceSpec>,
    mounts: Vec<KeyedMount<'f>>,
    checkout: &'f ProjectCheckout,
    project: &'f DeployedProject,
}

impl<'f> MountKeys<'f> {
    pub(crate) fn new(
        specs: Vec<&'f ServiceSpec>,
        checkout: &'f ProjectCheckout,
        project: &'f DeployedProject,
    ) -> Self {
        let mut mounts = Vec::new();
        for spec in specs.iter().copied() {
            for mount in spec.bind_mounts() {
                let Some(source) = checkout.sources.get(&mount.source) else { continue };

                let key = key_in_folder(&mount.source, Some(source), Path::new(&checkout.folder));
                mounts.push(KeyedMount { spec, mount, source, key });
            }
        }
        Self { specs, mounts, checkout, project }
    }

    /// Gives each place the key by which its writers now name it, as `../data` after the compose file has moved into a
    /// subfolder. The earlier key is then free for another folder.
    pub(crate) fn follow_renamed_keys(&self, record: &mut ProjectRecord) {
        // One place may get the earlier key of another, so all leave the record before any returns.
        let mut renamed = Vec::new();
        record.places.retain(|key, place| {
            let Some(new_key) = self.new_key(key, place) else { return true };

            renamed.push((new_key.to_owned(), place.clone()));
            false
        });

        for (key, mut place) in renamed {
            // These describe the project folder of the earlier key.
            place.folder_identity.clear();
            place.link_folder_identity.clear();
            place.link_path.clear();
            record.places.entry(key).or_insert(place);
        }
    }

    /// Returns the other key by which a writer mounts a place, unless the place still needs its `key`.
    fn new_key(&self, key: &str, place: &MountPlace) -> Option<&str> {
        // An absolute path means the same in every folder.
        if key.starts_with('/') || place.path.is_empty() {
            return None;
        }

        let uses = self.uses_of(place);
        let needs_key = |keyed: &KeyedMount<'_>| {
            let is_recorded = |old: &&DataUse| {
                old.service == keyed.spec.name()
                    && Path::new(&old.target) == Path::new(&keyed.mount.target)
            };
            self.leads_to(keyed, place) || uses.iter().any(is_recorded)
        };
        if self.mounts.iter().any(|keyed| keyed.key == key && needs_key(keyed)) {
            return None;
        }

        let is_writer = |spec: &ServiceSpec| uses.iter().any(|old| old.service == spec.name());
        let renamed = self
            .mounts
            .iter()
            .find(|keyed| is_writer(keyed.spec) && self.leads_to(keyed, place))?;
        Some(&renamed.key)
    }

    /// Takes the places of unrelated compose files out of a record, and returns them. A plan with that record gives the
    /// services the files of their own folder.
    ///
    /// Fails if a `wanted` service would still get such a place, only because both call their folders the same. A key has one
    /// place, so it cannot have a second writer, and a reader without files would keep the deployed ones.
    pub(crate) fn take_foreign_places(
        &self,
        wanted: &[&ServiceSpec],
        record: &mut ProjectRecord,
    ) -> Result<BTreeMap<String, MountPlace>, PreparationRefusal> {
        let mut foreign = BTreeMap::new();

        for (key, place) in &record.places {
            let Some(owner) = self.foreign_owner(key, place) else { continue };
            let mounts = Vec::from_iter(self.mounts.iter().filter(|keyed| keyed.key == *key));

            let needs_place =
                mounts.iter().any(|keyed| !keyed.mount.readonly || keyed.source.lacks_files());
            if !needs_place {
                foreign.insert(key.clone(), place.clone());
                continue;
            }

            let mut users = mounts.iter().map(|keyed| keyed.spec.name());
            if let Some(service) = users.find(|name| wanted.iter().any(|spec| spec.name() == *name))
            {
                let reason = format!(
                    "in this project, {key} is {path}, which has the data of {owner}: give the \
                     folder of {service} another name, or these compose files another `name:`; \
                     if {service} is the new name of {owner}, run `up --remove-orphans`; only if \
                     both need that data, mount that absolute path",
                    path = place.path
                );
                return Err(PreparationRefusal { service: service.to_owned(), reason });
            }
        }

        record.places.retain(|key, _| !foreign.contains_key(key));
        Ok(foreign)
    }

    /// Returns the service that has its data in a place, if nothing ties these compose files to that data.
    fn foreign_owner(&self, key: &str, place: &MountPlace) -> Option<&'f str> {
        let origin = self.checkout.origin.as_ref()?;
        let path_here = path_of_key(key, Path::new(&origin.folder))?;
        let is_own =
            path_here == Path::new(&place.path) || place.is_linked_from(&origin.folder_identity);
        // The client looks only at the paths of its own node.
        let exists =
            self.checkout.found_paths.get(&place.path).is_some_and(|found| !found.is_missing);
        if is_own || !exists {
            return None;
        }

        let uses = self.uses_of(place);
        let is_user = |spec: &&ServiceSpec| {
            let deployed = self.project.service(spec.name()).map(spec_of);
            let mounts_place = deployed
                .is_some_and(|old| old.bind_mounts().any(|mount| mount.source == place.path));

            mounts_place || uses.iter().any(|old| old.service == spec.name())
        };
        let source = path_of_key(key, Path::new(&self.checkout.folder))?;
        let has_inactive_writer =
            self.checkout.unused_data_paths.iter().any(|path| Path::new(path) == source);
        if has_inactive_writer || self.specs.iter().any(is_user) {
            return None;
        }

        let mounts = Vec::from_iter(self.mounts.iter().filter(|keyed| keyed.key == key));
        if mounts.iter().any(|keyed| self.leads_to(keyed, place)) {
            return None;
        }

        // A clone or a release folder has no data of its own. It may read the live data, and may call the writer by another name.
        let continues_writer = |keyed: &KeyedMount<'_>| {
            let runs_same_program = |old: &&DataUse| {
                let recorded = self.project.record.programs.get(&old.service);
                recorded.is_none_or(|program| program == program_of(keyed.spec))
            };
            keyed.source.lacks_files() && uses.iter().any(runs_same_program)
        };
        let has_same_files = self.is_of_clone(key, place) || self.is_later_release(&uses);
        if has_same_files
            && mounts.iter().all(|keyed| keyed.mount.readonly || continues_writer(keyed))
        {
            return None;
        }

        let first: &'f DataUse = uses.into_iter().next()?;
        Some(&first.service)
    }

    /// Whether a place was deployed from a clone of this project folder.
    fn is_of_clone(&self, key: &str, place: &MountPlace) -> bool {
        // The path of a place outside its project folder does not tell which folder that is.
        let own_folder =
            place.project_folder(key).filter(|_| place.link_folder_identity.is_empty());
        let folder = own_folder.as_ref().unwrap_or(&self.project.places.folder);

        self.checkout.cloned_folders.contains(folder)
    }

    /// Whether these compose files have a service that was last deployed from the same file as a user of some data. That
    /// identifies a release folder without Git history.
    fn is_later_release(&self, uses: &[&DataUse]) -> bool {
        let files = &self.project.record.service_files;
        let is_continued =
            |file: &String| self.specs.iter().any(|spec| files.get(spec.name()) == Some(file));

        // The record has a file of a repository by its relative path, which unrelated repositories have too.
        let mut files_of_users = uses.iter().filter_map(|old| files.get(&old.service));
        files_of_users.any(|file| Path::new(file).is_absolute() && is_continued(file))
    }

    fn uses_of(&self, place: &MountPlace) -> Vec<&'f DataUse> {
        let record = &self.project.record;
        let uses = record.uses.iter().chain(&record.read_only_uses);

        uses.filter(|old| Path::new(&old.location) == Path::new(&place.path)).collect()
    }

    /// Whether a mount names the path of a place, without any help from the record.
    fn leads_to(&self, keyed: &KeyedMount<'_>, place: &MountPlace) -> bool {
        let path = Path::new(&place.path);
        if keyed.key.starts_with('/') {
            return Path::new(&keyed.key) == path;
        }

        let is_local = !place.node_id.is_empty() && place.node_id == self.checkout.node_id;
        is_local && Path::new(&keyed.source.resolved_path) == path
    }
}
