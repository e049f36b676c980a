//! Which places a spec mounts.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use protocol::{
    cluster_image,
    image::ImageReference,
    image_volume::{VolumeOwner, is_generated_name},
    local_volume::is_system_path,
    swarm::{DataFacts, DataUse, ImagePaths, ProjectData, Sticky, data_use::Kind},
    wire::{Mount, Service, ServiceSpec, config_reference, mount::Type, secret_reference},
};

use super::DataSnapshot;
use crate::{NAMESPACE_LABEL, planner::Running};

/// All that one service mounts.
pub struct ServiceMounts<'s> {
    pub name: &'s str,
    pub(super) spec: &'s ServiceSpec,
    /// The places that can get data. A volume of an image has no location until the ID of its service is known.
    pub(super) written: Vec<DataUse>,
    /// The places that it only reads, or whose content is disposable.
    others: Vec<DataUse>,
    /// The mounts, secrets and configs without data that hide a part of a written place.
    pub(super) covers: Vec<DataUse>,
    /// `None` while no image of the service is known.
    pub(super) image: Option<ImagePaths>,
}

/// How the volumes of a service's image are named.
struct ImageVolumeNames<'n> {
    /// `None` while the ID of the service is unknown.
    owner: Option<VolumeOwner<'n>>,
    /// The names that the service is known to have, by their paths.
    known: BTreeMap<&'n Path, &'n str>,
}

impl<'n> ImageVolumeNames<'n> {
    fn deployed(name: &'n str, service: &'n Service, cluster: &'n DataSnapshot) -> Self {
        let slot = cluster.slots.get(name).copied().unwrap_or(1);
        let present = cluster.image_volumes.get(name).into_iter().flatten();

        Self {
            owner: Some(VolumeOwner::new(name, slot, &service.id)),
            known: present.map(|(path, volume)| (Path::new(path), volume.as_str())).collect(),
        }
    }

    /// A service that is created again gets the ID and the adopted volumes that it has had.
    fn returning(name: &'n str, record: &'n ProjectData) -> Self {
        let adopted = record.image_uses(name).filter(|one| is_generated_name(&one.location));

        Self {
            owner: record.next_service_id(name).map(|id| VolumeOwner::new(name, 1, id)),
            known: adopted.map(|one| (Path::new(&one.target), one.location.as_str())).collect(),
        }
    }

    fn at(&self, path: &str) -> String {
        match self.known.get(Path::new(path)) {
            Some(name) => (*name).to_owned(),
            None => self.owner.map(|owner| owner.volume_at(path)).unwrap_or_default(),
        }
    }
}

/// Returns the volume or the path of a mount. Of the volumes of several slots, the first stands for all.
pub fn location_of(mount: &Mount) -> &str {
    mount.first_volume()
}

/// Returns the name of a service's image without its registry and its tag, such as `redis`. The images that a project builds
/// are named after their services, which says nothing about their programs, so they all have the name of the project.
pub fn program_of(spec: &ServiceSpec) -> &str {
    let image = spec.container().map_or("", |container| container.image.as_str());
    let repository = ImageReference::of(image.trim_start_matches(cluster_image::PREFIX)).name;

    let has_named_image = |project: &&str| {
        repository.strip_prefix(*project).is_some_and(|rest| rest.starts_with(['-', '_', '/']))
    };
    let name = repository.rsplit('/').next().unwrap_or_default();
    spec.label(NAMESPACE_LABEL).filter(has_named_image).unwrap_or(name)
}

/// Returns the paths at which the containers of a service get secrets and configs.
pub fn file_targets(spec: &ServiceSpec) -> Vec<&str> {
    let Some(container) = spec.container() else { return Vec::new() };

    let mut targets = Vec::new();
    for secret in &container.secrets {
        if let Some(secret_reference::Target::File(file)) = &secret.target {
            targets.push(file.name.as_str());
        }
    }
    for config in &container.configs {
        if let Some(config_reference::Target::File(file)) = &config.target {
            targets.push(file.name.as_str());
        }
    }
    targets
}

