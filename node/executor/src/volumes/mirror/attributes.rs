//! Gives an entry of a mirror the owner, mode, time and extended attributes of its source.
//!
//! It sets only what differs, because each call changes the `ctime` by which restic recognises an unchanged file.

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    fs::{self, Permissions},
    io,
    os::unix::{
        ffi::OsStrExt,
        fs::{PermissionsExt, lchown},
    },
    path::Path,
};

use rustix::{
    fs::{
        AtFlags, CWD, FileType, Stat, Timespec, Timestamps, UTIME_OMIT, XattrFlags, getxattr,
        lgetxattr, listxattr, listxattr_query, llistxattr, llistxattr_query, lremovexattr,
        lsetxattr, lstat, utimensat,
    },
    io::Errno,
};

use super::{fault::Fault, source::SourceEntry};

/// The label of `SELinux` belongs to its machine and place, as in an archive.
const MACHINE_LABEL: &[u8] = b"security.selinux";

/// The kernel's limit for a list of names, and for a value.
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;

const PERMISSION_BITS: u32 = 0o7777;

type ExtendedAttributes = BTreeMap<OsString, Vec<u8>>;

/// Whether a copy has all attributes of its source that `stat` shows.
pub(super) fn have_same_status(source: &Stat, copy: &Stat) -> bool {
    has_same_owner(source, copy) && source.st_mode == copy.st_mode && has_same_time(source, copy)
}

fn has_same_owner(source: &Stat, copy: &Stat) -> bool {
    source.st_uid == copy.st_uid && source.st_gid == copy.st_gid
}

fn has_same_time(source: &Stat, copy: &Stat) -> bool {
    source.st_mtime == copy.st_mtime && source.st_mtime_nsec == copy.st_mtime_nsec
}

/// A new owner clears capabilities and the set-user-ID bit, and an access list changes the mode. That dictates the order.
pub(super) fn copy_attributes(source: &SourceEntry, copy: &Path) -> Result<(), Fault> {
    let pinned = source.pinned();
    let wanted = read_extended(
        listxattr_query(&pinned),
        |names| listxattr(&pinned, names),
        |name, value| getxattr(&pinned, name, value),
    );
    let wanted = wanted.map_err(Fault::of_source)?;

    let set_all = || {
        if !has_same_owner(&source.status, &lstat(copy)?) {
            lchown(copy, Some(source.status.st_uid), Some(source.status.st_gid))?;
        }
        set_extended(copy, &wanted)?;
        set_mode_and_time(source, copy)
    };
    set_all().map_err(Fault::of_mirror)
}

fn set_mode_and_time(source: &SourceEntry, copy: &Path) -> io::Result<()> {
    let wanted = &source.status;
    let present = lstat(copy)?;

    if present.st_mode != wanted.st_mode && source.kind() != FileType::Symlink {
        fs::set_permissions(copy, Permissions::from_mode(wanted.st_mode & PERMISSION_BITS))?;
    }

    if !has_same_time(wanted, &present) {
        let times = Timestamps {
            last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
            last_modification: Timespec {
                tv_sec: wanted.st_mtime,
                tv_nsec: wanted.st_mtime_nsec as _,
            },
        };
        utimensat(CWD, copy, &times, AtFlags::SYMLINK_NOFOLLOW)?;
    }
    Ok(())
}

fn set_extended(copy: &Path, wanted: &ExtendedAttributes) -> io::Result<()> {
    let present = read_extended(
        llistxattr_query(copy),
        |names| llistxattr(copy, names),
        |name, value| lgetxattr(copy, name, value),
    )?;

    // These include the access list that a new entry has inherited from its folder.
    for name in present.keys().filter(|name| !wanted.contains_key(*name)) {
        lremovexattr(copy, name)?;
    }
    for (name, value) in wanted {
        if present.get(name) != Some(value) {
            lsetxattr(copy, name, value, XattrFlags::empty())?;
        }
    }
    Ok(())
}

/// Reads all extended attributes of one entry with these two calls.
fn read_extended(
    bytes_of_names: Result<usize, Errno>,
    list: impl Fn(&mut [u8]) -> Result<usize, Errno>,
    get: impl Fn(&OsStr, &mut [u8]) -> Result<usize, Errno>,
) -> io::Result<ExtendedAttributes> {
    let mut attributes = ExtendedAttributes::new();
    // Most entries have none, and need no buffer.
    if matches!(bytes_of_names, Ok(0) | Err(Errno::OPNOTSUPP)) {
        return Ok(attributes);
    }

    let mut names = vec![0; ATTRIBUTE_BYTES_MAX];
    let length = list(&mut names)?;
    names.truncate(length);

    let mut value = vec![0; ATTRIBUTE_BYTES_MAX];
    for name in names.split(|byte| *byte == 0) {
        if name.is_empty() || name == MACHINE_LABEL {
            continue;
        }

        let name = OsStr::from_bytes(name);
        match get(name, &mut value) {
            Ok(length) => drop(attributes.insert(name.to_owned(), value[..length].to_vec())),
            // A task has just removed it.
            Err(Errno::NODATA) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(attributes)
}
