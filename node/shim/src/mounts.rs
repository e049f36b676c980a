//! Mounts the volumes of a task in a mount namespace of its own. The daemon and other tasks never see
//! these mounts, so no cleanup can descend into one, and they end with the last process.

use std::{
    env,
    fs::{self, Metadata},
    io,
    os::{
        fd::AsRawFd,
        unix::fs::{FileTypeExt, MetadataExt, chown},
    },
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    mount::{MsFlags, mount},
    sched::{CloneFlags, unshare},
    sys::{
        stat::{major, minor},
        statvfs::{FsFlags, fstatvfs},
    },
    unistd::{Gid, Uid, geteuid},
};
use node_os::{
    mount_table::{MOUNT_TABLE, mounts_below},
    trusted_path::{Inode, MissingPath, OpenPath},
};
use prost::Message;
use rustix::thread::set_no_new_privs;

/// A directory or device that a task finds at another path.
#[derive(Clone, Eq, PartialEq, Message)]
pub struct VolumeMount {
    /// The path on the machine.
    #[prost(string, tag = "1")]
    pub source: String,
    /// The path for the task. It is created on the machine if it is missing, and stays there empty.
    #[prost(string, tag = "2")]
    pub target: String,
    /// Whether the task cannot write to it.
    #[prost(bool, tag = "3")]
    pub is_readonly: bool,
    /// Whether it is a local volume, whose directory is created if it is missing.
    #[prost(bool, tag = "4")]
    pub is_local: bool,
}

