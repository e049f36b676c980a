//! The names of the volumes that an image declares with `VOLUME`, and which services are bound to them.
//!
//! No spec lists these volumes. The node that creates a container names them, and reports their paths in the status
//! of the task. Managers and clients derive the same names from these paths.

use std::path::Path;

use crate::{
    container_option::volume_name,
    swarm::{
        DataUse, DeclaredVolumes, ImagePaths, ProjectData, ServiceImages, Sticky, data_use::Kind,
    },
    wire::{Mount, ServiceSpec, Task, TaskSpec, mount::Type, task_status::RuntimeStatus},
};

/// How many volumes of one image are reported and stored.
pub const PATHS_MAX: usize = 32;

/// The longest path that is reported and stored.
const PATH_BYTES_MAX: usize = 512;

/// The length of the name that an engine gives to an anonymous volume.
const GENERATED_NAME_BYTES: usize = 64;

/// Whether a volume has the kind of name that an engine gives to an anonymous one.
pub fn is_generated_name(name: &str) -> bool {
    name.len() == GENERATED_NAME_BYTES && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether the path of a volume can be reported and stored.
pub fn is_usable_path(path: &str) -> bool {
    path.starts_with('/') && path.len() <= PATH_BYTES_MAX
}

/// The slot to which a volume of an image belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeOwner<'a> {
    /// The name of the service.
    pub service: &'a str,
    /// Each slot has volumes of its own.
    pub slot: u64,
    /// A later service with the same name gets the data only if it gets this ID too, as in a Compose project.
    pub service_id: &'a str,
}

impl<'a> VolumeOwner<'a> {
    /// Returns the owner for a slot of a service.
    pub fn new(service: &'a str, slot: u64, service_id: &'a str) -> Self {
        Self { service, slot, service_id }
    }

    /// Returns the owner for the slot of a task.
    pub fn of_task(task: &'a Task) -> Self {
        let service = task.service_annotations.as_ref().map_or("", |service| &service.name);
        Self::new(service, task.slot, &task.service_id)
    }

    /// Reads the owner from the name of a volume; `None` if the name has another form.
    pub fn of_volume(name: &'a str) -> Option<Self> {
        let (service, rest) = name.split_once('.')?;
        let (slot, rest) = rest.split_once('.')?;
        let (service_id, _path) = rest.split_once('_')?;
        Some(Self::new(service, slot.parse().ok()?, service_id))
    }

    /// Returns the name of the volume at a path, such as `db.1.SERVICE_ID_var-lib-data-CHECKSUM`. Existing data has
    /// these names, so they must never change.
    pub fn volume_at(self, path: &str) -> String {
        volume_name(&format!("{}.{}.{}", self.service, self.slot, self.service_id), path)
    }
}

impl DeclaredVolumes {
    /// Collects the usable paths of an image, each once, up to a limit.
    pub fn new<'p>(declared: impl IntoIterator<Item = &'p String>) -> Self {
        let usable = declared.into_iter().filter(|path| is_usable_path(path)).take(PATHS_MAX);

        let mut paths: Vec<String> = usable.cloned().collect();
        // As paths, `/data` and `/data/` are equal.
        paths.sort_by(|one, other| Path::new(one).cmp(Path::new(other)));
        paths.dedup_by(|one, other| Path::new(one) == Path::new(other));
        Self { paths, ..Self::default() }
    }

    /// Returns the name that an engine has generated for the volume at a path.
    pub fn generated_name_at(&self, path: &str) -> Option<&String> {
        let mut names = self.generated_names.iter();
        names.find(|(own, _)| Path::new(own) == Path::new(path)).map(|(_, name)| name)
    }
}

impl ImagePaths {
    /// Whether the image declares a volume at a path.
    pub fn declares(&self, path: &str) -> bool {
        self.paths.iter().any(|declared| Path::new(declared) == Path::new(path))
    }
}

impl ServiceImages {
    /// Returns the name of the volume that a slot has at a path.
    pub fn volume_at(&self, owner: VolumeOwner<'_>, path: &str) -> String {
        let mut of_slot = self.adopted_volumes.iter().filter(|volume| volume.slot == owner.slot);

        match of_slot.find(|volume| Path::new(&volume.path) == Path::new(path)) {
            Some(adopted) => adopted.name.clone(),
            None => owner.volume_at(path),
        }
    }
}

impl ProjectData {
    /// Whether the data of the project may be lost without the user's acceptance. Release 0.6 has recorded only the
    /// previews of operators.
    pub fn is_disposable(&self) -> bool {
        (self.is_preview || !self.disposable_by.is_empty()) && !self.is_protected
    }

