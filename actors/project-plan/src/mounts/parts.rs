//! Mounts a source that lies inside a sent writable folder as a *part* of that folder's volume. So a web server with
//! `./media:ro` sees what an application with `.:/app` writes there.

use std::{path::Path, slice};

use protocol::{
    project_path::volume_of,
    swarm::mount_source::Declaration,
    wire::{Mount, ServiceSpec},
};
use rollout::plan::run_data::is_settings_file;

use super::MountPlanner;

impl MountPlanner<'_> {
    /// Decides whether a source that is new to the record is mounted from the volume of a folder around it, as `./data/logs`
    /// from the volume of `./data`. If so, returns the name of that folder in the compose files, here `./data`. `home` is the
    /// node that the service must run on, if any.
    ///
    /// Returns `None` if no folder around the source is a volume, if the service mounts the project folder directly or
    /// cannot use the volume, if the source is a configuration file or the input of a run, or if the service already has a read-only copy of it.
    pub(super) fn outer_volume(
        &self,
        mount: &Mount,
        spec: &ServiceSpec,
        home: Option<&str>,
    ) -> Option<String> {
        let outer = self.sent_folder_around(mount)?;
        let key = self.sources.key(&outer);
        let volume = volume_of(self.project.stack, key);

        // A service that already mounts the source from this volume goes on doing so. `--reset-mounts` ignores what is deployed.
        let deployed =
            self.cluster.deployed.get(spec.name()).filter(|_| !self.cluster.resets_places);
        let mut deployed_mounts = deployed.iter().flat_map(|service| &service.mounts);
        let is_part_already =
            deployed_mounts.any(|old| old.source == volume && old.target == mount.target);
        if is_part_already {
            return Some(key.to_owned());
        }

        let is_file = self.is_file(mount);
        let is_plain_file = is_file && !self.is_declared(mount, Declaration::Data);
        let has_settings = is_plain_file && self.has_settings(mount, key);
        if has_settings || self.is_local_input(mount, spec) {
            return None;
        }

        // A service may already run with a separate copy of a file or a read-only source. It keeps that copy:
        // switching to the volume would change its spec, and so restart it although the user has changed nothing.
        let has_copy = deployed.is_some() && self.has_deployed_copy(spec, mount);
        let keeps_copy = has_copy && (is_plain_file || !self.sources.is_writable(mount));
        if keeps_copy {
            return None;
        }

        let can_mount_part = is_file || self.all_nodes_mount_inner_folders(spec);
        let can_use_volume = can_mount_part
            && !self.is_local(home)
            && self.can_run_beside(spec, slice::from_ref(&outer));
        can_use_volume.then(|| key.to_owned())
    }

    /// Whether a file inside the folder `outer_key` is one that only the user edits. It is then sent by itself, so that it
    /// ties its service to no node.
    fn has_settings(&self, file: &Mount, outer_key: &str) -> bool {
        is_settings_file(&file.source, outer_key) || self.is_declared(file, Declaration::Source)
    }

    /// Returns a mount of the innermost writable folder around a source that has a volume of its own.
    pub(super) fn sent_folder_around(&self, inner: &Mount) -> Option<Mount> {
        let parent = Path::new(self.sources.key(inner))
            .parent()
            .filter(|_| !self.sources.is_of_node(inner))?;

        let mut found = None;
        for (source, _) in self.sources.keys.iter().filter(|(_, key)| parent.starts_with(key)) {
            let outer = Mount { source: source.clone(), ..inner.clone() };
            let has_own_volume = match self.recorded_place(&outer) {
                Some(place) => place.is_folder_with_own_volume(),
                None => self.cluster.local_node.is_none() && found.is_none(),
            };

            // A link may lead out of the folder, whose volume then has only that link.
            let is_around = Path::new(&inner.source).starts_with(source)
                && self.resolved_path(inner).starts_with(self.resolved_path(&outer));
            if is_around && has_own_volume && self.sources.is_writable(&outer) {
                found = Some(outer);
            }
        }
        found
    }

    pub(super) fn all_nodes_mount_inner_folders(&self, spec: &ServiceSpec) -> bool {
        let suitable = self.candidates(spec).into_iter();
        let nodes = Vec::from_iter(suitable.filter_map(|node| node.description.as_ref()));

        !nodes.is_empty() && nodes.iter().all(|node| node.mounts_inner_folders())
    }
}
