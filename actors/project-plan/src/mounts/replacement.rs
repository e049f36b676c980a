//! Decides whether a bind mount becomes a path of a node, a volume or a secret.

use protocol::{
    finding::FindingCode,
    swarm::{
        KeptSecret, MountPlace,
        mount_source::{Declaration, Kind},
    },
    wire::{Mount, ServiceSpec, mount::Type},
};

use super::{MountPlanner, kept_files::KeptFiles};

/// What stands for the source of a bind mount.
pub(super) enum Replacement {
    /// A path of a node.
    Path(MountPlace),
    Volume(MountPlace),
    /// A secret, which is sent unless the deployed one is kept.
    Secret(Option<KeptSecret>),
}

impl MountPlanner<'_> {
    /// Decides whether a bind mount becomes a path of a node, a volume or a secret. The place that an earlier deployment
    /// has recorded comes first, because the data is there.
    pub(super) fn replacement(
        &mut self,
        mount: &Mount,
        spec: &ServiceSpec,
        home: Option<&str>,
    ) -> Result<Replacement, String> {
        // `volume move` may have made a volume of a file. If the user now declares it as source, it is sent again.
        let is_source_again =
            |place: &MountPlace| place.is_file && self.is_declared(mount, Declaration::Source);
        let recorded = self.recorded_place(mount).filter(|place| !is_source_again(place)).cloned();

        match recorded {
            None => self.first_replacement(mount, spec, home),
            Some(place) if place.path.is_empty() => Ok(Replacement::Volume(place)),
            Some(place) if self.has_writer(mount, &place) => Ok(Replacement::Path(place)),
            Some(place) => {
                Ok(Replacement::Path(self.place_without_writer(mount, place, spec.name(), home)))
            }
        }
    }

    /// Decides what a bind mount becomes if no earlier deployment has recorded where its data lies. `home` is the node that
    /// the service must run on, if any. Fails if the service would not get the files of the source.
    fn first_replacement(
        &mut self,
        mount: &Mount,
        spec: &ServiceSpec,
        home: Option<&str>,
    ) -> Result<Replacement, String> {
        // A source such as `./data/logs` shares the volume of `./data`, if that folder has one.
        if let Some(part_of) = self.outer_volume(mount, spec, home) {
            return Ok(Replacement::Volume(MountPlace { part_of, ..Default::default() }));
        }

        // If the source is missing or empty here, as in a new clone, the service keeps the files of an earlier deployment.
        match self.kept_files(mount, spec) {
            Some(KeptFiles::Path(place)) => return self.keep_path(mount, place, home),
            Some(KeptFiles::Volume(place)) => return Ok(Replacement::Volume(place)),
            Some(KeptFiles::Secret(secret)) => return Ok(Replacement::Secret(Some(secret))),
            None => {}
        }

        let runs_where_source_is = self.is_local(home) || self.sources.is_of_node(mount);
        if runs_where_source_is {
            Ok(Replacement::Path(self.direct_place(mount, home)))
        } else {
            self.uploaded_replacement(mount)
        }
    }

    /// Returns the place of a source that tasks mount directly from the disk of their node.
    fn direct_place(&self, mount: &Mount, home: Option<&str>) -> MountPlace {
        let file = &self.project.sources[&mount.source];

        // A link such as `current` may later lead to another release, and data must not follow it.
        let holds_project_data = self.sources.is_writable(mount) && !self.sources.is_of_node(mount);
        let path = if holds_project_data { &file.resolved_path } else { &mount.source };

        let node_id = home.unwrap_or_default().to_owned();
        MountPlace { node_id, path: path.clone(), ..Default::default() }
    }

    /// Decides how a source reaches tasks on another machine: data becomes a volume, and all else is sent as a secret. Fails
    /// if the source does not exist, unless the mount asks to create it.
    fn uploaded_replacement(&self, mount: &Mount) -> Result<Replacement, String> {
        let key = self.sources.key(mount);
        let file = &self.project.sources[&mount.source];
        let is_writable = self.sources.is_writable(mount);

        let may_be_absent = mount.bind_options.is_some_and(|options| options.createmountpoint);
        let is_data_file = is_writable && file.declaration() == Declaration::Data;
        match file.kind() {
            Kind::Absent if may_be_absent => Ok(Replacement::Volume(MountPlace::default())),
            Kind::Absent => Err(format!("{key} does not exist: create it")),
            Kind::Folder if is_writable => Ok(Replacement::Volume(MountPlace::default())),
            Kind::File | Kind::LargeFile if is_data_file => {
                Ok(Replacement::Volume(MountPlace { is_file: true, ..Default::default() }))
            }
            Kind::Folder | Kind::File | Kind::LargeFile => Ok(Replacement::Secret(None)),
        }
    }

    /// Lets a service go on reading the path of another checkout. Fails if the service leaves the node of that path.
    fn keep_path(
        &mut self,
        mount: &Mount,
        place: MountPlace,
        home: Option<&str>,
    ) -> Result<Replacement, String> {
        if home != Some(place.node_id.as_str()) {
            return Err(format!(
                "{} has no files here, and the service would leave those in {} on {}: copy them \
                 into this project folder",
                self.sources.key(mount),
                place.path,
                self.node_name(&place.node_id)
            ));
        }

        self.keeps_earlier_path = true;
        Ok(Replacement::Path(place))
    }

    fn has_writer(&self, mount: &Mount, place: &MountPlace) -> bool {
        self.sources.is_writable(mount)
            || self.sources.is_written_by_others(&place.path)
            || self.is_inside_written_folder(place)
    }

    /// Returns the path to mount for a source to which services once wrote, at the `recorded` path, and which all now mount
    /// read-only. It is the source in this project folder if the service runs on this node and would lose no files by that.
    /// Otherwise the service keeps the path that it has.
    ///
    /// The caller does not record the result, so that a service which writes again returns to the recorded data.
    fn place_without_writer(
        &mut self,
        mount: &Mount,
        recorded: MountPlace,
        service: &str,
        home: Option<&str>,
    ) -> MountPlace {
        let present =
            self.deployed_read_only_path(service, mount).unwrap_or(&recorded.path).clone();

        let exists_here =
            self.is_local(home) && self.project.sources[&mount.source].kind() != Kind::Absent;
        let would_lose_files = self.lacks_files(mount) && !self.is_found_empty(&present);
        let is_mounted_from_here = self.is_source_of(mount, &present);
        if !exists_here || would_lose_files || is_mounted_from_here {
            return MountPlace { path: present, ..recorded };
        }

        let leaves_written_data = present == recorded.path;
        if leaves_written_data {
            let statement = format!(
                "{} is read-only, so it is now mounted from this project folder: what tasks have \
                 written earlier stays in {present}",
                self.sources.key(mount)
            );
            self.findings.push(FindingCode::DataLeftBehind.of_service(service, statement));
        }
        MountPlace { path: mount.source.clone(), ..recorded }
    }

    /// Returns the path of a node that a deployed service mounts read-only at the target of `mount`.
    fn deployed_read_only_path(&self, service: &str, mount: &Mount) -> Option<&String> {
        let deployed = self.cluster.deployed.get(service)?;
        let mut binds =
            deployed.mounts.iter().filter(|old| old.r#type() == Type::Bind && old.readonly);

        binds.find(|old| old.target == mount.target).map(|old| &old.source)
    }
}
