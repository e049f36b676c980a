//! Unpacks packed secrets, which carry a file or a whole folder as a tar archive with gzip. The only top entry of
//! such an archive is `content`, the file or folder that the container mounts. The mounts of these secrets are
//! pointed at the unpacked content.

use std::{
    fs,
    io::{self, Read},
    path::{Component, Path, PathBuf},
};

use actors_agent::agent::traits::ExecutorError;
use bollard::models::Mount;
use flate2::read::GzDecoder;
use nix::unistd::geteuid;
use node_task_inputs::payloads::PayloadFile;
use protocol::{
    cluster_image,
    container_option::{UNPACKED_BYTES_MAX, UNPACKED_ENTRY_BYTES},
    wire::Task,
};
use tar::{Archive, EntryType};

/// The extension of the folder into which a secret is unpacked: the archive `0` gets the folder `0.d`.
const UNPACKED_EXTENSION: &str = "d";

/// The extension of that folder while it is written.
const UNFINISHED_EXTENSION: &str = "new";

/// The maximum size of a decompressed archive. It also bounds the headers, which no entry counts.
const ARCHIVE_BYTES_MAX: u64 = 2 * UNPACKED_BYTES_MAX;

/// The name of an archive's top entry, `content`. Images that fill volumes have the same layout.
const TOP_ENTRY: &str = cluster_image::FILL_FOLDER;

const MIB: u64 = 1 << 20;

/// Points the mounts of packed secrets at their unpacked content, and not at the archives. For
/// example, the source `TASK/0` becomes `TASK/0.d/content`.
pub(crate) fn redirect(task: &Task, mounts: &mut [Mount]) {
    for mount in mounts {
        let Mount { source: Some(source), target: Some(target), .. } = mount else { continue };
        if task.instructions().is_packed(target) {
            *source = content_of(Path::new(source)).to_string_lossy().into_owned();
        }
    }
}

/// Unpacks each packed secret beside its file in the folder of the task. A repetition changes
/// nothing.
pub(crate) fn unpack_all(
    task: &Task,
    folder: &Path,
    files: &[PayloadFile],
) -> Result<(), ExecutorError> {
    let mut budget = UnpackBudget { bytes_left: UNPACKED_BYTES_MAX };
    for file in files.iter().filter(|file| task.instructions().is_packed(&file.target)) {
        let failed =
            |error| ExecutorError::Failed(format!("cannot unpack {}: {error}", file.target));
        unpack(&folder.join(&file.path), &mut budget).map_err(failed)?;
    }
    Ok(())
}

/// Returns the unpacked file or folder of the secret at a path.
pub(crate) fn content_of(secret: &Path) -> PathBuf {
    secret.with_extension(UNPACKED_EXTENSION).join(TOP_ENTRY)
}

/// How much the secrets of one task may still unpack. Their folder is in memory.
struct UnpackBudget {
    bytes_left: u64,
}

impl UnpackBudget {
    /// Counts an entry, or fails if it does not fit. Even an empty entry takes memory.
    fn take_entry(&mut self, data_bytes: u64) -> io::Result<()> {
        let bytes = data_bytes.saturating_add(UNPACKED_ENTRY_BYTES);
        if bytes > self.bytes_left {
            let limit = UNPACKED_BYTES_MAX / MIB;
            return Err(io::Error::other(format!("the files of a task have at most {limit} MiB")));
        }

        self.bytes_left -= bytes;
        Ok(())
    }
}

/// Unpacks an archive into a folder beside it, unless that folder exists. The folder gets its name
/// only when it is complete, because the daemon can be killed at any time.
fn unpack(file: &Path, budget: &mut UnpackBudget) -> io::Result<()> {
    let unpacked = file.with_extension(UNPACKED_EXTENSION);
    if unpacked.exists() {
        return Ok(());
    }

    let unfinished = file.with_extension(UNFINISHED_EXTENSION);
    fs::remove_dir_all(&unfinished).ok();
    fs::create_dir(&unfinished)?;

    for entry in open_archive(file)?.entries()? {
        let mut entry = entry?;
        // Collecting the components drops a trailing slash. With the slash, the check for links in
        // `is_safe` would follow a link and not notice it.
        let path: PathBuf = entry.path()?.components().collect();
        budget.take_entry(entry.size())?;

        if !is_safe(entry.header().entry_type(), &path, &unfinished) {
            let text = format!("{} is no plain file, folder or link within it", path.display());
            return Err(io::Error::other(text));
        }
        entry.unpack(unfinished.join(path))?;
    }

    fs::rename(unfinished, unpacked)
}

