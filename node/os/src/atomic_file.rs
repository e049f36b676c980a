//! Atomic replacement of files: concurrent readers see either the old file or the new one.

use std::{
    fs::{self, File, OpenOptions, Permissions},
    io::{self, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

/// Mode of a file that all users may read.
pub const MODE_PUBLIC: u32 = 0o644;
/// Mode of a file that only its owner may read.
pub const MODE_PRIVATE: u32 = 0o600;

/// Replaces a file in `folder` without syncing it: a power failure may restore the old file.
pub fn write_atomic(folder: &Path, name: &str, bytes: &[u8], mode: u32) -> io::Result<()> {
    let (beside, _) = write_beside(folder, name, bytes, mode)?;
    fs::rename(beside, folder.join(name))
}

/// Replaces a file in `folder` and syncs it: the new file survives a power failure.
pub fn write_durable(folder: &Path, name: &str, bytes: &[u8], mode: u32) -> io::Result<()> {
    let (beside, file) = write_beside(folder, name, bytes, mode)?;
    file.sync_all()?;
    fs::rename(beside, folder.join(name))?;
    sync_folder(folder)
}

/// Syncs a folder, which makes the creation, renaming and removal of its files durable.
pub fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

fn write_beside(folder: &Path, name: &str, bytes: &[u8], mode: u32) -> io::Result<(PathBuf, File)> {
    let beside = folder.join(format!(".new-{name}"));
    let mut file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&beside)?;
    // `open` narrows the mode by the umask, and ignores it if the file exists.
    file.set_permissions(Permissions::from_mode(mode))?;
    file.write_all(bytes)?;
    Ok((beside, file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leftover_temporary_file_is_replaced() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let folder = folder.path();
        for (mode, write) in [
            (MODE_PUBLIC, write_atomic as fn(&Path, &str, &[u8], u32) -> io::Result<()>),
            (MODE_PRIVATE, write_durable),
        ] {
            let leftover = folder.join(".new-file");
            fs::write(&leftover, "longer than what comes").expect("written");
            fs::set_permissions(&leftover, Permissions::from_mode(0o640)).expect("set");
            write(folder, "file", b"new", mode).expect("replaced");
            let file = folder.join("file");
            assert_eq!(fs::read(&file).expect("it exists"), b"new");
            let found = fs::metadata(&file).expect("it exists").permissions().mode();
            assert_eq!(found & 0o777, mode);
            assert!(!leftover.exists());
        }
    }
}