fn kind_of(mount: &Mount, cluster: &DataSnapshot) -> Kind {
    if mount.r#type() == Type::Bind {
        Kind::NodePath
    } else if cluster.sent_volumes.contains(&mount.source) {
        Kind::SentFolder
    } else {
        Kind::Volume
    }
}

impl<'s> ServiceMounts<'s> {
    pub(super) fn deployed(service: &'s Service, cluster: &DataSnapshot) -> Option<Self> {
        let spec = service.spec.as_ref()?;
        let names = ImageVolumeNames::deployed(spec.name(), service, cluster);

        Some(Self::new(spec, &names, cluster.image_of(spec.name()), cluster))
    }

    /// An unknown image is taken to declare the same as the last one of its service.
    pub fn planned(
        spec: &'s ServiceSpec,
        facts: &DataFacts,
        before: &ProjectData,
        running: &Running,
        cluster: &DataSnapshot,
    ) -> Self {
        let image = facts.images.get(spec.name()).or(before.images.get(spec.name()));
        let names = match running.get(spec.name()) {
            Some(service) => ImageVolumeNames::deployed(spec.name(), service, cluster),
            None => ImageVolumeNames::returning(spec.name(), before),
        };
        Self::new(spec, &names, image, cluster)
    }

    /// Lists the volumes and folders that the containers of `spec` mount, split into those that can get data and the
    /// others. They include the volumes that its `image` declares with `VOLUME`, if these outlast a container.
    /// `image` is `None` if it is unknown, and `names` gives the name of the image's volume at each path.
    fn new(
        spec: &'s ServiceSpec,
        names: &ImageVolumeNames<'_>,
        image: Option<&ImagePaths>,
        cluster: &DataSnapshot,
    ) -> Self {
        let mut mounts = Self {
            name: spec.name(),
            spec,
            written: Vec::new(),
            others: Vec::new(),
            covers: Vec::new(),
            image: image.cloned(),
        };

        for mount in spec.container().into_iter().flat_map(|container| &container.mounts) {
            // If the compose files begin to mount an anonymous volume where the image has provided one, the mount
            // takes over the name of the image's volume. It is the same data, so it keeps the kind `ImageVolume`.
            let is_of_image = spec.has_inherited(mount)
                && !mount.is_per_slot()
                && location_of(mount) == names.at(&mount.target);
            let kind = if is_of_image { Kind::ImageVolume } else { kind_of(mount, cluster) };
            mounts.add_mount(mount, kind);
        }

        // The spec of a project's service says whether the image's volumes outlast a container. For any other service
        // the leader decides that, and lists the service in `image_volumes` if they do.
        let is_kept_by_spec =
            spec.task.as_ref().is_some_and(|task| task.instructions().keeps_image_volumes());
        let is_kept_by_leader =
            !spec.is_of_project() && cluster.image_volumes.contains_key(spec.name());
        if let Some(image) = image
            && (is_kept_by_spec || is_kept_by_leader)
        {
            for path in &image.paths {
                mounts.add_image_volume(spec, path, &names.at(path));
            }
        }

        mounts.covers = mounts.find_covers();
        mounts
    }

    fn find_covers(&self) -> Vec<DataUse> {
        let mounted = self.others.iter().filter(|own| own.kind() != Kind::ImageVolume).cloned();
        let files = file_targets(self.spec).into_iter();
        let sent = files.map(|target| self.use_of(Kind::Volume, target, ""));

        mounted.chain(sent).filter(|cover| self.place_below(cover).is_some()).collect()
    }

    /// Returns the written place of which a mount hides a part.
    pub(super) fn place_below(&self, cover: &DataUse) -> Option<&DataUse> {
        let places = self.written.iter().chain(&self.others);
        let around = places.filter(|own| is_below(&cover.target, &own.target));

        around.max_by_key(|own| own.target.len()).filter(|own| self.written.contains(own))
    }

    fn add_mount(&mut self, mount: &Mount, kind: Kind) {
        let subpath = mount.volume_options.as_ref().map_or("", |options| &options.subpath);
        let data_use = DataUse {
            subpath: Some(normalized(Path::new(subpath.trim_start_matches("./")))),
            ..self.use_of(kind, &mount.target, location_of(mount))
        };

        let is_own_folder = kind == Kind::NodePath && !is_system_path(&mount.source);
        if !mount.readonly && (is_own_folder || mount.binds()) {
            self.written.push(data_use);
        } else {
            self.others.push(data_use);
        }
    }

