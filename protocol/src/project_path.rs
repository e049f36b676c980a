//! The folders and files of a project, and the volumes that stand for them. A *key* is a path as in the compose file,
//! such as `./pg`. A *part* is a file or folder within such a volume.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
};

use crate::{
    container_option::volume_name,
    swarm::{
        FolderOriginal, FolderState, MountPlace, MountSource, ProjectPath, mount_source::Kind,
    },
    wire::{Mount, NodeDescription, TaskSpec, mount::Type},
};

/// The only entry in the volume or the archive of a single file.
pub const FILE_NAME: &str = "swarm-file";

/// The first release of Docker Engine that can mount a folder within a volume.
pub const INNER_FOLDERS_SINCE: u32 = 26;

/// The entries that say nothing about the content of their folder.
const PLACEHOLDER_NAMES: [&str; 7] =
    [".git", ".gitkeep", ".gitignore", ".keep", ".empty", ".placeholder", ".DS_Store"];

/// The words by which a client recognises the remark of [`describe_contested`], also from a node of release 0.6.
const CONTESTED: &str = "keeps its files, because tasks have written to";

/// Returns the remark of a task whose volume has not got the sent files, because tasks have written to some of these `paths`.
pub fn describe_contested(volume: &str, paths: &str) -> String {
    format!("volume {volume} {CONTESTED} {paths}")
}

/// Returns the remark of [`describe_contested`] in the status of a task.
pub fn find_contested(status: &str) -> Option<&str> {
    status.split("; ").find(|remark| remark.contains(CONTESTED))
}

/// Returns the name of the volume that stands for a key.
pub fn volume_of(project: &str, key: &str) -> String {
    volume_name(project, key.trim_start_matches("./"))
}

/// Whether an entry can keep its folder from counting as empty. A clone has its `.gitkeep`, but `.bash_history` is data.
pub fn may_be_data(name: &OsStr) -> bool {
    !PLACEHOLDER_NAMES.iter().any(|placeholder| name == *placeholder)
}

/// Whether `name` is one that a move or a restore gives to other files of `original`, as `data.moved-ID` is for `data`.
pub fn is_set_aside(name: &Path, original: &Path) -> bool {
    let Some((stem, ending)) = name.to_str().and_then(|name| name.rsplit_once('.')) else {
        return false;
    };
    let Some((cause, id)) = ending.split_once('-') else { return false };

    let is_id = id.len() == 8 && id.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_id && ["moved", "arriving", "before"].contains(&cause) && Path::new(stem) == original
}

impl ProjectPath {
    /// Returns its name in moves and backups, which is that of its volume after a move.
    pub fn name(&self) -> String {
        volume_of(&self.project, &self.key)
    }

    /// Whether it is the project folder itself.
    pub fn is_project_folder(&self) -> bool {
        Path::new(&self.key) == Path::new(".")
    }

    /// Whether its copy serves a bind mount with this source.
    pub fn provides(&self, source: &str) -> bool {
        let source = Path::new(source);
        if self.is_written {
            source.starts_with(&self.path)
        } else {
            source == Path::new(&self.path)
        }
    }
}

impl FolderOriginal {
    /// Returns the path that the original has had.
    pub fn old_path(&self) -> &str {
        self.path.as_ref().map_or("", |path| path.path.trim_end_matches('/'))
    }

    /// Returns the ID of the node that has the original.
    pub fn node_id(&self) -> &str {
        self.path.as_ref().map_or("", |path| path.node_id.as_str())
    }

    /// Returns the name that the original gets once its data has moved away.
    pub fn path_to_keep(&self) -> String {
        format!("{}.moved-{:.8}", self.old_path(), self.suffix)
    }

    /// Returns where a returning copy waits until its move has committed.
    pub fn arrival_path(&self) -> String {
        format!("{}.arriving-{:.8}", self.old_path(), self.suffix)
    }
}

impl FolderState {
    /// Whether a task must not start on the folder, unless an operator accepts it.
    pub fn holds_tasks(self) -> bool {
        matches!(self, Self::Emptied | Self::Deleted | Self::DeletedEmpty)
    }
}

