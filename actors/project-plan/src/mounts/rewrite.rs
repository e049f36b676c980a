//! Replaces each bind mount of a service by a path of a node, a volume or a secret, and says so.

use std::{mem, path::Path};

use protocol::{
    container_option::PortAddress,
    finding::{Finding, FindingCode},
    project_path::volume_of,
    swarm::{
        DirectMounts, FileUpload, FolderUpload, KeptSecret, MountPlace, PlacedMount, ServicePlaces,
        mount_source::Declaration,
    },
    wire::{ContainerSpec, Mount, ServiceSpec, mount::Type},
};

use super::{MountPlanner, replacement::Replacement};
use crate::facts::volume_mount::VolumePlace;

/// How much of the name of a sent file's secret may precede its checksum. Later versions add a number.
const SECRET_WORDS_BYTES_MAX: usize = 48;

/// Returns the name of the secret that stands for a key.
pub(super) fn secret_of(project: &str, key: &str) -> String {
    let long_name = volume_of(project, key);
    let (words, checksum) = long_name.rsplit_once('-').expect("it ends in a checksum");

    format!("{words:.SECRET_WORDS_BYTES_MAX$}-{checksum}")
}

fn container(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    spec.container_mut().expect("every service of a stack has one")
}

/// Returns the warning that local edits of `own_key` do not reach the volume that stands for `volume_key`.
fn unsent_changes_warning(
    service: &str,
    own_key: &str,
    volume_key: &str,
    place: &MountPlace,
) -> Finding {
    let statement = format!("{own_key} counts as data, so its local changes are not sent");
    let way_to_send =
        if place.is_file { "as `source`".to_owned() } else { format!("mount {volume_key} again") };
    let remedy = format!("declare it under x-swarm.files as `data`, or {way_to_send} to send them");

    FindingCode::FolderUnsent.of_service(service, statement).with_remedy(remedy)
}