/// Why a task cannot have its volumes.
#[derive(Debug, thiserror::Error)]
pub(super) enum MountError {
    #[error("volumes of processes need a swarmd that runs as root: creating a mount namespace")]
    Namespace(#[source] Errno),
    #[error("preparing the mounts of volumes")]
    Process(#[source] io::Error),
    #[error("mounting the volume at {0}")]
    Volume(String, #[source] io::Error),
}

/// Moves this process into a new mount namespace with these mounts, if there are any. An empty local
/// volume that is mounted for writing is given to `owner`, unless that is the daemon's user.
///
/// Unless `user` is root, it can gain no privileges afterwards: not through a file in a volume, and
/// not through a program of the machine that reads its settings from a path that a volume hides.
pub(super) fn enter(
    mounts: &[VolumeMount],
    user: Uid,
    owner: Option<(Uid, Gid)>,
) -> Result<(), MountError> {
    if mounts.is_empty() {
        return Ok(());
    }
    unshare(CloneFlags::CLONE_NEWNS).map_err(MountError::Namespace)?;
    // Mounts of the machine still arrive here, and none goes the other way.
    change(Path::new("/"), MsFlags::MS_SLAVE | MsFlags::MS_REC).map_err(MountError::Namespace)?;
    let failed = |mount: &VolumeMount, error| MountError::Volume(mount.target.clone(), error);
    // All are opened first, because a target may hide the source of another mount.
    let sources =
        mounts.iter().map(|mount| open(mount, owner).map_err(|error| failed(mount, error)));
    let sources = sources.collect::<Result<Vec<_>, _>>()?;
    let volumes: Vec<_> = sources.iter().map(|source| Inode::of(&source.metadata)).collect();
    // Descriptors are named relative to this directory, because a target may hide it too.
    env::set_current_dir("/proc/self/fd").map_err(MountError::Process)?;
    for (mount, source) in mounts.iter().zip(&sources) {
        let flags = restrictions(mount, &source.metadata, user);
        bind(source, Path::new(&mount.target), flags, &volumes)
            .map_err(|error| failed(mount, error))?;
    }
    if !user.is_root() {
        set_no_new_privs(true).map_err(|error| MountError::Process(error.into()))?;
    }
    env::set_current_dir("/").map_err(MountError::Process)
}

/// The source of a mount, before any target can hide it.
struct OpenSource {
    path: OpenPath,
    metadata: Metadata,
    /// The mount points in it, relative to it.
    inner_mounts: Vec<PathBuf>,
}

fn open(mount: &VolumeMount, owner: Option<(Uid, Gid)>) -> io::Result<OpenSource> {
    let source = Path::new(&mount.source);
    // The operator has chosen the folder, with whatever links lead to it.
    let folder = source.parent().unwrap_or(source);
    if mount.is_local {
        fs::create_dir_all(folder)?;
    }
    let source = fs::canonicalize(folder)?.join(source.file_name().unwrap_or_default());
    let missing = if mount.is_local { MissingPath::CreateDirectory } else { MissingPath::Fail };
    let path = OpenPath::open(&source, missing, &[])?;
    let owner =
        owner.filter(|(user, _)| mount.is_local && !mount.is_readonly && *user != geteuid());
    if let Some((user, group)) = owner
        && fs::read_dir(path.pinned())?.next().is_none()
    {
        chown(path.pinned(), Some(user.as_raw()), Some(group.as_raw()))?;
    }
    let metadata = path.file.metadata()?;
    if mount.is_readonly && is_device(&metadata) && !is_readonly_disk(&metadata) {
        return Err(io::Error::other(
            "a mount cannot make a device read-only: remove `readonly`, or use a volume that its \
             plugin publishes read-only (`--sharing readonly`)",
        ));
    }
    let points = mounts_below(&String::from_utf8_lossy(&fs::read(MOUNT_TABLE)?), &path.resolved);
    let inner = points.iter().filter(|point| **point != path.resolved);
    let inner = inner.filter_map(|point| point.strip_prefix(&path.resolved).ok());
    let inner_mounts = inner.map(Path::to_owned).collect();
    Ok(OpenSource { path, metadata, inner_mounts })
}

fn is_device(file: &Metadata) -> bool {
    file.file_type().is_block_device() || file.file_type().is_char_device()
}

/// Whether the kernel refuses writes to a device, whatever its path.
fn is_readonly_disk(device: &Metadata) -> bool {
    let flag = format!("/sys/dev/block/{}:{}/ro", major(device.rdev()), minor(device.rdev()));
    device.file_type().is_block_device() && fs::read(flag).is_ok_and(|flag| flag == b"1\n")
}

/// The flags that a mount gets beside those of its source.
fn restrictions(mount: &VolumeMount, source: &Metadata, user: Uid) -> MsFlags {
    let mut flags = MsFlags::empty();
    flags.set(MsFlags::MS_RDONLY, mount.is_readonly);
    flags.set(MsFlags::MS_NOSUID, !user.is_root());
    flags.set(MsFlags::MS_NODEV, !user.is_root() && !is_device(source));
    flags
}

/// Mounts a volume with the file systems that are mounted in it.
fn bind(source: &OpenSource, target: &Path, flags: MsFlags, volumes: &[Inode]) -> io::Result<()> {
    let is_directory = source.metadata.is_dir();
    let missing = if is_directory { MissingPath::CreateDirectory } else { MissingPath::CreateFile };
    let point = OpenPath::open(target, missing, volumes)?;
    let (from, to) = (descriptor(&source.path), descriptor(&point));
    mount(Some(&from), &to, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)?;
    if flags.is_empty() {
        return Ok(());
    }
    // The descriptor still refers to what the mount hides.
    let mounted = OpenPath::open(&point.resolved, MissingPath::Fail, volumes)?;
    if Inode::of(&mounted.file.metadata()?) != Inode::of(&source.metadata) {
        return Err(io::Error::other("another process has moved the target"));
    }
    restrict(&mounted, flags)?;
    source.inner_mounts.iter().try_for_each(|inner| {
        restrict(&OpenPath::open(&point.resolved.join(inner), MissingPath::Fail, volumes)?, flags)
    })
}

fn restrict(point: &OpenPath, flags: MsFlags) -> io::Result<()> {
    // A remount clears the flags that it does not name.
    let kept = FsFlags::ST_RDONLY | FsFlags::ST_NOSUID | FsFlags::ST_NODEV | FsFlags::ST_NOEXEC;
    let kept = MsFlags::from_bits_truncate((fstatvfs(&point.file)?.flags() & kept).bits());
    Ok(change(&descriptor(point), MsFlags::MS_REMOUNT | MsFlags::MS_BIND | flags | kept)?)
}

/// The name of an open file in `/proc/self/fd`.
fn descriptor(path: &OpenPath) -> PathBuf {
    path.file.as_raw_fd().to_string().into()
}

/// Changes the flags of a mount.
fn change(target: &Path, flags: MsFlags) -> Result<(), Errno> {
    mount(None::<&str>, target, None::<&str>, flags, None::<&str>)
}