impl MountSource {
    /// Whether the checkout has nothing there that a service could need, as with a path that Git ignores.
    pub fn lacks_files(&self) -> bool {
        self.kind() == Kind::Absent || self.is_empty
    }
}

impl MountPlace {
    /// Whether its key has last led to this place through a link in the project folder with this identity.
    pub fn is_linked_from(&self, folder_identity: &str) -> bool {
        !folder_identity.is_empty() && self.link_folder_identity == folder_identity
    }

    /// Whether a volume stands for the path.
    pub fn is_volume(&self) -> bool {
        self.path.is_empty() && self.node_id.is_empty()
    }

    /// Returns the project folder in which this place lies, if its key is a path such as `./data`.
    pub fn project_folder(&self, key: &str) -> Option<String> {
        let inner = Path::new(key.strip_prefix("./")?);
        let path = Path::new(&self.path);
        if !path.ends_with(inner) {
            return None;
        }

        let folder = path.ancestors().nth(inner.components().count())?;
        Some(PathBuf::from_iter(folder).display().to_string())
    }

    /// Whether a whole volume stands for the path, and holds a folder.
    pub fn is_folder_with_own_volume(&self) -> bool {
        self.is_volume() && !self.is_file && self.part_of.is_empty()
    }

    /// Whether two places of one key hold the same data.
    pub fn has_location_of(&self, other: &Self) -> bool {
        self.node_id == other.node_id && self.path == other.path && self.part_of == other.part_of
    }
}

impl Mount {
    /// Returns the path of the mounted part within its volume.
    pub fn project_part(&self) -> Option<&str> {
        let subpath = &self.volume_options.as_ref()?.subpath;
        (!subpath.is_empty() && self.stands_for_project_path()).then_some(subpath)
    }
}

impl crate::wire::ServiceSpec {
    /// Returns the bind mounts of the service.
    pub fn bind_mounts(&self) -> impl Iterator<Item = &Mount> {
        let mounts = self.container().into_iter().flat_map(|container| &container.mounts);
        mounts.filter(|mount| mount.r#type() == Type::Bind)
    }

    /// Returns the paths of its node that the service mounts, directly or through volumes that stand for folders.
    pub fn node_paths(&self) -> impl Iterator<Item = &str> {
        let mounts = self.container().into_iter().flat_map(|container| &container.mounts);
        mounts.filter_map(Mount::node_path)
    }

    /// Returns the volumes of the service that stand for folders of its node.
    pub fn folder_volumes(&self) -> impl Iterator<Item = &Mount> {
        let mounts = self.container().into_iter().flat_map(|container| &container.mounts);
        mounts.filter(|mount| mount.is_folder_volume())
    }
}

impl TaskSpec {
    /// Whether the task has a bind mount, and a home as `swarmctl up` sets it.
    pub fn may_mount_project_paths(&self) -> bool {
        let mut mounts = self.container().into_iter().flat_map(|container| &container.mounts);

        mounts.any(|mount| mount.r#type() == Type::Bind) && self.required_node().is_some()
    }
}

impl NodeDescription {
    /// Whether the node can mount a part that is a folder.
    pub fn mounts_inner_folders(&self) -> bool {
        let version = self.engine.as_ref().map_or("", |engine| &engine.engine_version);
        let release = version.split('.').next().and_then(|number| number.parse().ok());

        self.program().has_extensions() && release >= Some(INNER_FOLDERS_SINCE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::release::Release;

    #[test]
    fn only_a_recent_engine_mounts_inner_folders() {
        for (version, expected) in
            [("26.1.5+dfsg1", true), ("20.10.24", false), ("dev", false), ("", false)]
        {
            let mut node = NodeDescription::of_swarmd(Release::own());
            node.engine.as_mut().unwrap().engine_version = version.into();

            assert_eq!(node.mounts_inner_folders(), expected, "{version}");
        }
    }
}
