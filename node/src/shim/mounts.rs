//! Mounts the volumes of a task in a mount namespace of its own. The daemon and other tasks never see
//! these mounts, so no cleanup can descend into one, and they end with the last process.

use std::{
    fs::{self, File},
    io,
    os::{
        fd::AsRawFd,
        unix::fs::{OpenOptionsExt, chown},
    },
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    fcntl::OFlag,
    mount::{MsFlags, mount},
    sched::{CloneFlags, unshare},
    sys::statvfs::{FsFlags, statvfs},
    unistd::{Gid, Uid, geteuid},
};
use prost::Message;

use crate::mount_table::{MOUNT_TABLE, mounts_below};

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
    #[error("mounting the volume at {0}")]
    Volume(String, #[source] io::Error),
}

/// Moves this process into a new mount namespace with these mounts, if there are any. An empty local
/// volume that is mounted for writing is given to `owner`, unless that is the daemon's user.
pub(super) fn enter(mounts: &[VolumeMount], owner: Option<(Uid, Gid)>) -> Result<(), MountError> {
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
    let mut pairs = mounts.iter().zip(&sources);
    pairs.try_for_each(|(mount, source)| bind(source, mount).map_err(|error| failed(mount, error)))
}

/// The source of a mount, before any target can hide it.
struct OpenSource {
    file: File,
    /// The mount points in it, relative to it.
    inner_mounts: Vec<PathBuf>,
}

fn open(mount: &VolumeMount, owner: Option<(Uid, Gid)>) -> io::Result<OpenSource> {
    let source = &mount.source;
    if mount.is_local {
        fs::create_dir_all(source)?;
        let owner = owner.filter(|(user, _)| !mount.is_readonly && *user != geteuid());
        if let Some((user, group)) = owner
            && fs::read_dir(source)?.next().is_none()
        {
            chown(source, Some(user.as_raw()), Some(group.as_raw()))?;
        }
    }
    let file = File::options().read(true).custom_flags(OFlag::O_PATH.bits()).open(source)?;
    let (source, table) = (fs::canonicalize(source)?, fs::read(MOUNT_TABLE)?);
    let points = mounts_below(&String::from_utf8_lossy(&table), &source);
    let inner = points.iter().filter(|point| **point != source);
    let inner = inner.filter_map(|point| point.strip_prefix(&source).ok());
    Ok(OpenSource { file, inner_mounts: inner.map(Path::to_owned).collect() })
}

/// Mounts a volume with the file systems that are mounted in it.
fn bind(source: &OpenSource, volume: &VolumeMount) -> io::Result<()> {
    let target = Path::new(&volume.target);
    if source.file.metadata()?.is_dir() {
        fs::create_dir_all(target)?;
    } else if !target.exists() {
        fs::create_dir_all(target.parent().unwrap_or(target))?;
        File::options().append(true).create(true).open(target)?;
    }
    let path = format!("/proc/self/fd/{}", source.file.as_raw_fd());
    mount(Some(&*path), target, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)?;
    if volume.is_readonly {
        make_readonly(target)?;
        source.inner_mounts.iter().try_for_each(|inner| make_readonly(&target.join(inner)))?;
    }
    Ok(())
}

fn make_readonly(point: &Path) -> Result<(), Errno> {
    // A remount clears the flags that it does not name.
    let kept = FsFlags::ST_NOSUID | FsFlags::ST_NODEV | FsFlags::ST_NOEXEC;
    let kept = MsFlags::from_bits_truncate((statvfs(point)?.flags() & kept).bits());
    change(point, MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY | kept)
}

/// Changes the flags of a mount.
fn change(target: &Path, flags: MsFlags) -> Result<(), Errno> {
    mount(None::<&str>, target, None::<&str>, flags, None::<&str>)
}
