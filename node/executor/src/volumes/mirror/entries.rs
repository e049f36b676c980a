//! Creates and deletes the entries of a mirror.
//!
//! They are addressed by their paths. Only this daemon can reach a mirror, and a pass enters a folder only after
//! [`ensure_entry`] has seen that it is no symbolic link.

use std::{
    fs::{self, DirBuilder, Permissions},
    io::{self, ErrorKind},
    os::unix::fs::{DirBuilderExt, PermissionsExt, symlink},
    path::Path,
};

use rustix::{
    fs::{CWD, FileType, Mode, Stat, lstat, mknodat},
    io::Errno,
    process::geteuid,
};

use super::{effort::Effort, fault::Fault, source::SourceEntry};

const OWNER_RIGHTS: u32 = 0o700;

pub(super) fn status_of(copy: &Path) -> io::Result<Option<Stat>> {
    match lstat(copy) {
        Ok(status) => Ok(Some(status)),
        Err(Errno::NOENT) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// What [`ensure_entry`] has found.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    Kept,
    Created,
}

/// Makes `copy` an entry of the same kind as its source, with the same target or device number.
pub(super) fn ensure_entry(
    source: &SourceEntry,
    copy: &Path,
    effort: &Effort,
) -> Result<Presence, Fault> {
    let kind = source.kind();
    let target = (kind == FileType::Symlink).then(|| source.link_target());
    let target = target.transpose().map_err(Fault::of_source)?;

    if let Some(present) = status_of(copy).map_err(Fault::of_mirror)? {
        let is_alike = FileType::from_raw_mode(present.st_mode) == kind
            && present.st_rdev == source.status.st_rdev
            && target.as_ref().is_none_or(|target| has_target(copy, target));
        if is_alike {
            unlock(copy, &present).map_err(Fault::of_mirror)?;
            return Ok(Presence::Kept);
        }
        delete(copy).map_err(Fault::of_mirror)?;
    }

    effort.check_room(0)?;
    let created = match target {
        Some(target) => symlink(target, copy),
        None if kind == FileType::Directory => create_folder(copy),
        None => mknodat(CWD, copy, kind, Mode::RUSR | Mode::WUSR, source.status.st_rdev)
            .map_err(io::Error::from),
    };
    created.map_err(Fault::of_mirror)?;
    Ok(Presence::Created)
}

/// Paths would count as equal in spite of a final slash.
fn has_target(link: &Path, target: &Path) -> bool {
    fs::read_link(link).is_ok_and(|present| present.as_os_str() == target.as_os_str())
}

/// Creates a folder for this user alone, unless it exists.
pub(super) fn create_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(OWNER_RIGHTS).create(path)
}

/// Lets a daemon without root rights change its copy of a read-only file or folder.
fn unlock(copy: &Path, status: &Stat) -> io::Result<()> {
    let is_folder = FileType::from_raw_mode(status.st_mode) == FileType::Directory;
    let needed = if is_folder { OWNER_RIGHTS } else { 0o600 };

    if status.st_mode & needed == needed || geteuid().is_root() {
        return Ok(());
    }
    fs::set_permissions(copy, Permissions::from_mode(status.st_mode | needed))
}

/// Deletes an entry of any kind with all that it contains, if it exists. Also accepts a whole mirror, or the folder of all.
pub fn delete(path: &Path) -> io::Result<()> {
    let Some(status) = status_of(path)? else { return Ok(()) };

    let deleted = if FileType::from_raw_mode(status.st_mode) == FileType::Directory {
        delete_folder(path, &status)
    } else {
        fs::remove_file(path)
    };
    match deleted {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        deleted => deleted,
    }
}

fn delete_folder(path: &Path, status: &Stat) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
        deleted => return deleted,
    }

    unlock(path, status)?;
    for entry in fs::read_dir(path)? {
        delete(&entry?.path())?;
    }
    fs::remove_dir(path)
}
