//! Finds the mounts that would show a copy of a folder whose live data is in a volume.

use std::{collections::BTreeMap, path::Path, slice};

use protocol::{
    finding::FindingCode,
    project_path::{INNER_FOLDERS_SINCE, volume_of},
    swarm::{MountPlace, ProjectPath, mount_source::Declaration},
    wire::{Mount, ServiceSpec},
};
use rollout::plan::{
    data::normalized,
    run_data::{PROJECT_FOLDER, is_settings_file},
};

use super::{MountPlanner, replacement::Replacement};
use crate::deployed::spec_of;

/// A source without a place of its own, inside a folder of the project that is a volume.
pub(crate) struct PathInVolume<'p> {
    /// The key of the folder for which the whole volume stands.
    outer_key: &'p str,
    pub(crate) volume: String,
    /// As `VOLUME/PATH`, by which its node is asked whether it has files.
    pub(crate) path: String,
}

impl<'p> PathInVolume<'p> {
    /// Returns `None` unless the innermost of the `places` at or around a key is the volume of an outer folder.
    pub(crate) fn of(
        project: &str,
        key: &str,
        places: &'p BTreeMap<String, MountPlace>,
    ) -> Option<Self> {
        let around = places.iter().filter(|(outer, _)| Path::new(key).starts_with(outer));
        let (innermost, place) = around.max_by_key(|(outer, _)| outer.len())?;
        if innermost == key || !place.is_volume() {
            return None;
        }

        let outer_key = if place.part_of.is_empty() { innermost } else { &place.part_of };
        let inner = Path::new(key).strip_prefix(outer_key).ok()?;
        let volume = volume_of(project, outer_key);
        Some(Self { outer_key, path: normalized(&Path::new(&volume).join(inner)), volume })
    }
}