    /// Returns the uses of the volumes that the image of a service declares. They outlast the service.
    pub fn image_uses<'r>(&'r self, service: &'r str) -> impl Iterator<Item = &'r DataUse> {
        self.uses
            .iter()
            .filter(move |one| one.service == service && one.kind() == Kind::ImageVolume)
    }

    /// Returns the uses of the volumes that a removed service has had from its image, and to which it was not bound.
    pub fn unbound_uses_of<'r>(&'r self, service: &'r str) -> impl Iterator<Item = &'r DataUse> {
        let is_reserved = self.reserved_service_ids.contains_key(service);
        self.unbound_uses.iter().filter(move |one| is_reserved && one.service == service)
    }

    /// Returns the ID that a service gets when it is created, because volumes of its image are named after that ID.
    pub fn next_service_id<'r>(&'r self, service: &'r str) -> Option<&'r str> {
        let mut owners =
            self.image_uses(service).filter_map(|one| VolumeOwner::of_volume(&one.location));

        match owners.next() {
            Some(owner) => Some(owner.service_id),
            None => self.reserved_service_ids.get(service).map(String::as_str),
        }
    }

    /// Whether a service has the volume for its image when it is created again.
    pub fn returns_volume_to(&self, service: &str, volume: &str) -> bool {
        match VolumeOwner::of_volume(volume) {
            Some(owner) => self.next_service_id(service) == Some(owner.service_id),
            None => self.image_uses(service).any(|one| one.location == volume),
        }
    }
}

impl Mount {
    /// Whether the engine creates a plain local volume for this mount in each container.
    pub fn is_anonymous_volume(&self) -> bool {
        let options = self.volume_options.as_ref();
        let has_driver = options.is_some_and(|options| options.driver_config.is_some());

        self.r#type() == Type::Volume && self.source.is_empty() && !has_driver
    }
}

impl Task {
    /// Returns what the node has reported about the volumes of the task's image.
    pub fn declared_volumes(&self) -> Option<&DeclaredVolumes> {
        let RuntimeStatus::Container(container) = self.status.as_ref()?.runtime_status.as_ref()?;
        container.image_volumes.as_deref()
    }
}

impl TaskSpec {
    /// Whether the spec has local volumes, or asks to keep those that its image may declare.
    pub fn may_have_local_volumes(&self) -> bool {
        self.binding_mounts().next().is_some() || self.instructions().keeps_image_volumes()
    }

    /// Whether an operator has set `sticky`. Where `swarmctl up` sets it for the volumes in the file, it also lets the
    /// replicas share them.
    pub fn has_chosen_sticky(&self) -> bool {
        match self.sticky() {
            Sticky::Default => false,
            Sticky::Prefer => true,
            Sticky::Require => self.instructions().volume_sharing_stack().is_none(),
        }
    }

    /// Whether a mount of the spec takes the place of a volume that the image declares at this path.
    pub fn has_mount_at(&self, path: &str) -> bool {
        self.mount_around(path).is_some_and(|mount| Path::new(&mount.target) == Path::new(path))
    }

    /// Returns the targets of the mounts that are anonymous volumes.
    pub fn anonymous_targets(&self) -> impl Iterator<Item = &String> {
        let mounts = self.container().into_iter().flat_map(|container| &container.mounts);
        mounts.filter(|mount| mount.is_anonymous_volume()).map(|mount| &mount.target)
    }

    /// Returns the innermost mount whose target is this path or lies above it.
    pub fn mount_around(&self, path: &str) -> Option<&Mount> {
        let mounts = self.container()?.mounts.iter();
        let around = mounts.filter(|mount| Path::new(path).starts_with(&mount.target));
        around.max_by_key(|mount| Path::new(&mount.target).components().count())
    }
}

impl ServiceSpec {
    /// Whether slots are bound to the volumes of their image. Several replicas are taken to be stateless, unless
    /// `sticky` is set: many images declare a volume for a cache, which must not tie replicas to a lost node.
    pub fn binds_image_volumes(&self) -> bool {
        let Some(replicas_max) = self.replicas_max() else { return false };
        let has_sticky = self.task.as_ref().is_some_and(TaskSpec::has_chosen_sticky);

        replicas_max <= 1 || has_sticky
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_a_volume_leads_back_to_its_owner() {
        let owner = VolumeOwner::new("shop_db", 2, "x7k");

        let name = owner.volume_at("/var/lib/my.db/");

        assert_eq!(name, volume_name("shop_db.2.x7k", "/var/lib/my.db"));
        assert_eq!(VolumeOwner::of_volume(&name), Some(owner));
        assert_eq!(VolumeOwner::of_volume("shop_data"), None);
    }

    #[test]
    fn relative_and_repeated_paths_are_left_out() {
        let paths = ["/data", "/data-2", "/data/", "relative"].map(String::from);

        assert_eq!(DeclaredVolumes::new(&paths).paths, ["/data", "/data-2"]);
    }
}