    fn add_image_volume(&mut self, spec: &ServiceSpec, path: &str, location: &str) {
        let Some(task) = &spec.task else { return };
        if task.has_mount_at(path) {
            return;
        }

        let data_use = self.use_of(Kind::ImageVolume, path, location);

        if spec.binds_image_volumes() && task.sticky() != Sticky::Prefer {
            self.written.push(data_use);
        } else {
            self.others.push(data_use);
        }
    }

    fn use_of(&self, kind: Kind, target: &str, location: &str) -> DataUse {
        DataUse {
            service: self.name.to_owned(),
            target: normalized(Path::new(target)),
            kind: kind.into(),
            location: normalized(Path::new(location)),
            subpath: Some(String::new()),
        }
    }

    /// Whether the service has the place of a use at the same path, also as a part of an outer folder.
    pub fn continues(&self, old: &DataUse) -> bool {
        let around = self
            .written
            .iter()
            .chain(&self.others)
            .filter(|own| Path::new(&old.target).starts_with(&own.target));
        let innermost = around.max_by_key(|own| own.target.len());

        innermost.is_some_and(|own| is_part_of(old, own))
    }

    /// Whether the service still has the place of a use at the same path, but cannot write to it.
    pub fn only_reads(&self, old: &DataUse) -> bool {
        let mut mounts = self.spec.container().into_iter().flat_map(|container| &container.mounts);
        let is_read_only = mounts
            .any(|mount| mount.readonly && Path::new(&mount.target) == Path::new(&old.target));

        is_read_only && self.continues(old)
    }

    /// Whether the service has the place of a use at any path.
    pub(super) fn has_place_of(&self, old: &DataUse) -> bool {
        self.written.iter().chain(&self.others).any(|own| is_same_place(own, old))
    }

    /// Whether the service has the place of a use around or inside its former path. Each file then has another path, as
    /// after a change from `data:/app/data` to `data:/app`.
    pub(super) fn has_shifted(&self, old: &DataUse) -> bool {
        let is_nested = |own: &DataUse| {
            Path::new(&own.target).starts_with(&old.target)
                || Path::new(&old.target).starts_with(&own.target)
        };

        self.written.iter().chain(&self.others).any(|own| is_same_place(own, old) && is_nested(own))
    }

    /// Whether the containers have a mount or a volume of their image at exactly this path.
    pub(super) fn has_place_at(&self, target: &str) -> bool {
        let is_mounted = self.written.iter().chain(&self.others).any(|own| own.target == target);
        is_mounted || self.image.as_ref().is_some_and(|image| image.declares(target))
    }

    pub fn writes_below(&self, folder: &str) -> bool {
        self.written.iter().any(|own| Path::new(&own.location).starts_with(folder))
    }
}

/// Whether a use shows the same files that `outer` has at its path.
pub(super) fn is_part_of(inner: &DataUse, outer: &DataUse) -> bool {
    let Ok(rest) = Path::new(&inner.target).strip_prefix(&outer.target) else { return false };

    if inner.subpath.is_none() || outer.subpath.is_none() {
        return Path::new(&outer.location).join(rest) == Path::new(&inner.location);
    }
    mounted_path(outer).join(rest) == mounted_path(inner)
}

/// Whether a path lies inside a folder, and is not that folder itself.
pub(super) fn is_below(path: &str, folder: &str) -> bool {
    Path::new(path).parent().is_some_and(|parent| parent.starts_with(folder))
}

/// Whether two uses show the same files, at whichever paths.
pub(super) fn is_same_place(one: &DataUse, other: &DataUse) -> bool {
    mounted_path(one) == mounted_path(other)
}

/// Returns the path on the node, or the name of the volume followed by its mounted part.
pub fn mounted_path(data_use: &DataUse) -> PathBuf {
    Path::new(&data_use.location).join(data_use.subpath())
}

/// Drops a trailing slash.
pub fn normalized(path: &Path) -> String {
    PathBuf::from_iter(path).display().to_string()
}
