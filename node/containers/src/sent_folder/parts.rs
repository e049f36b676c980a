//! Prepares a file or folder within the volume of a project path for its mount.
//!
//! An older engine cannot mount such a *part*. A bind mount of its path would follow a link that a task has put there.
//! So a file gets a second name beside the volume, where no task can replace it. A folder cannot have one.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    path::{Component, Path, PathBuf},
};

use protocol::{
    container_option::volume_name,
    project_path::{FILE_NAME, INNER_FOLDERS_SINCE},
};

use super::{
    FoundVolume, NodeEngine, blocking, change::VolumeFolder, find, volume_files::VolumeFiles,
};

/// The folder beside the data of a volume with the second names of its files.
const LINKS_FOLDER: &str = "swarm-parts";

const FOLDER_MODE: u32 = 0o755;

/// A volume whose files this daemon can reach.
pub(crate) struct ReachableVolume(VolumeFolder);

/// Returns the volume to which the source of a bind mount belongs, if it is the second name of a file.
pub(crate) fn volume_of_link(source: &Path) -> Option<&str> {
    let links = source.parent().filter(|folder| folder.ends_with(LINKS_FOLDER))?;
    links.parent()?.file_name()?.to_str()
}

impl ReachableVolume {
    pub(crate) async fn find(
        node: &NodeEngine,
        volume: &str,
    ) -> Result<Option<Self>, super::EngineError> {
        Ok(match find(node, volume).await? {
            FoundVolume::Folder(folder) => Some(Self(folder)),
            FoundVolume::Absent | FoundVolume::Unreachable => None,
        })
    }

    pub(crate) fn data_path(&self) -> PathBuf {
        self.0.data().into()
    }

    pub(crate) async fn open(&self) -> io::Result<File> {
        blocking(&self.0, |folder| File::open(folder.data())).await
    }

    /// Creates a missing part as a folder, like the source of a bind mount. Returns it if it is new.
    pub(crate) async fn create_missing(&self, part: &str) -> io::Result<Option<File>> {
        if part == FILE_NAME {
            return Ok(None);
        }

        let part = checked(part)?;
        blocking(&self.0, move |folder| {
            VolumeFiles::open(folder.data())?.create_missing(part.as_ref(), FOLDER_MODE)
        })
        .await
    }

    /// Returns a second name of the present file at `part`.
    pub(crate) async fn link(&self, part: &str, task_id: &str) -> io::Result<PathBuf> {
        let part = checked(part)?;
        let unfinished_name = volume_name("task", task_id);
        blocking(&self.0, move |folder| link(folder, &part, &unfinished_name)).await
    }
}

fn checked(part: &str) -> io::Result<String> {
    let only_descends =
        Path::new(part).components().all(|name| matches!(name, Component::Normal(_)));
    if only_descends {
        Ok(part.to_owned())
    } else {
        Err(io::Error::other("it is not within the volume"))
    }
}

fn link(folder: &VolumeFolder, part: &str, unfinished_name: &str) -> io::Result<PathBuf> {
    let no_file = || {
        io::Error::other(format!(
            "it is no regular file, and so needs Docker Engine {INNER_FOLDERS_SINCE}"
        ))
    };

    let links = folder.beside().join(LINKS_FOLDER);
    let unfinished = links.join(unfinished_name);
    fs::create_dir_all(&links)?;
    fs::remove_file(&unfinished).ok();

    match VolumeFiles::open(folder.data())?.link(part.as_bytes(), &unfinished) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => return Err(no_file()),
        outcome => outcome?,
    }

    let name = links.join(volume_name("part", part));
    let outcome = if unfinished.symlink_metadata()?.is_file() {
        fs::rename(&unfinished, &name)
    } else {
        Err(no_file())
    };

    // A rename leaves both names if they are of the same file.
    fs::remove_file(&unfinished).ok();
    outcome.map(|()| name)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[tokio::test]
    async fn no_part_leads_out_of_its_volume() {
        let top = tempfile::tempdir().unwrap();
        let data = top.path().join("_data");
        fs::create_dir(&data).unwrap();
        fs::write(top.path().join("outside"), "").unwrap();
        symlink("../outside", data.join("file")).unwrap();
        symlink("..", data.join("up")).unwrap();
        let volume = ReachableVolume(VolumeFolder::at(data).unwrap());

        for part in ["file", "up/outside", "../outside"] {
            assert!(volume.link(part, "task").await.is_err(), "{part}");
        }
        for part in ["up/new", "../new"] {
            assert!(volume.create_missing(part).await.is_err(), "{part}");
        }
        assert!(volume.create_missing("media/new").await.unwrap().is_some());
    }
}
