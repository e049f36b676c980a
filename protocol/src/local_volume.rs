//! Which names local volumes may have, and which mounts and settings keep a task on its node. The
//! module also has the checksum of an archive, in which a volume's data is sent.

use std::{collections::BTreeMap, path::Path};

use bytes::Bytes;

use crate::{
    swarm::{ArchivePart, ListLocalVolumesResponse, Sticky, VolumeMove, volume_move::Phase},
    wire::{ClusterSpec, Driver, Mount, TaskSpec, mount::Type},
};

/// The metadata key of a warning in the response to `RemoveLocalVolume`, in UTF-8.
pub const REMOVAL_WARNING_KEY: &str = "swarm-warning-bin";

/// The name of the executor of processes in requests and responses.
pub const PROCESS: &str = "process";

/// The name of the executor of containers in requests and responses.
pub const DOCKER: &str = "docker";

/// The most data in one part of an archive.
pub const PART_BYTES_MAX: usize = 64 << 10;

const NAME_BYTES_MAX: usize = 255;

/// The file systems whose data is on a server, so that several nodes can mount it at once.
const NETWORK_FILE_SYSTEMS: [&str; 5] = ["nfs", "nfs4", "cifs", "smb3", "ceph"];

const MEMORY_FILE_SYSTEMS: [&str; 2] = ["tmpfs", "ramfs"];

/// The placeholders that give each node or each task a volume of its own.
const PER_NODE_OR_TASK: [&str; 3] = [".Node.", ".Task.ID", ".Task.Name"];

/// Ends the name of a volume with the slot of its task. Slot 1 has no suffix, so that it keeps its data when
/// a service grows from one replica to several.
pub const SLOT_SUFFIX: &str = r#"{{if ne .Task.Slot "1"}}-{{.Task.Slot}}{{end}}"#;

/// What is below these paths belongs to each machine, and is no data.
const SYSTEM_PATHS: [&str; 7] =
    ["/dev", "/etc/localtime", "/etc/timezone", "/proc", "/run", "/sys", "/var/run"];

/// Whether the source of a bind mount is a part of every machine, such as a device or a socket, and holds no data.
pub fn is_system_path(source: &str) -> bool {
    SYSTEM_PATHS.iter().any(|system| Path::new(source).starts_with(system))
}

/// Whether a text can be the name of a local volume. Docker allows the same characters.
pub fn is_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte))
}

/// Whether a volume with this driver and these options keeps data on its node.
pub fn is_on_node(driver: &str, options: &BTreeMap<String, String>) -> bool {
    let has_local_driver = driver.is_empty() || driver == "local";
    let is_elsewhere = has_file_system(options, &NETWORK_FILE_SYSTEMS)
        || has_file_system(options, &MEMORY_FILE_SYSTEMS);

    has_local_driver && !is_elsewhere
}

/// Whether the options of a volume's driver name one of these file systems.
fn has_file_system(options: &BTreeMap<String, String>, names: &[&str]) -> bool {
    options.get("type").is_some_and(|name| names.contains(&name.as_str()))
}

impl Mount {
    /// Whether the mount binds its slot to a node: the next task of the slot finds the same data only
    /// there. This has nothing to do with bind mounts.
    pub fn binds(&self) -> bool {
        let is_named_volume = self.r#type() == Type::Volume && !self.source.is_empty();
        if !is_named_volume {
            return false;
        }

        if self.driver().is_some_and(|driver| !is_on_node(&driver.name, &driver.options)) {
            return false;
        }

        // A user who names a volume after its node or its task does not expect the next task of
        // the slot to find the same data.
        !PER_NODE_OR_TASK.iter().any(|placeholder| self.has_placeholder(placeholder))
    }

    /// Whether the volume only stands for a device or a folder of its node, whose data outlasts the volume.
    pub fn is_device_volume(&self) -> bool {
        self.driver().is_some_and(|driver| driver.options.contains_key("device"))
    }

    /// Whether the volume's data is on a file server, such as one for NFS.
    pub fn is_network_volume(&self) -> bool {
        self.driver().is_some_and(|driver| has_file_system(&driver.options, &NETWORK_FILE_SYSTEMS))
    }

    /// Whether each slot has a volume of its own.
    pub fn is_per_slot(&self) -> bool {
        self.has_placeholder(".Task.Slot")
    }

    /// Whether two mounts give the first slot the same data. An anonymous volume of a project gains or loses
    /// [`SLOT_SUFFIX`] when its service is scaled.
    pub fn has_source_of(&self, other: &Self) -> bool {
        self.source.trim_end_matches(SLOT_SUFFIX) == other.source.trim_end_matches(SLOT_SUFFIX)
    }

    /// Whether the volume stands for a folder of its node, as with the driver options `o: bind` and `device`.
    pub fn is_folder_volume(&self) -> bool {
        self.driver().and_then(|driver| folder_of_volume(&driver.options)).is_some()
    }

    /// Returns the path of its node that the mount shows, directly or through a volume that stands for a folder.
    pub fn node_path(&self) -> Option<&str> {
        if self.r#type() == Type::Bind {
            return Some(&self.source);
        }
        folder_of_volume(&self.driver()?.options)
    }

    fn driver(&self) -> Option<&Driver> {
        self.volume_options.as_ref()?.driver_config.as_ref()
    }

    /// Whether the source of the mount is a template that mentions this placeholder.
    fn has_placeholder(&self, name: &str) -> bool {
        self.source.contains("{{") && self.source.contains(name)
    }
}

