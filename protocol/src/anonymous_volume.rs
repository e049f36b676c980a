//! Recognises the anonymous volumes of a project's services. A spec mounts each under a name, so that it outlasts a task.

use std::collections::BTreeMap;

use crate::{
    container_option::volume_name,
    facts::labels::NAMESPACE_LABEL,
    image_volume::{VolumeOwner, is_generated_name},
    local_volume::SLOT_SUFFIX,
    swarm::{DataUse, ProjectData, data_use::Kind},
    wire::{
        Mount, ServiceSpec,
        mount::{Type, VolumeOptions},
    },
};

/// How much of the archive of an image's folder is searched for a file.
pub const PROBED_BYTES_MAX: usize = 256 << 10;

/// The longest name of a service. A longer one is cut, and ends in a checksum.
const SERVICE_NAME_BYTES_MAX: usize = 63;

const TAR_BLOCK_BYTES: usize = 512;

/// For how many slots of a service the volumes are listed, so that the record of its project stays small.
const LISTED_SLOTS_MAX: u64 = 100;

/// Returns the name for the anonymous volume that the files give to the first replica of the service `key`.
pub fn name_in_files(project: &str, key: &str, target: &str) -> String {
    format!("{project}_{}", volume_name(key, target))
}

/// Whether a volume is the anonymous one of any replica. That of the first replica is `first`, and the others have `-2`,
/// `-3` and so on appended.
pub fn is_in_series(first: &str, volume: &str) -> bool {
    slot_in_series(first, volume).is_some()
}

fn slot_in_series(first: &str, volume: &str) -> Option<u64> {
    match volume.strip_prefix(first)? {
        "" => Some(1),
        rest => rest.strip_prefix('-')?.parse().ok(),
    }
}

/// Whether a service keeps its `last` image if a deployment asks for `wanted`. A name without a digest keeps the pinned one.
fn is_same_image(last: &str, wanted: &str) -> bool {
    last.strip_prefix(wanted).is_some_and(|rest| rest.is_empty() || rest.starts_with('@'))
}

/// Whether a volume has the name that [`name_in_files`] gives to a service with this full name.
fn has_name_in_files(project: &str, service: &str, target: &str, volume: &str) -> bool {
    let ending_bytes = volume_name("", target).len();
    let Some(owner) = volume.get(..volume.len().saturating_sub(ending_bytes)) else { return false };
    let Some(key) = owner.strip_prefix(&format!("{project}_")) else { return false };

    let full_name = owner.replace('.', "-");
    let is_own = match service.rsplit_once('-') {
        Some((kept, _checksum)) if full_name.len() > SERVICE_NAME_BYTES_MAX => {
            full_name.starts_with(kept)
        }
        Some(_) | None => full_name == service,
    };
    is_own && volume == name_in_files(project, key, target)
}

impl Mount {
    /// Returns the mount of a volume of a project, as a compose file without options describes it.
    pub fn of_project_volume(project: &str, volume: &str, target: &str) -> Self {
        let labels = BTreeMap::from([(NAMESPACE_LABEL.to_owned(), project.to_owned())]);

        Self {
            r#type: Type::Volume.into(),
            source: volume.to_owned(),
            target: target.to_owned(),
            volume_options: Some(VolumeOptions { labels, ..Default::default() }),
            ..Default::default()
        }
    }

    /// Returns the name that the mounted volume has in the first slot.
    pub fn first_volume(&self) -> &str {
        self.source.trim_end_matches(SLOT_SUFFIX)
    }

    /// Whether the volume is an anonymous one of this service with the name that the files give it.
    pub fn is_named_by_files(&self, project: &str, service: &str) -> bool {
        self.r#type() == Type::Volume
            && has_name_in_files(project, service, &self.target, self.first_volume())
    }

    /// Whether the engine copies the files of the image into the volume while that is empty.
    fn takes_files(&self) -> bool {
        !self.volume_options.as_ref().is_some_and(|options| options.nocopy)
    }

    /// Lets the engine create a new volume for each container, and delete it with the container.
    pub fn make_temporary(&mut self) {
        let nocopy = self.volume_options.as_ref().is_some_and(|options| options.nocopy);

        self.source.clear();
        self.volume_options = nocopy.then(|| VolumeOptions { nocopy, ..Default::default() });
    }
}

impl DataUse {
    /// Whether the place is an anonymous volume of the service with the name that the files would give it.
    pub fn has_name_in_files(&self, project: &str) -> bool {
        has_name_in_files(project, &self.service, &self.target, &self.location)
    }

