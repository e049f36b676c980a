//! Handles the metadata in archives of other systems, for which Linux has no place.
//!
//! The tar of macOS stores the metadata of a file `NAME` twice: as extended attributes such as
//! `com.apple.provenance`, and as an *`AppleDouble`* file `._NAME`. Programs that read every file of a
//! folder, as databases do, fail on these extra files.

use std::{
    ffi::OsStr,
    fs::{self, DirEntry, File},
    io::{self, Read},
    os::unix::ffi::OsStrExt,
    path::Path,
};

/// How the names of the extended attributes of Linux begin.
const LINUX_NAMESPACES: [&str; 4] = ["security.", "system.", "trusted.", "user."];

/// How the messages of tar name the calls that set an attribute of a file or of a symbolic link.
const ATTRIBUTE_CALLS: [&str; 3] = ["setxattrat", "lsetxattr", "lsetxattrat"];

const APPLE_DOUBLE_MAGIC: [u8; 4] = [0x00, 0x05, 0x16, 0x07];

/// The system that has written an archive, as far as its extended attributes show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ArchiveOrigin {
    MacOs,
    Other,
}

/// If a message of tar only says that it has skipped an attribute of another system, returns that
/// system. The loss of an attribute of Linux remains an error.
pub(super) fn origin_of_skipped_attribute(message: &str) -> Option<ArchiveOrigin> {
    let (call, attribute) = message.strip_prefix("tar: ")?.split_once(": Cannot set '")?;
    if !ATTRIBUTE_CALLS.contains(&call) {
        return None;
    }

    if LINUX_NAMESPACES.iter().any(|namespace| attribute.starts_with(namespace)) {
        return None;
    }
    let is_from_apple = attribute.starts_with("com.apple.");
    Some(if is_from_apple { ArchiveOrigin::MacOs } else { ArchiveOrigin::Other })
}

/// Deletes the `AppleDouble` files below a directory. It follows no links, and keeps the times of folders.
pub(super) fn remove_apple_doubles(top: &Path) -> io::Result<()> {
    let mut folders = vec![top.to_owned()];
    while let Some(folder) = folders.pop() {
        let modified = folder.metadata()?.modified()?;

        for entry in fs::read_dir(&folder)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                folders.push(entry.path());
            } else if is_apple_double(&folder, &entry)? {
                fs::remove_file(entry.path())?;
            }
        }

        File::open(&folder)?.set_modified(modified)?;
    }
    Ok(())
}

/// Whether an entry of `folder` has the metadata of a file beside it. The name alone does not show that.
fn is_apple_double(folder: &Path, entry: &DirEntry) -> io::Result<bool> {
    let name = entry.file_name();
    let Some(described) = name.as_bytes().strip_prefix(b"._") else { return Ok(false) };
    let has_described_file = folder.join(OsStr::from_bytes(described)).symlink_metadata().is_ok();
    if !has_described_file || !entry.file_type()?.is_file() {
        return Ok(false);
    }

    let mut start = Vec::new();
    File::open(entry.path())?.take(APPLE_DOUBLE_MAGIC.len() as u64).read_to_end(&mut start)?;
    Ok(start == APPLE_DOUBLE_MAGIC)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_attribute_of_linux_is_not_excused() {
        let message = "tar: setxattrat: Cannot set 'user.mark' extended attribute for file 'f'";
        assert_eq!(origin_of_skipped_attribute(message), None);
    }
}
