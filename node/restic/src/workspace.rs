//! The private folder of one call, which has its temporary files.

use std::{
    fs::{self, DirBuilder, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::Path,
    sync::{Arc, LazyLock},
};

use protocol::random::os_random;
use rand::RngExt;
use tempfile::TempDir;

const MODE_PRIVATE: u32 = 0o700;

/// Begins the names of the folders of this process. A process ID would be the same at each start in a container.
static OWN_PREFIX: LazyLock<String> =
    LazyLock::new(|| format!("{:08x}-", os_random().random::<u32>()));

/// The folder is deleted with the last clone.
#[derive(Clone, Debug)]
pub(crate) struct Workspace(Arc<TempDir>);

impl Workspace {
    /// Creates a folder in `parent`, and deletes those that a killed daemon has left there.
    pub(crate) fn create(parent: &Path) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(MODE_PRIVATE).create(parent)?;

        for entry in fs::read_dir(parent)?.flatten() {
            if !entry.file_name().to_string_lossy().starts_with(&*OWN_PREFIX) {
                fs::remove_dir_all(entry.path()).ok();
            }
        }
        node_os::free_space::check(parent)?;

        let mut builder = tempfile::Builder::new();
        builder.prefix(&*OWN_PREFIX).permissions(Permissions::from_mode(MODE_PRIVATE));
        Ok(Self(builder.tempdir_in(parent)?.into()))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_folders_of_an_earlier_process_are_deleted() {
        let parent = TempDir::new().unwrap();
        let in_use = Workspace::create(parent.path()).unwrap();
        let left = parent.path().join("earlier-1");
        fs::create_dir_all(left.join("packs")).unwrap();

        Workspace::create(parent.path()).unwrap();

        assert!(in_use.path().exists());
        assert!(!left.exists());
    }
}