    /// Whether the place is an anonymous volume of the service, from its files or from its image.
    pub fn is_anonymous(&self, project: &str) -> bool {
        let Self { service, location, .. } = self;

        match self.kind() {
            Kind::ImageVolume => true,
            Kind::Volume => {
                self.has_name_in_files(project)
                    || VolumeOwner::of_volume(location).is_some_and(|of| of.service == service)
                    || is_generated_name(location)
            }
            Kind::SentFolder | Kind::NodePath => false,
        }
    }
}

impl ServiceSpec {
    /// Whether a mount is of an anonymous volume of this service, and not of one that it has from another service.
    pub fn has_as_anonymous(&self, project: &str, mount: &Mount) -> bool {
        mount.is_named_by_files(project, self.name()) || self.has_inherited(mount)
    }

    /// Whether a mount is of an anonymous volume of this service that has kept an earlier name.
    pub fn has_inherited(&self, mount: &Mount) -> bool {
        let mut inherited = self.compose.iter().flat_map(|facts| &facts.inherited_volumes);
        inherited.any(|volume| volume == mount.first_volume())
    }

    /// Makes a mounted volume an anonymous one of this service, whatever its name.
    pub fn take_as_anonymous(&mut self, project: &str, mount: &Mount) {
        if !self.has_as_anonymous(project, mount) {
            let facts = self.compose.get_or_insert_default();
            facts.inherited_volumes.push(mount.first_volume().to_owned());
        }
    }

    /// Returns the mounts of the anonymous volumes that have the names which the files give them.
    pub fn mounts_named_by_files(&self) -> Vec<&Mount> {
        let facts = self.facts();
        let mounts = self.container().into_iter().flat_map(|container| &container.mounts);

        mounts.filter(|mount| mount.is_named_by_files(&facts.project, self.name())).collect()
    }

    /// Returns the highest slot that gets a volume of its own from a mount, once the service is started.
    fn last_slot(&self, mount: &Mount) -> u64 {
        let mut started = self.clone();
        started.start();

        let replicas = started.replicas_max().unwrap_or(u64::MAX);
        if mount.source.ends_with(SLOT_SUFFIX) { replicas } else { replicas.min(1) }
    }

    /// Returns the volumes that a mount gives to the replicas. That of the first slot is always among them, and stands
    /// for all those of a job.
    pub fn volumes_in_slots(&self, mount: &Mount) -> Vec<String> {
        let first = mount.first_volume();
        let slots_max = if self.is_job() { 1 } else { LISTED_SLOTS_MAX };
        let further_slots = 2..=self.last_slot(mount).min(slots_max);

        let mut volumes = vec![first.to_owned()];
        volumes.extend(further_slots.map(|slot| format!("{first}-{slot}")));
        volumes
    }

    /// Whether a replica of the service has a volume, also if it is stopped.
    pub fn has_replica_with(&self, volume: &str) -> bool {
        let mut mounts = self.task.iter().flat_map(|task| task.binding_mounts());

        mounts.any(|mount| {
            let slot = slot_in_series(mount.first_volume(), volume);
            slot.is_some_and(|slot| slot <= self.last_slot(mount))
        })
    }

    /// Returns the mounts whose volumes can be renewed without a flag. A path that the last image has declared holds
    /// data, and is left out.
    pub fn renewable_mounts(&self, record: &ProjectData) -> Vec<&Mount> {
        let last_image = record.images.get(self.name());

        let mut mounts = self.mounts_named_by_files();
        mounts.retain(|mount| {
            mount.takes_files() && !last_image.is_some_and(|image| image.declares(&mount.target))
        });
        mounts
    }

    /// Whether another image has filled a volume of a mount, and its replica is created again. If the service is not
    /// `deployed`, that holds for every replica.
    pub fn is_outdated_for_new_replica(
        &self,
        mount: &Mount,
        volume: &str,
        record: &ProjectData,
        deployed: Option<&Self>,
    ) -> bool {
        let Some(container) = self.container() else { return false };
        let first_image = record.first_image(mount, volume);

        let is_created_again = deployed
            .is_none_or(|old| self.has_replica_with(volume) && !old.has_replica_with(volume));
        is_created_again && first_image.is_some_and(|first| *first != container.image)
    }

