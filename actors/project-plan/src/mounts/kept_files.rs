//! Lets a service keep the files of a source that this checkout lacks, as a clone lacks a `./media` that Git ignores.
//!
//! Only sources without a recorded place need this. What they keep is not recorded either, so the next checkout that has files
//! replaces it.

use std::path::Path;

use protocol::{
    injected_bug,
    project_path::{FILE_NAME, volume_of},
    swarm::{
        KeptSecret, MountPlace, MountSource,
        mount_source::{Declaration, Kind},
    },
    wire::{ContainerSpec, Mount, SecretReference, ServiceSpec, secret_reference::Target},
};

use super::{MountPlanner, adoption::place_at, rewrite::secret_of};
use crate::deployed::spec_of;

/// Where the files of a source are that this checkout lacks.
pub(super) enum KeptFiles {
    /// A path that was mounted directly from another checkout.
    Path(MountPlace),
    /// The copy that a move has made of such a path.
    Volume(MountPlace),
    /// What another checkout has sent.
    Secret(KeptSecret),
}

impl MountPlanner<'_> {
    /// Returns the files that a service gets in place of a missing or empty source. Returns `None` if the source has files, or
    /// if no earlier deployment has any.
    pub(super) fn kept_files(&self, mount: &Mount, spec: &ServiceSpec) -> Option<KeptFiles> {
        if injected_bug!(EmptySourceReplacesFiles) {
            return None;
        }

        let is_placed = self.sources.is_of_node(mount) || self.recorded_place(mount).is_some();
        if self.cluster.resets_places || is_placed || !self.lacks_files(mount) {
            return None;
        }

        if self.sources.is_writable(mount) {
            return self.sent_file_without_ro(mount).map(KeptFiles::Secret);
        }
        if let Some(place) = self.earlier_path(mount, spec) {
            return self.shows_nested_data(mount, &place).then_some(KeptFiles::Path(place));
        }

        // A copy may lack the mount points for the live data inside it.
        if !self.data_inside(mount).is_empty() {
            return None;
        }
        match self.deployed_volume(mount, spec) {
            Some(place) => Some(KeptFiles::Volume(place)),
            None => self.deployed_secret(mount).map(KeptFiles::Secret),
        }
    }

    /// Returns the node on which a service keeps the files of any source.
    pub(super) fn node_of_kept_files(&self, spec: &ServiceSpec) -> Option<String> {
        spec.bind_mounts().find_map(|mount| match self.kept_files(mount, spec)? {
            KeptFiles::Path(place) => {
                self.can_run_on(spec, &place.node_id).then_some(place.node_id)
            }
            KeptFiles::Volume(_) | KeptFiles::Secret(_) => None,
        })
    }

    /// Whether this checkout has no files at the source of a mount.
    pub(super) fn lacks_files(&self, mount: &Mount) -> bool {
        self.project.sources.get(&mount.source).is_some_and(MountSource::lacks_files)
    }

    /// Whether the client has looked at a path of its node, and has found no files.
    pub(super) fn is_found_empty(&self, path: &str) -> bool {
        self.project.found_paths.get(path).is_some_and(|found| found.lacks_files)
    }

    /// Returns the path of another checkout from which a service has read a source. A new service may be a renamed one, so it
    /// also gets the path of any other reader.
    fn earlier_path(&self, mount: &Mount, spec: &ServiceSpec) -> Option<MountPlace> {
        let place = match self.cluster.project.service(spec.name()) {
            Some(deployed) => self.path_read_by(spec_of(deployed), mount)?,
            None => {
                let mut others = self.cluster.project.services.iter().map(spec_of);
                let of_other_reader = others.find_map(|other| self.path_read_by(other, mount));

                let place = of_other_reader.or_else(|| self.path_before_removal(mount, spec))?;
                self.can_run_on(spec, &place.node_id).then_some(place)?
            }
        };

        let is_the_source =
            self.is_local(Some(&place.node_id)) && self.is_source_of(mount, &place.path);
        (!is_the_source).then_some(place)
    }

    /// Returns the path at which a deployed service reads the source of `mount`, unless that path has no files either.
    fn path_read_by(&self, deployed: &ServiceSpec, mount: &Mount) -> Option<MountPlace> {
        let key = self.sources.key(mount);
        let has_key = |old: &&Mount| match deployed.places().and_then(|facts| facts.of_mount(old)) {
            Some(fact) => fact.key == key,
            // A source outside the project folder, such as `../shared`, has no fact.
            None => old.target == mount.target && Path::new(&old.source).ends_with(tail_of(key)),
        };

        let node_id = deployed.required_node()?;
        let path = &deployed.bind_mounts().find(has_key)?.source;

        // A client on another machine cannot look, and running tasks may have the files even if their path is gone.
        let has_files = self.project.found_paths.get(path).is_some_and(|found| !found.lacks_files);
        let may_have_files = has_files || !self.is_local(Some(node_id));
        may_have_files.then(|| MountPlace {
            node_id: node_id.to_owned(),
            path: path.clone(),
            ..Default::default()
        })
    }

    /// Returns the path that a removed service has had in the recorded project folder, unless its node lacks that path.
    fn path_before_removal(&self, mount: &Mount, spec: &ServiceSpec) -> Option<MountPlace> {
        let record = &self.cluster.record;
        let home = record.homes.get(spec.name()).filter(|home| !home.is_empty())?;
        let inner = self.sources.key(mount).strip_prefix("./")?;
        let place = place_at(home, &Path::new(&record.folder).join(inner));

        let lacking = self.cluster.answers.missing_paths.as_ref()?.nodes.get(&place.path)?;
        (!lacking.ids.contains(home)).then_some(place)
    }

    /// Whether all written folders inside the source of a mount have their live data within `outer`.
    fn shows_nested_data(&self, mount: &Mount, outer: &MountPlace) -> bool {
        self.data_inside(mount).iter().all(|inner| {
            self.recorded_place(inner).is_some_and(|place| {
                place.node_id == outer.node_id && Path::new(&place.path).starts_with(&outer.path)
            })
        })
    }

    /// Returns the place of the volume that a deployed service has for a source.
    fn deployed_volume(&self, mount: &Mount, spec: &ServiceSpec) -> Option<MountPlace> {
        let volume = volume_of(self.project.stack, self.sources.key(mount));
        let mounts = &self.cluster.deployed.get(spec.name())?.mounts;
        let deployed = mounts.iter().find(|old| old.source == volume)?;

        let is_file = deployed.project_part() == Some(FILE_NAME);
        Some(MountPlace { is_file, ..Default::default() })
    }

    /// Returns the secret of a single file that is mounted without `:ro`. Its absence would make it the volume of a folder.
    fn sent_file_without_ro(&self, mount: &Mount) -> Option<KeptSecret> {
        let is_absent = self.kind_of(mount) == Some(Kind::Absent);
        if !is_absent || self.is_declared(mount, Declaration::Data) {
            return None;
        }

        self.deployed_secret(mount).filter(|secret| !secret.is_packed)
    }

    /// Returns the secret that any deployed service has for a source. All users of a source share its secret.
    fn deployed_secret(&self, mount: &Mount) -> Option<KeptSecret> {
        let name = secret_of(self.project.stack, self.sources.key(mount));
        let specs = self.cluster.project.services.iter().map(spec_of);

        specs.filter_map(ServiceSpec::container).find_map(|container| {
            let secret = container.secrets.iter().find(|old| old.secret_name.starts_with(&name))?;
            kept_secret(container, secret).map(|(_, kept)| kept)
        })
    }
}

/// Returns the target of a secret in a deployed container, and what lets the next deployment keep it.
pub(super) fn kept_secret(
    container: &ContainerSpec,
    secret: &SecretReference,
) -> Option<(String, KeptSecret)> {
    let Target::File(file) = secret.target.as_ref()?;

    let kept = KeptSecret {
        name: secret.secret_name.clone(),
        is_packed: container.instructions().is_packed(&file.name),
        uid: file.uid.clone(),
        gid: file.gid.clone(),
        mode: file.mode,
    };
    Some((file.name.clone(), kept))
}

/// Returns the end of a key that its path has in every checkout: `shared` for `../shared`.
fn tail_of(key: &str) -> &str {
    key.trim_start_matches("~/").trim_start_matches("./").trim_start_matches("../")
}
