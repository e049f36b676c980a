//! Gives a source that has no place yet the place in which its data already is, or in which another service will write it.

use std::{
    collections::BTreeMap,
    mem,
    path::{Path, PathBuf},
};

use protocol::{
    finding::FindingCode,
    project_path::volume_of,
    swarm::{
        MountPlace, PreparationRefusal,
        mount_source::{Declaration, Kind},
        node_answers::Content,
    },
    wire::{Mount, ServiceSpec, mount::Type},
};

use super::{
    MountPlanner, deployed::MountChange, home::is_global, rewrite::secret_of, sources::key_of,
};

/// The key of the project folder itself.
const PROJECT_FOLDER: &str = "./";

/// A source in the project, with the services of this deployment that mount it.
struct SharedSource<'s> {
    /// Any of its mounts.
    mount: &'s Mount,
    uses: Vec<(&'s ServiceSpec, &'s Mount)>,
}

impl MountPlanner<'_> {
    /// Records a place for each source of these services whose data exists already.
    pub(super) fn adopt_places(
        &mut self,
        specs: &[&ServiceSpec],
    ) -> Result<(), PreparationRefusal> {
        for spec in specs {
            self.adopt_folders(spec);
        }
        if self.cluster.resets_places {
            return Ok(());
        }
        self.adopt_found_places(specs);

        for source in self.sources_outermost_first(specs) {
            if self.recorded_place(source.mount).is_some() {
                continue;
            }

            let found = self
                .unused_volume(&source)?
                .or_else(|| self.path_on_node(&source))
                .or_else(|| self.volume_of_inactive_writer(&source));
            if let Some(place) = found {
                self.record_place(source.mount, place);
            } else if self.is_sent(&source) {
                self.sent_without_place.push(source.mount.clone());
            }
        }
        Ok(())
    }

    /// Records the writable folders of a service that `stack deploy` has created, so that it keeps them.
    fn adopt_folders(&mut self, spec: &ServiceSpec) {
        let deployed = self.cluster.deployed.get(spec.name());
        let Some(deployed) = deployed.filter(|service| !service.is_compose) else { return };

        for MountChange { old, new } in deployed.replaced_by(spec) {
            if old.r#type() == Type::Bind && self.sources.is_writable(new) {
                let node_id = deployed.node_id.clone().unwrap_or_default();
                let place = MountPlace { node_id, path: old.source.clone(), ..Default::default() };
                self.plan.record.places.entry(self.sources.key(new).to_owned()).or_insert(place);
            }
        }
    }

    fn sources_outermost_first<'s>(&self, specs: &[&'s ServiceSpec]) -> Vec<SharedSource<'s>> {
        let mut by_path = BTreeMap::<&Path, SharedSource<'s>>::new();

        for spec in specs {
            for mount in spec.bind_mounts().filter(|mount| !self.sources.is_of_node(mount)) {
                let unused = SharedSource { mount, uses: Vec::new() };
                by_path.entry(Path::new(&mount.source)).or_insert(unused).uses.push((spec, mount));
            }
        }
        by_path.into_values().collect()
    }

    /// Returns the volume that a restore has brought into a cluster without the record of the project.
    fn unused_volume(
        &self,
        source: &SharedSource<'_>,
    ) -> Result<Option<MountPlace>, PreparationRefusal> {
        let key = self.sources.key(source.mount);
        let volume = volume_of(self.project.stack, key);

        let content = self.cluster.answers.unused_volumes.get(&volume);
        let Some(content) = content.filter(|_| self.sources.is_writable(source.mount)) else {
            return Ok(None);
        };

        match Content::try_from(*content).unwrap_or_default() {
            Content::Folder => Ok(Some(MountPlace::default())),
            Content::File => Ok(Some(MountPlace { is_file: true, ..Default::default() })),
            Content::Unknown => Err(PreparationRefusal {
                service: source.uses[0].0.name().to_owned(),
                reason: format!(
                    "the data of {key} is in volume {volume}, whose node does not answer: try again"
                ),
            }),
        }
    }

    /// Whether any user of a source without a place gets a copy of it. In a checkout on a node, only the users with their
    /// home on that node mount it.
    fn is_sent(&self, source: &SharedSource<'_>) -> bool {
        let recorded_homes = &self.plan.record.homes;
        let mut homes = source.uses.iter().filter_map(|(spec, _)| recorded_homes.get(spec.name()));
        let has_user_elsewhere = homes.any(|home| !home.is_empty() && !self.is_local(Some(home)));

        self.cluster.local_node.is_none()
            || self.has_user_without_home(source)
            || has_user_elsewhere
    }

    /// Warns of the sources that are sent, although they lie within a directly mounted data folder. Call it once all folders
    /// have their places.
    pub(super) fn find_copies_of_direct_data(&mut self) {
        for mount in mem::take(&mut self.sent_without_place) {
            self.find_copy_of_direct_data(&mount);
        }
    }

    fn find_copy_of_direct_data(&mut self, mount: &Mount) {
        let Some((outer_key, outer)) = self.direct_folder_around(mount) else { return };

        let is_meant_as_source = outer_key == PROJECT_FOLDER
            || self.is_file(mount)
            || self.is_declared(mount, Declaration::Source);
        if is_meant_as_source {
            return;
        }

        let key = self.sources.key(mount);
        let message = format!(
            "{key} is a copy of this folder's files, and not the live data in {}",
            outer.path
        );
        let remedy = "declare it under x-swarm.files as `source`; or as `data`, before its service is first deployed";
        self.findings.push(FindingCode::MountElsewhere.about(key, message).with_remedy(remedy));
    }

    /// Returns the key and the place of the innermost recorded folder around a source, if that is mounted directly.
    fn direct_folder_around(&self, mount: &Mount) -> Option<(&String, &MountPlace)> {
        let key = Path::new(self.sources.key(mount));
        let is_around = |outer: &String| key.starts_with(outer) && key != Path::new(outer);
        let around = self.plan.record.places.iter().filter(|(outer, _)| is_around(outer));

        let innermost = around.max_by_key(|(outer, _)| outer.len());
        innermost.filter(|(_, place)| !place.path.is_empty() && !place.node_id.is_empty())
    }

    /// Returns the path at which a node has the data of a source, if all its users can mount that path.
    fn path_on_node(&self, source: &SharedSource<'_>) -> Option<MountPlace> {
        let mount = source.mount;
        let place = self
            .path_in_direct_folder(mount)
            .or_else(|| self.path_of_reader(mount))
            .or_else(|| self.path_in_recorded_folder(mount))?;

        // A service on this node gets that path without a place, unless an earlier deployment has sent it its files.
        let needs_no_place =
            self.is_in_this_checkout(mount, &place) && !self.has_user_without_home(source);

        let can_share = |(spec, own): &(&ServiceSpec, &Mount)| {
            self.can_run_on(spec, &place.node_id)
                && !self.has_deployed_copy_besides(spec, own, Some(&place.path))
        };
        (!needs_no_place && source.uses.iter().all(can_share)).then_some(place)
    }

    /// Returns the path of a source within the data of a directly mounted folder, such as `./data/db` within `./data`.
    fn path_in_direct_folder(&self, mount: &Mount) -> Option<MountPlace> {
        let key = Path::new(self.sources.key(mount));
        let (outer_key, outer) = self.direct_folder_around(mount)?;

        // Files that are only read are source. So is most of a project folder, even if a service can write to all of it.
        let is_written_folder = self.sources.is_writable(mount)
            && self.kind_of(mount) == Some(Kind::Folder)
            && outer_key != PROJECT_FOLDER
            && !self.is_declared(mount, Declaration::Source);

        let path = Path::new(&outer.path).join(key.strip_prefix(outer_key).ok()?);
        let place = place_at(&outer.node_id, &path);
        let is_live_folder = self.kind_of(mount) == Some(Kind::Folder)
            && outer_key != PROJECT_FOLDER
            && self.is_in_this_checkout(mount, &place);

        (is_written_folder || is_live_folder || self.has_no_source(mount)).then_some(place)
    }

    /// Whether a place is the very path that this checkout has as the source of a mount.
    fn is_in_this_checkout(&self, mount: &Mount, place: &MountPlace) -> bool {
        self.is_local(Some(&place.node_id)) && self.is_source_of(mount, &place.path)
    }

    /// Whether an earlier deployment has recorded that a user of a source may run on any node, so that it gets its files sent.
    fn has_user_without_home(&self, source: &SharedSource<'_>) -> bool {
        let home_of = |spec: &ServiceSpec| self.plan.record.homes.get(spec.name());
        source.uses.iter().any(|(spec, _)| home_of(spec).is_some_and(String::is_empty))
    }

    /// Returns the path that a deployed service reads from the project folder on its node, if this source gets a writer.
    fn path_of_reader(&self, mount: &Mount) -> Option<MountPlace> {
        let has_writer =
            self.sources.is_writable(mount) || self.inactive_writer_around(mount).is_some();
        let folder = &self.plan.record.folder;
        if !has_writer || !self.has_no_source(mount) || folder.is_empty() {
            return None;
        }

        let path = Path::new(folder).join(self.sources.key(mount).strip_prefix(PROJECT_FOLDER)?);
        if self.has_other_key_within(&path, self.sources.key(mount)) {
            return None;
        }

        let is_within = |read: &Mount| {
            read.r#type() == Type::Bind && Path::new(&read.source).starts_with(&path)
        };

        // Unrelated compose files on this machine may only call their folder the same. The client looks at no other node.
        let mut found_paths = self.project.found_paths.iter();
        let is_on_this_machine = found_paths
            .any(|(read, found)| !found.is_missing && Path::new(read).starts_with(&path));
        let is_of_unrelated_folder = is_on_this_machine
            && !self.is_source_of(mount, &path.display().to_string())
            && !self.project.cloned_folders.contains(folder);

        let (_, reader) = self.cluster.deployed.iter().find(|(name, service)| {
            let is_related = !is_of_unrelated_folder || self.sources.services.contains(*name);
            is_related && service.is_pinned && service.mounts.iter().any(is_within)
        })?;
        Some(place_at(reader.node_id.as_deref()?, &path))
    }

    /// Returns the path that a node has in the recorded project folder for a writable source without files on another machine.
    /// `run --volume` may have filled it before any service had a place for it.
    fn path_in_recorded_folder(&self, mount: &Mount) -> Option<MountPlace> {
        let key = self.sources.key(mount);
        let is_sent_empty = self.cluster.local_node.is_none()
            && self.sources.is_writable(mount)
            && self.has_no_source(mount);
        if !is_sent_empty || self.sent_folder_around(mount).is_some() {
            return None;
        }

        // With `--send-files` in that very folder, the user has asked for a volume.
        let path = Path::new(&self.plan.record.folder).join(key.strip_prefix(PROJECT_FOLDER)?);
        if self.resolved_path(mount) == path || self.has_other_key_within(&path, key) {
            return None;
        }

        let place = place_at("", &path);
        let is_home = |node_id: &str| self.plan.record.homes.values().any(|home| home == node_id);
        let holders = self.nodes_with_path(&place.path).into_iter();
        let node_id = holders.min_by_key(|node_id| !is_home(node_id))?;
        Some(MountPlace { node_id: node_id.to_owned(), ..place })
    }

    /// Whether the project knows a path, or a part of it, by a name outside of `key`. That is the case for the earlier `./data`
    /// after the compose file has moved into a subfolder.
    fn has_other_key_within(&self, path: &Path, key: &str) -> bool {
        let placed = self.plan.record.places.iter().map(|(other, place)| (&place.path, other));

        placed.chain(&self.sources.keys).any(|(other_path, other_key)| {
            Path::new(other_path).starts_with(path) && !Path::new(other_key).starts_with(key)
        })
    }

    /// Returns a place for a source in the volume that a service of an inactive profile will fill, such as a certbot with
    /// `./certs`. Returns `None` if no such service writes to the source, or if the source cannot use that volume.
    fn volume_of_inactive_writer(&self, source: &SharedSource<'_>) -> Option<MountPlace> {
        let mount = source.mount;
        let written = self.inactive_writer_around(mount)?;
        let written_key = key_of(written, self.project);
        let written_place = self.plan.record.places.get(&written_key);

        let has_copy = source.uses.iter().any(|(spec, own)| self.has_deployed_copy(spec, own));
        let is_direct = written_place.is_some_and(|place| !place.is_volume());
        let is_checkout_on_node = self.cluster.local_node.is_some();
        let has_active_writer = self.sources.is_writable(mount);
        if is_checkout_on_node || has_active_writer || has_copy || is_direct {
            return None;
        }

        if Path::new(written) == Path::new(&mount.source) {
            // A place with neither a path nor an outer folder stands for the volume of the source itself.
            return Some(MountPlace::default());
        }

        // The folder of the writer may itself be a part of a volume.
        let outer_key = match written_place {
            Some(place) if !place.part_of.is_empty() => place.part_of.clone(),
            Some(_) | None => written_key,
        };
        let can_mount_part =
            source.uses.iter().all(|(spec, _)| self.all_nodes_mount_inner_folders(spec));
        can_mount_part.then(|| MountPlace { part_of: outer_key, ..Default::default() })
    }

    /// Returns the source of a service of an inactive profile that contains the source of a mount.
    fn inactive_writer_around(&self, mount: &Mount) -> Option<&str> {
        let mut written = self.project.unused_data_paths.iter().map(String::as_str);
        written.find(|path| Path::new(&mount.source).starts_with(path))
    }

    /// Whether this checkout has no files for a mount, or declares them as data.
    fn has_no_source(&self, mount: &Mount) -> bool {
        self.kind_of(mount) == Some(Kind::Absent)
            || self.project.sources.get(&mount.source).is_some_and(|source| source.is_empty)
            || self.is_declared(mount, Declaration::Data)
    }

    /// Whether nothing keeps a service from a node.
    pub(super) fn can_run_on(&self, spec: &ServiceSpec, node_id: &str) -> bool {
        let has_other_home =
            self.recorded_home(spec).is_ok_and(|home| home.is_some_and(|home| home != node_id));
        let has_volumes_elsewhere = self.has_volumes_apart_from(spec, node_id);

        !is_global(spec)
            && self.is_allowed_on(spec, node_id)
            && !has_other_home
            && !has_volumes_elsewhere
    }

    /// Whether a service is deployed with its own copy of a source: a secret, a volume, or a path of a node.
    pub(super) fn has_deployed_copy(&self, spec: &ServiceSpec, mount: &Mount) -> bool {
        self.has_deployed_copy_besides(spec, mount, None)
    }

    /// Like `has_deployed_copy`, but a mount of `shared_path` does not count as a copy.
    fn has_deployed_copy_besides(
        &self,
        spec: &ServiceSpec,
        mount: &Mount,
        shared_path: Option<&str>,
    ) -> bool {
        let key = self.sources.key(mount);
        let secret = secret_of(self.project.stack, key);
        let deployed = self.cluster.project.service(spec.name());
        let container = deployed.and_then(|service| service.spec.as_ref()?.container());
        let mut secrets = container.into_iter().flat_map(|container| &container.secrets);

        let volume = volume_of(self.project.stack, key);
        let is_copy = |old: &Mount| {
            let is_other_path = old.r#type() == Type::Bind
                && Some(old.source.as_str()) != shared_path
                && Path::new(&old.source)
                    .ends_with(key.trim_start_matches(PROJECT_FOLDER).trim_start_matches("../"));
            old.target == mount.target && (old.source == volume || is_other_path)
        };
        let mut mounts =
            self.cluster.deployed.get(spec.name()).into_iter().flat_map(|old| &old.mounts);

        secrets.any(|old| old.secret_name.starts_with(&secret)) || mounts.any(is_copy)
    }

    /// Whether a service writes to a directly mounted folder around a place.
    pub(super) fn is_inside_written_folder(&self, inner: &MountPlace) -> bool {
        let mut around = self.plan.record.places.iter().filter(|(_, outer)| {
            let is_other_path = !outer.path.is_empty() && outer.path != inner.path;
            is_other_path
                && outer.node_id == inner.node_id
                && Path::new(&inner.path).starts_with(&outer.path)
        });

        around.any(|(key, outer)| {
            let is_written_in_files = self
                .sources
                .with_key(key)
                .is_some_and(|source| self.sources.is_writable_source(source));
            is_written_in_files || self.sources.is_written_by_others(&outer.path)
        })
    }
}

pub(super) fn place_at(node_id: &str, path: &Path) -> MountPlace {
    // Collecting the components drops a trailing slash.
    let path = PathBuf::from_iter(path).display().to_string();
    MountPlace { node_id: node_id.to_owned(), path, ..Default::default() }
}