    /// Returns the paths at which an anonymous volume may hide the files of the image, if the service gets another
    /// image than it has had last.
    pub fn paths_under_new_image(
        &self,
        record: &ProjectData,
        deployed: Option<&Self>,
    ) -> Vec<String> {
        let Some(task) = &self.task else { return Vec::new() };
        let Some(container) = task.container() else { return Vec::new() };

        let deployed_image = deployed.and_then(|old| old.container()).map(|old| &old.image);
        let last_image = deployed_image.or(record.last_images.get(self.name()));
        if last_image.is_some_and(|last| is_same_image(last, &container.image)) {
            return Vec::new();
        }

        let facts = self.facts();
        let mut paths = Vec::new();
        for mount in &container.mounts {
            let has_had_image =
                last_image.is_some() || record.first_images.contains_key(mount.first_volume());
            if has_had_image && mount.takes_files() && self.has_as_anonymous(&facts.project, mount)
            {
                paths.push(mount.target.clone());
            }
        }

        if last_image.is_some()
            && task.instructions().keeps_image_volumes()
            && let Some(declared) = record.images.get(self.name())
        {
            paths.extend(declared.paths.iter().filter(|path| !task.has_mount_at(path)).cloned());
        }
        paths
    }

    /// Returns the paths at which a deployment must know whether the image has files, in order to renew a volume or to
    /// say that it hides them.
    pub fn paths_to_search(&self, record: &ProjectData, deployed: Option<&Self>) -> Vec<String> {
        let mut paths = self.paths_under_new_image(record, deployed);

        for mount in self.renewable_mounts(record) {
            let recorded = record.first_images.keys();
            let mut volumes = self.volumes_in_slots(mount);
            volumes.extend(recorded.filter(|one| is_in_series(mount.first_volume(), one)).cloned());

            let may_renew = volumes
                .iter()
                .any(|volume| self.is_outdated_for_new_replica(mount, volume, record, deployed));
            if may_renew && !paths.contains(&mount.target) {
                paths.push(mount.target.clone());
            }
        }
        paths
    }
}

impl ProjectData {
    /// Returns the image that has filled the volume which a mount gives to one replica.
    pub fn first_image(&self, mount: &Mount, volume: &str) -> Option<&String> {
        self.first_images.get(volume).or(self.first_images.get(mount.first_volume()))
    }
}

/// Whether the beginning of a tar archive has anything but folders.
pub fn has_files(archive: &[u8]) -> bool {
    let mut position: usize = 0;

    while let Some(header) = archive.get(position..).and_then(|rest| rest.get(..TAR_BLOCK_BYTES)) {
        let name = &header[..100];
        let size = String::from_utf8_lossy(&header[124..135]);
        let entry_type = header[156];

        let is_end = name.iter().all(|byte| *byte == 0);
        // The letters stand for records with a long name or further attributes of the next entry.
        let is_file = !matches!(entry_type, b'5' | b'x' | b'g' | b'L' | b'K');
        if is_end || is_file {
            return !is_end;
        }

        let Ok(size) = u32::from_str_radix(size.trim(), 8) else { return false };
        position += TAR_BLOCK_BYTES + (size as usize).next_multiple_of(TAR_BLOCK_BYTES);
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mount_of(key: &str) -> Mount {
        let volume = name_in_files("shop", key, "/data") + SLOT_SUFFIX;
        Mount::of_project_volume("shop", &volume, "/data")
    }

    fn empty_entry(entry_type: u8) -> Vec<u8> {
        let mut header = vec![0; TAR_BLOCK_BYTES];
        header[0] = b'a';
        header[124..135].fill(b'0');
        header[156] = entry_type;
        header
    }

    #[test]
    fn anonymous_volume_belongs_only_to_its_service() {
        assert!(mount_of("api.v2").is_named_by_files("shop", "shop_api-v2"));
        assert!(!mount_of("db").is_named_by_files("shop", "shop_web"));
    }

    #[test]
    fn volume_of_an_image_that_a_user_mounts_by_name_is_not_anonymous() {
        let volume = VolumeOwner::new("shop_db", 1, "x7k").volume_at("/data");
        let mount = Mount::of_project_volume("shop", &volume, "/data");
        let mut spec = ServiceSpec::default();
        assert!(!spec.has_as_anonymous("shop", &mount));

        spec.take_as_anonymous("shop", &mount);
        spec.forget_facts();

        assert!(spec.has_as_anonymous("shop", &mount));
    }

    #[test]
    fn only_a_number_continues_the_series_of_a_volume() {
        for (volume, expected) in [("a", true), ("a-2", true), ("a-", false), ("a.before-1", false)]
        {
            assert_eq!(is_in_series("a", volume), expected, "{volume}");
        }
    }

    #[test]
    fn archive_of_folders_has_no_files() {
        let folder = empty_entry(b'5');

        assert!(!has_files(&[]));
        assert!(!has_files(&[b'5'; TAR_BLOCK_BYTES]));
        assert!(!has_files(&[folder.clone(), vec![0; TAR_BLOCK_BYTES]].concat()));
        assert!(has_files(&[folder, empty_entry(b'0')].concat()));
    }
}