/// Returns the folder of its node for which a volume with these driver options stands.
pub fn folder_of_volume(options: &BTreeMap<String, String>) -> Option<&str> {
    let is_bound = options.get("o")?.split(',').any(|flag| flag == "bind" || flag == "rbind");
    options.get("device").filter(|_| is_bound).map(String::as_str)
}

impl TaskSpec {
    /// The mounts that bind a slot to its node.
    pub fn binding_mounts(&self) -> impl Iterator<Item = &Mount> {
        let mounts = self.container().into_iter().flat_map(|container| &container.mounts);
        mounts.filter(|mount| mount.binds())
    }

    /// Returns the setting `sticky`, which says whether a task waits for the node with its volumes.
    pub fn sticky(&self) -> Sticky {
        self.placement.as_ref().map(|placement| placement.sticky()).unwrap_or_default()
    }

    /// Whether a task may start only when the previous one is known to have ended.
    pub fn is_singleton(&self) -> bool {
        self.placement.as_ref().is_some_and(|placement| placement.singleton)
    }
}

impl VolumeMove {
    /// Whether the move has yet to end.
    pub fn is_open(&self) -> bool {
        match self.phase() {
            Phase::Checking | Phase::Stopping | Phase::Copying => true,
            Phase::Moved | Phase::Failed | Phase::Cancelled => false,
        }
    }
}

impl ListLocalVolumesResponse {
    /// Whether every node that was asked has listed all its volumes.
    pub fn has_all_answers(&self) -> bool {
        match &self.unanswered {
            Some(nodes) => nodes.ids.is_empty(),
            // A client whose call has failed goes on with an empty listing, which has the error as a warning.
            None => self.warnings.is_empty(),
        }
    }
}

impl ClusterSpec {
    /// Whether `sticky: require` is the default of services. Unless an operator has decided, it is, except while Docker
    /// is a manager: that would not keep tasks with their data, and no service could be given `prefer`.
    pub fn is_required_by_default(&self, has_docker_manager: impl FnOnce() -> bool) -> bool {
        self.require_volumes.unwrap_or_else(|| !has_docker_manager())
    }
}

/// The checksum of the parts of an archive so far.
#[derive(Debug, Default)]
pub struct ArchiveChecksum(u32);

impl ArchiveChecksum {
    /// Adds `data` to the checksum, and wraps it as the next part to send. Empty data makes the last
    /// part, which carries the checksum of the whole archive.
    pub fn part(&mut self, data: Bytes) -> ArchivePart {
        self.0 = crc32c::crc32c_append(self.0, &data);

        let is_last = data.is_empty();
        ArchivePart { checksum: is_last.then_some(self.0), data, ..Default::default() }
    }

    /// Adds a part that was received. Returns whether it was the last one.
    pub fn verify(&mut self, part: &ArchivePart) -> Result<bool, &'static str> {
        self.0 = crc32c::crc32c_append(self.0, &part.data);

        // Only the last part has a checksum.
        match part.checksum {
            None => Ok(false),
            Some(sent) if sent == self.0 => Ok(true),
            Some(_) => Err("the archive was damaged on its way: try again"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::mount::VolumeOptions;

    /// Returns the mount of a volume whose driver has a file system as its option `type`.
    fn volume(source: &str, driver: &str, file_system: &str) -> Mount {
        let options = [("type".into(), file_system.into())].into();
        let driver_config = Some(Driver { name: driver.into(), options });
        Mount {
            r#type: Type::Volume.into(),
            source: source.into(),
            volume_options: Some(VolumeOptions { driver_config, ..Default::default() }),
            ..Default::default()
        }
    }

    /// Mounts whose data stays on the node's disk for the next task. `my.Node.js` only resembles the
    /// placeholder `.Node.`, and is no template.
    fn lasting_volumes_on_the_node() -> [Mount; 3] {
        [
            volume("data", "", ""),
            volume("data-{{.Task.Slot}}", "local", "ext4"),
            volume("my.Node.js", "", "none"),
        ]
    }

    /// Mounts that keep no task on its node: an anonymous volume, volumes per task and per node, and
    /// data with another driver, on a server or in memory.
    fn temporary_or_remote_volumes() -> [Mount; 6] {
        [
            volume("", "", ""),
            volume("data-{{.Task.ID}}", "", ""),
            volume("data-{{.Node.Hostname}}", "", ""),
            volume("data", "rclone", ""),
            volume("data", "local", "nfs"),
            volume("data", "local", "tmpfs"),
        ]
    }

    #[test]
    fn only_lasting_data_on_the_node_binds() {
        for mount in lasting_volumes_on_the_node() {
            assert!(mount.binds(), "{mount:?}");
        }
        for mount in temporary_or_remote_volumes() {
            assert!(!mount.binds(), "{mount:?}");
        }
    }

    /// Only volumes bind a slot to a node (`binds`). A mount of a host path (`Type::Bind`) does not,
    /// despite its name.
    #[test]
    fn bind_mount_never_keeps_a_task_on_its_node() {
        for mount in lasting_volumes_on_the_node().into_iter().chain(temporary_or_remote_volumes())
        {
            assert!(!Mount { r#type: Type::Bind.into(), ..mount }.binds());
        }
    }
}