impl MountPlanner<'_> {
    /// Adds a service to the plan. Chooses and records its *home*, the node that it must run on, replaces its bind mounts by
    /// paths of that node, volumes or secrets, and constrains the spec to that node. A service that can run on any node gets
    /// no constraint. Fails if the home or a mount cannot work.
    pub(super) fn add_service(&mut self, spec: &mut ServiceSpec) -> Result<(), String> {
        // Start with an empty list of replaced mounts. It stays empty if no bind mount, port or network ties the service down.
        spec.set_places(ServicePlaces::default());
        if !self.may_need_home(spec) {
            self.remove_home_pinned_by_user(spec);
            return Ok(());
        }

        let name = spec.name().to_owned();
        let home = self.home(spec)?;
        let reason = self.reason_for_home(spec);
        self.find_unmet_needs(spec, home.as_deref());

        self.record_home(spec, home.as_deref());
        self.replace_bind_mounts(spec, home.as_deref())?;

        let Some(home) = home else {
            self.report_port_addresses(spec);
            return Ok(());
        };

        self.check_home(spec, &home)?;
        self.check_engine_networks(spec, &home)?;
        let node = self.node_name(&home);
        let statement = format!("runs on {node}, {reason}");
        self.findings.push(FindingCode::HomeNode.of_service(&name, statement));

        spec.add_pin(&home);
        Ok(())
    }

    /// Records the node that a service must run on. If that node has the project folder, also records what the service
    /// mounts directly from there.
    fn record_home(&mut self, spec: &ServiceSpec, home: Option<&str>) {
        // An empty ID records that any node will do.
        self.plan.record.homes.insert(spec.name().to_owned(), home.unwrap_or_default().to_owned());
        if !self.is_local(home) {
            return;
        }

        self.note_followed_sources(spec);

        let uses_project_folder =
            spec.bind_mounts().any(|mount| self.sources.key(mount).starts_with("./"));
        if uses_project_folder {
            self.plan.record.folder = self.project.path.display().to_string();
        }
    }

    /// Tells the user where the ports of a service without a home listen.
    fn report_port_addresses(&mut self, spec: &mut ServiceSpec) {
        let name = spec.name().to_owned();
        let node = match self.node_of_volumes(spec) {
            Some(node_id) => format!("{}, which has its data", self.node_name(node_id)),
            None => "the node that runs it".to_owned(),
        };

        for PortAddress { port, address, .. } in container(spec).instructions().port_addresses() {
            let statement = format!("port {port} listens on {address} of {node}");
            self.findings.push(FindingCode::PortAddress.of_service(&name, statement));
        }
    }

    /// Replaces the bind mounts of a service where they stand, and notes the key of each.
    fn replace_bind_mounts(
        &mut self,
        spec: &mut ServiceSpec,
        home: Option<&str>,
    ) -> Result<(), String> {
        // The decisions need all mounts with the sources of the files, which `spec` loses one by one.
        let written = spec.clone();
        let mut placed = Vec::new();

        for mount in mem::take(&mut container(spec).mounts) {
            if mount.r#type() == Type::Bind {
                let key = self.sources.key(&mount).to_owned();
                placed.push(PlacedMount {
                    target: mount.target.clone(),
                    key,
                    ..Default::default()
                });
                let replacement = self.replacement(&mount, &written, home)?;
                self.find_outdated_copy(&mount, &replacement, &written, home);
                self.add_bind_mount(mount, replacement, spec, home)?;
            } else {
                container(spec).mounts.push(mount);
            }
        }

        spec.set_places(ServicePlaces { mounts: placed, ..Default::default() });
        Ok(())
    }

    /// Removes the recorded home of a service whose user now pins it there, because that pin would count as generated.
    fn remove_home_pinned_by_user(&mut self, spec: &ServiceSpec) {
        let homes = &mut self.plan.record.homes;
        let Some(former_home) = homes.get(spec.name()) else { return };

        if spec.requires_node(former_home) {
            homes.remove(spec.name());
        }
    }

    /// Whether a service with this home runs on the node that has the project's folder.
    pub(super) fn is_local(&self, home: Option<&str>) -> bool {
        home.is_some() && home == self.cluster.local_node
    }

    /// Lists the read-only sources of a local service. Release 0.3 has recorded writable paths with their links. With
    /// such a path, a new task could get other data too, so there is a warning instead.
    fn note_followed_sources(&mut self, spec: &ServiceSpec) {
        let of_project = || spec.bind_mounts().filter(|mount| !self.sources.is_of_node(mount));
        let data_behind_link = of_project().find(|mount| {
            let is_linked = self.project.sources[&mount.source].resolved_path != mount.source;
            is_linked && self.recorded_place(mount).is_some_and(|place| place.path == mount.source)
        });
        if let Some(mount) = data_behind_link {
            let statement = format!(
                "{} contains a symbolic link, so new tasks get other data if the link changes",
                mount.source
            );
            let remedy = "while the link points to the right data, run `up --reset-mounts` to record its \
                 target";
            let finding = FindingCode::DataAtRisk.of_service(spec.name(), statement);
            self.findings.push(finding.with_remedy(remedy));
            return;
        }

        // A source within the data of another checkout stays there.
        let stays_with_data = |mount: &Mount| {
            self.recorded_place(mount).is_some_and(|place| self.is_inside_written_folder(place))
        };
        let read_only = of_project()
            .filter(|mount| !self.sources.is_writable(mount) && !stays_with_data(mount));
        let read_only_sources = read_only.map(|mount| mount.source.clone()).collect();
        let service = spec.name().to_owned();
        self.plan.direct_mounts.push(DirectMounts { service, read_only_sources });
    }

    /// Adds what stands for a bind mount to a spec, and records the place of a writable source.
    fn add_bind_mount(
        &mut self,
        mount: Mount,
        replacement: Replacement,
        spec: &mut ServiceSpec,
        home: Option<&str>,
    ) -> Result<(), String> {
        if let Replacement::Path(place) | Replacement::Volume(place) = &replacement
            && self.sources.is_writable(&mount)
        {
            self.record_place(&mount, place.clone());
        }

        match replacement {
            Replacement::Path(place) => self.mount_path(mount, place.path, spec, home),
            Replacement::Volume(place) => self.mount_volume(mount, &place, spec)?,
            Replacement::Secret(kept) => self.send_file(mount, spec.name(), kept),
        }
        Ok(())
    }

    /// Records the place of a source. If that is a part of an outer folder's volume, that folder stays a volume too, even if
    /// none of its own services is deployed yet.
    pub(super) fn record_place(&mut self, mount: &Mount, place: MountPlace) {
        let paths = &mut self.plan.record.places;

        if !place.part_of.is_empty() {
            paths.entry(place.part_of.clone()).or_default();
        }
        paths.insert(self.sources.key(mount).to_owned(), place);
    }

    /// Whether a path is the source of a mount, with or without its links.
    pub(super) fn is_source_of(&self, mount: &Mount, path: &str) -> bool {
        let resolved = &self.project.sources[&mount.source].resolved_path;
        [&mount.source, resolved].into_iter().any(|source| Path::new(source) == Path::new(path))
    }

    /// Adds a bind mount of `path`, a path of a node, to a spec in place of `mount`.
    fn mount_path(
        &mut self,
        mount: Mount,
        path: String,
        spec: &mut ServiceSpec,
        home: Option<&str>,
    ) {
        self.warn_of_unexpected_files(&mount, &path, spec.name(), home);
        container(spec).mounts.push(Mount { source: path, ..mount });
    }

    /// Adds a volume to `spec` in place of a bind mount, and plans the upload that fills the volume. Tells the user
    /// which volume that is, and warns if local edits no longer reach it.
    ///
    /// A *key* is the source as the project names it, such as `./data/db`. If `place` says that the source is a part
    /// of an outer folder, such as `./data`, the service mounts a subfolder of that folder's volume.
    ///
    /// Fails if the source is now a data file, but its volume was created for a folder.
    fn mount_volume(
        &mut self,
        mount: Mount,
        place: &MountPlace,
        spec: &mut ServiceSpec,
    ) -> Result<(), String> {
        let own_key = self.sources.key(&mount);
        let is_part = !place.part_of.is_empty();
        let volume_key = if is_part { &place.part_of } else { own_key };
        let volume = volume_of(self.project.stack, volume_key);

        let is_declared_data = self.is_declared(&mount, Declaration::Data);
        let is_data_file = is_declared_data && self.is_file(&mount);
        if is_data_file && place.is_folder_with_own_volume() {
            return Err(format!(
                "{volume_key} was first deployed as a folder: give the file another name, and mount that"
            ));
        }

        let relation = if is_part { "is in" } else { "is" };
        let statement = format!("{own_key} {relation} volume {volume}");
        self.findings.push(FindingCode::FolderVolume.of_service(spec.name(), statement));
        if is_part {
            self.shared_sources.insert(mount.source.clone());
        }

        // The client uploads only what some service mounts. So there is no source if `./data/db` is still mounted,
        // but `./data` no longer is.
        let upload_source = self.sources.with_key(volume_key);
        if let Some(source) = upload_source {
            let upload = FolderUpload {
                volume: volume.clone(),
                key: volume_key.to_owned(),
                source: source.to_owned(),
            };
            self.plan.folders.insert(volume, upload);
        }

        // A user who has declared the source as data already expects that local edits do not reach the volume.
        let ignores_local_changes = place.is_file || upload_source.is_none();
        if ignores_local_changes && !is_declared_data {
            self.findings.push(unsent_changes_warning(spec.name(), own_key, volume_key, place));
        }

        VolumePlace::of(self.project.stack, own_key, place).mount(mount, spec)
    }

    /// Plans the secret that stands for a file or a read-only folder.
    pub(super) fn send_file(&mut self, mount: Mount, service: &str, kept: Option<KeptSecret>) {
        let key = self.sources.key(&mount);
        let secret = secret_of(self.project.stack, key);

        let statement = format!("{key} is sent to the cluster as secret {secret}");
        if mount.readonly || kept.is_some() {
            self.findings.push(FindingCode::SentFile.of_service(service, statement));
        } else {
            let statement = format!("{statement}, which is read-only");
            let finding = FindingCode::FileReadOnly.of_service(service, statement);
            self.findings
                .push(finding.with_remedy("add :ro, or declare it as `data` under x-swarm.files"));
        }

        self.plan.files.push(FileUpload {
            service: service.to_owned(),
            source: mount.source,
            secret,
            target: mount.target,
            kept,
        });
    }
}