/// Opens a packed secret for unpacking.
fn open_archive(file: &Path) -> io::Result<Archive<impl Read>> {
    let decompressed = GzDecoder::new(fs::File::open(file)?).take(ARCHIVE_BYTES_MAX);

    let mut archive = Archive::new(decompressed);
    // Only root can make another user the owner of a file.
    archive.set_preserve_ownerships(geteuid().is_root());
    // Files get the current time, so that caches which compare modification times notice new content.
    archive.set_preserve_mtime(false);
    archive.set_overwrite(false);
    Ok(archive)
}

/// Whether an entry can be unpacked into `folder` without giving access to other files of the node.
fn is_safe(kind: EntryType, path: &Path, folder: &Path) -> bool {
    let is_plain = matches!(kind, EntryType::Regular | EntryType::Directory);
    // The top entry must be no link: it is the source of a mount, so the engine would follow the
    // link on the node.
    let is_inner_link = kind.is_symlink() && path != Path::new(TOP_ENTRY);
    if !is_plain && !is_inner_link {
        return false;
    }

    let only_descends = path.components().all(|part| matches!(part, Component::Normal(_)));
    if !path.starts_with(TOP_ENTRY) || !only_descends {
        return false;
    }

    // This daemon would follow a link that an earlier entry has put on the path.
    !path.ancestors().any(|ancestor| folder.join(ancestor).is_symlink())
}

#[cfg(test)]
mod tests {
    use flate2::{Compression, write::GzEncoder};
    use tar::EntryType::{Char, Directory, Link, Regular, Symlink};

    use super::*;

    const TOP: (&str, EntryType) = ("content", Directory);

    /// The number of entries that fit into the budget of these tests.
    const ENTRIES_MAX: usize = 3;

    /// Returns an archive of empty entries with these paths. All links point to `outside`.
    fn pack(entries: &[(&str, EntryType)], outside: &Path) -> Vec<u8> {
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        for (path, kind) in entries {
            let mut header = tar::Header::new_gnu();
            header.set_metadata(&outside.metadata().unwrap());
            header.set_entry_type(*kind);
            archive.append_link(&mut header, path, outside).unwrap();
        }
        archive.into_inner().unwrap().finish().unwrap()
    }

    /// Unpacks an archive with these entries, and returns whether that succeeds. Also checks that the entry
    /// `content/a` appears only after a success, and that no file `a` is written through a link.
    #[track_caller]
    fn is_accepted(entries: &[(&str, EntryType)]) -> bool {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("secret");
        fs::write(&file, pack(entries, folder.path())).unwrap();

        let mut budget = UnpackBudget { bytes_left: ENTRIES_MAX as u64 * UNPACKED_ENTRY_BYTES };
        let is_accepted = unpack(&file, &mut budget).is_ok();

        assert_eq!(folder.path().join("secret.d/content/a").exists(), is_accepted);
        assert!(!folder.path().join("a").exists());
        is_accepted
    }

    #[test]
    fn files_and_links_within_the_top_folder_are_unpacked() {
        assert!(is_accepted(&[TOP, ("content/a", Regular), ("content/b", Symlink)]));
    }

    #[test]
    fn link_that_would_be_followed_on_the_node_is_refused() {
        // The engine would follow this link, because `content` is the source of the mount.
        assert!(!is_accepted(&[("content", Symlink)]));
        // The daemon would follow the link `content/b` while it unpacks the last entry.
        assert!(!is_accepted(&[TOP, ("content/b", Symlink), ("content/b/a", Regular)]));
        assert!(!is_accepted(&[TOP, ("content/b", Symlink), ("content/b/", Directory)]));
    }

    #[test]
    fn devices_and_hard_links_are_refused() {
        assert!(!is_accepted(&[TOP, ("content/a", Char)]));
        assert!(!is_accepted(&[TOP, ("content/a", Link)]));
    }

    #[test]
    fn entry_beside_the_top_folder_is_refused() {
        assert!(!is_accepted(&[("other", Regular)]));
    }

    #[test]
    fn empty_entries_count_towards_the_limit() {
        assert!(!is_accepted(&[TOP; ENTRIES_MAX + 1]));
    }
}
