//! Remembers the blobs of the local images that were saved, so that an unchanged image is not saved again.
//!
//! The cluster knows an image by the digests of its configuration and its layers. Only `docker save`, which reads all
//! layers, shows them all: with the containerd store, an image's ID is not even that of its configuration. IDs are
//! digests of content too, so an entry never becomes wrong, and a lost one only costs a save.

use std::{
    fs,
    io::{self, Write},
    path::PathBuf,
};

use protocol::wire::Platform;
use tempfile::NamedTempFile;

use super::push::platform_name;
use crate::user_state;

/// How many images are remembered.
const IMAGES_MAX: usize = 200;

/// A file with a line `ID PLATFORM DIGEST...` for each image, newest first.
pub(crate) struct SavedImages {
    file: PathBuf,
}

impl SavedImages {
    /// Returns the record of this user; `None` without a home folder.
    pub(crate) fn of_user() -> Option<Self> {
        Some(Self { file: user_state::folder()?.join("saved-images") })
    }

    /// Returns the digests of an image's configuration and layers. One ID can have variants for several platforms.
    pub(crate) fn blobs(&self, id: &str, platform: &Platform) -> Option<Vec<String>> {
        let key = line_start(id, platform);
        let text = fs::read_to_string(&self.file).ok()?;
        let digests = text.lines().find_map(|line| line.strip_prefix(&key))?;
        Some(digests.split(' ').map(str::to_owned).collect())
    }

    pub(crate) fn remember(&self, id: &str, platform: &Platform, blobs: &[&str]) -> io::Result<()> {
        let key = line_start(id, platform);
        let earlier = fs::read_to_string(&self.file).unwrap_or_default();
        let mut text = format!("{key}{}\n", blobs.join(" "));
        for line in earlier.lines().filter(|line| !line.starts_with(&key)).take(IMAGES_MAX - 1) {
            text += &format!("{line}\n");
        }

        // Another command may read the file meanwhile.
        let folder = self.file.parent().expect("the file is in a folder");
        fs::create_dir_all(folder)?;
        let mut new_file = NamedTempFile::new_in(folder)?;
        new_file.write_all(text.as_bytes())?;
        new_file.persist(&self.file)?;
        Ok(())
    }
}

fn line_start(id: &str, platform: &Platform) -> String {
    format!("{id} {} ", platform_name(platform))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_images_are_remembered_for_their_platform() {
        let folder = tempfile::tempdir().unwrap();
        let saved = SavedImages { file: folder.path().join("new/file") };
        let platform =
            |architecture: &str| Platform { os: "linux".into(), architecture: architecture.into() };

        for number in 0..=IMAGES_MAX {
            saved
                .remember(&format!("id{number}"), &platform("amd64"), &["config", "layer"])
                .unwrap();
        }

        assert_eq!(saved.blobs("id1", &platform("amd64")).unwrap(), ["config", "layer"]);
        assert_eq!(saved.blobs("id1", &platform("arm64")), None);
        assert_eq!(saved.blobs("id0", &platform("amd64")), None);
    }
}
