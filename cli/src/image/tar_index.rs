//! Finds the files of a tar archive by their names, without unpacking it.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Seek},
    path::{Component, Path, PathBuf},
};

use super::file_range::FileRange;

const FILES_MAX: usize = 100_000;

/// How many links are followed on the way to a file. The limit ends a cycle.
const LINKS_MAX: usize = 4;

/// Where each file of a tar archive has its data.
#[derive(Default)]
pub(super) struct TarIndex {
    files: BTreeMap<PathBuf, FileRange>,
    /// The target of each link, as a path from the top of the archive.
    links: BTreeMap<PathBuf, PathBuf>,
}

impl TarIndex {
    /// Reads the headers of an archive and skips its data. Fails if the archive is truncated.
    pub(super) fn read(mut file: File) -> io::Result<Self> {
        file.rewind()?;
        let whole = FileRange::whole(file)?;

        let mut index = Self::default();
        for entry in tar::Archive::new(&*whole.file).entries_with_seek()?.take(FILES_MAX) {
            let entry = entry.map_err(|_| io::Error::other("it is no complete tar archive"))?;
            let path = normalized(&entry.path()?);
            let data = FileRange {
                start: entry.raw_file_position(),
                bytes: entry.size(),
                ..whole.clone()
            };
            if data.start.saturating_add(data.bytes) > whole.bytes {
                return Err(io::Error::other("its end is missing"));
            }

            if let Some(target) = entry.link_name()? {
                // A symbolic link is relative to its folder, and a hard link to the top of the archive.
                let is_symbolic = entry.header().entry_type().is_symlink();
                let base = if is_symbolic { path.join("..") } else { PathBuf::new() };
                index.links.insert(path, normalized(&base.join(target)));
            } else {
                index.files.insert(path, data);
            }
        }
        Ok(index)
    }

    /// Returns the data of a file, following links. At most `LINKS_MAX` are followed, so a cycle counts as a
    /// missing file.
    pub(super) fn file(&self, name: &str) -> io::Result<FileRange> {
        let mut path = &normalized(name.as_ref());
        for _ in 0..LINKS_MAX {
            let Some(target) = self.links.get(path) else { break };
            path = target;
        }

        self.files.get(path).cloned().ok_or_else(|| io::Error::other(format!("it lacks {name}")))
    }
}

/// Resolves `.` and `..` and drops a leading `/`, so that all spellings of a path give the same key.
fn normalized(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => normal.push(name),
            Component::ParentDir => {
                normal.pop();
            }
            Component::Prefix(_) | Component::RootDir | Component::CurDir => {}
        }
    }
    normal
}