impl MountPlanner<'_> {
    /// Reports if a service does not get the live data with the `replacement` of a mount. A harm stops only a new mount.
    pub(super) fn find_outdated_copy(
        &mut self,
        mount: &Mount,
        replacement: &Replacement,
        spec: &ServiceSpec,
        home: Option<&str>,
    ) {
        self.find_data_of_other_project(mount, spec, home);

        let is_part =
            matches!(replacement, Replacement::Volume(place) if !place.part_of.is_empty());
        if self.is_run(spec) && !is_part && !self.is_deployed_with(spec, mount) {
            self.find_copy_in_run(mount, spec);
        }
    }

    /// Whether a spec is that of a run, or of the placeholder that is deployed ahead of it.
    fn is_run(&self, spec: &ServiceSpec) -> bool {
        self.project.is_for_run || spec.is_placeholder()
    }

    /// Whether a run mounts local files that the volume around them lacks, such as a new file to import.
    pub(super) fn is_local_input(&self, mount: &Mount, spec: &ServiceSpec) -> bool {
        // A writable folder is for results, which must reach the volume.
        let is_input = self.is_file(mount) || !self.sources.is_writable(mount);
        let has_files_in_volume = self
            .path_in_volume(mount)
            .and_then(|inner| self.cluster.answers.volume_paths.get(&inner.path));

        self.is_run(spec)
            && is_input
            && !self.lacks_files(mount)
            && has_files_in_volume == Some(&false)
    }

    fn path_in_volume(&self, mount: &Mount) -> Option<PathInVolume<'_>> {
        PathInVolume::of(self.project.stack, self.sources.key(mount), &self.cluster.record.places)
    }

    /// Stops a run that gets a copy of a path, although tasks may have written to that path in the volume around it.
    fn find_copy_in_run(&mut self, mount: &Mount, spec: &ServiceSpec) {
        let Some(PathInVolume { outer_key, volume, .. }) = self.path_in_volume(mount) else {
            return;
        };

        let is_source = self.is_declared(mount, Declaration::Source)
            || (self.is_file(mount) && is_settings_file(&mount.source, outer_key));
        let has_data = !self.holders_of(slice::from_ref(&volume)).is_empty();
        if is_source || !has_data || self.leads_out_of(outer_key, mount) {
            return;
        }

        let key = self.sources.key(mount);
        let finding = if self.is_local_input(mount, spec) {
            let statement = format!("{key} has no files in volume {volume}, so the run gets yours");
            FindingCode::MountElsewhere.of_service(spec.name(), statement)
        } else {
            let cause = if self.is_file(mount) || self.all_nodes_mount_inner_folders(spec) {
                "the service cannot use that volume".to_owned()
            } else {
                format!("a folder within a volume needs Docker Engine {INNER_FOLDERS_SINCE}")
            };
            let statement = format!(
                "the run would get a copy of {key}, and not the live data in volume {volume}, \
                 because {cause}"
            );
            let remedy = format!(
                "mount {outer_key} itself, or declare {key} under x-swarm.files as `source` if no \
                 task writes to it"
            );
            FindingCode::MountElsewhere
                .of_service(spec.name(), statement)
                .with_remedy(remedy)
                .as_harm()
        };
        self.findings.push(finding);
    }

    /// Whether a link takes the source of a mount out of the folder with `outer_key`.
    fn leads_out_of(&self, outer_key: &str, mount: &Mount) -> bool {
        let outer =
            self.sources.with_key(outer_key).and_then(|path| self.project.sources.get(path));
        outer.is_some_and(|outer| !self.resolved_path(mount).starts_with(&outer.resolved_path))
    }

    /// Reports a source at, inside or around a folder that another project has moved or sent into a volume.
    fn find_data_of_other_project(
        &mut self,
        mount: &Mount,
        spec: &ServiceSpec,
        home: Option<&str>,
    ) {
        let mut others = self.cluster.project.moved_paths.iter();
        let Some(other) = others.find(|other| self.misses_data(mount, other, spec, home)) else {
            return;
        };

        let statement = format!(
            "{} is outdated, because the project {} has the data of its {} in volume {}",
            self.sources.key(mount),
            other.project,
            other.key,
            other.name()
        );
        let finding = FindingCode::MountElsewhere
            .of_service(spec.name(), statement)
            .with_remedy("mount that volume as an external one");

        // Another user, or another machine, has a home folder of its own.
        let may_be_other_folder = other.node_id.is_empty() && other.key.starts_with('~');
        let is_harm = !may_be_other_folder && !self.is_deployed_with(spec, mount);
        self.findings.push(if is_harm { finding.as_harm() } else { finding });
    }

    /// Whether a mount would show the data of an `other` project under Compose, and does not here.
    fn misses_data(
        &self,
        mount: &Mount,
        other: &ProjectPath,
        spec: &ServiceSpec,
        home: Option<&str>,
    ) -> bool {
        if !self.is_on_machine_of(other, mount, spec, home) {
            return false;
        }

        // The path of a sent folder such as `~/data` is its key.
        let key = self.sources.key(mount);
        let names = [Path::new(key), Path::new(&mount.source), self.resolved_path(mount)];
        let data = Path::new(&other.path);
        if names.contains(&data) {
            return true;
        }

        // A project in a subfolder of the other one has its own files there.
        let is_own_folder = other.is_project_folder() && key.starts_with(PROJECT_FOLDER);
        let is_source = other.is_project_folder()
            && self.is_file(mount)
            && is_settings_file(&mount.source, &other.key);
        let is_inside = names.iter().any(|name| name.starts_with(data));

        // Monitoring tools mount the root folder on every node.
        let is_around = names.iter().any(|name| name.parent().is_some() && data.starts_with(name));
        let mut mounts = spec.container().into_iter().flat_map(|container| &container.mounts);
        let has_volume = mounts.any(|own| own.source == other.name());

        (is_inside && !is_own_folder && !is_source) || (is_around && !has_volume)
    }

    /// Whether the source of a mount means a path of the machine on which an `other` project has had its folder.
    fn is_on_machine_of(
        &self,
        other: &ProjectPath,
        mount: &Mount,
        spec: &ServiceSpec,
        home: Option<&str>,
    ) -> bool {
        let is_of_node = self.sources.is_of_node(mount);

        let is_sent = other.node_id.is_empty();
        if is_sent {
            // One folder can be deployed under several names, each of which is meant to have its own `./data`.
            let keys = [self.sources.key(mount), &other.key];
            return !is_of_node && !keys.iter().all(|key| key.starts_with(PROJECT_FOLDER));
        }

        let node_id = match self.recorded_place(mount) {
            Some(place) if place.is_volume() => return false,
            Some(_) => home,
            None if is_of_node => home,
            None => self.cluster.local_node,
        };
        match node_id {
            Some(node_id) => node_id == other.node_id,
            None => is_of_node && self.is_allowed_on(spec, &other.node_id),
        }
    }

    /// Whether an earlier deployment has given a source its place, or has given this mount to the service. The placeholder
    /// of a run does not count, because no task has used its mounts.
    fn is_deployed_with(&self, spec: &ServiceSpec, mount: &Mount) -> bool {
        let has_place = self.cluster.record.places.contains_key(self.sources.key(mount));

        let deployed = self.cluster.project.service(spec.name()).map(spec_of);
        let has_mount = deployed.filter(|old| !old.is_placeholder()).is_some_and(|old| {
            self.has_deployed_copy(spec, mount)
                || old.bind_mounts().any(|own| own.source == mount.source)
        });
        has_place || has_mount
    }
}
