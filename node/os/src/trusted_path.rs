//! Opens paths that lead through places where tasks can write. A task could put a symbolic link
//! there and so make the daemon's user create, mount or delete files elsewhere.
//!
//! Each part of a path is opened relative to the one before it, so nothing can be exchanged between
//! a check and a use. Unlike `openat2` with `RESOLVE_NO_SYMLINKS`, this still follows the links of
//! the system, such as `/var/run`.

use std::{
    ffi::{OsStr, OsString},
    fs::{File, Metadata},
    io,
    os::{fd::AsRawFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    fcntl::{OFlag, openat, readlinkat},
    sys::stat::{Mode, mkdirat},
    unistd::geteuid,
};

/// The maximum number of links in one path, as in the kernel.
const LINKS_MAX: usize = 40;

/// The permission bits that let the group or all users write.
const SHARED: u32 = 0o022;
/// The bit with which users can rename only their own entries of a shared directory.
const STICKY: u32 = 0o1000;

/// The identity of a file, whatever its path.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Inode(u64, u64);

impl Inode {
    pub fn of(file: &Metadata) -> Self {
        Self(file.dev(), file.ino())
    }
}

/// What is created at the end of a path if it is missing, with the directories above it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum MissingPath {
    Fail,
    CreateDirectory,
    CreateFile,
}

/// A file that is open only as a place in the file system.
pub struct OpenPath {
    pub file: File,
    /// The path without links, at the time when it was opened.
    pub resolved: PathBuf,
}

impl OpenPath {
    /// Opens a path, from `/` if it is relative. A link is followed only if no other user than root
    /// and that of this process could have put it there, and if it is in none of the `volumes`.
    pub fn open(path: &Path, missing: MissingPath, volumes: &[Inode]) -> io::Result<Self> {
        let root = || File::open("/").map(|file| Self { file, resolved: "/".into() });
        let parts = |path: &Path| -> Vec<OsString> {
            path.iter().rev().filter(|part| *part != "/").map(OsStr::to_owned).collect()
        };
        let (mut current, mut left) = (root()?, parts(path));
        let (mut is_exposed, mut links) = (false, 0);
        while let Some(name) = left.pop() {
            let directory = current.file.metadata()?;
            let is_shared = directory.mode() & SHARED != 0;
            is_exposed |= ![0, geteuid().as_raw()].contains(&directory.uid())
                || is_shared && directory.mode() & STICKY == 0
                || volumes.contains(&Inode::of(&directory));
            let is_parent = !left.is_empty() && missing != MissingPath::Fail;
            let next = current
                .entry(&name, if is_parent { MissingPath::CreateDirectory } else { missing })?;
            if !next.file.metadata()?.is_symlink() {
                current = next;
                continue;
            }
            if is_exposed || is_shared {
                return Err(io::Error::other(format!(
                    "{} is a symbolic link in a place that a task can write: remove it, or use the \
                     path that it leads to",
                    next.resolved.display()
                )));
            }
            links += 1;
            if links > LINKS_MAX {
                return Err(Errno::ELOOP.into());
            }
            let destination = PathBuf::from(readlinkat(&next.file, "")?);
            left.extend(parts(&destination));
            if destination.is_absolute() {
                current = root()?;
            }
        }
        Ok(current)
    }

    /// Opens an entry of this directory. A link is opened itself.
    fn entry(&self, name: &OsStr, missing: MissingPath) -> io::Result<Self> {
        let flags = OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        let open = || openat(&self.file, name, flags | OFlag::O_PATH, Mode::empty());
        let create = || match missing {
            MissingPath::Fail => Err(Errno::ENOENT),
            MissingPath::CreateDirectory => {
                mkdirat(&self.file, name, Mode::from_bits_retain(0o755))
            }
            MissingPath::CreateFile => {
                let flags = flags | OFlag::O_CREAT | OFlag::O_EXCL;
                openat(&self.file, name, flags, Mode::from_bits_retain(0o644)).map(drop)
            }
        };
        let file = match open() {
            // Another task may create it at the same time.
            Err(Errno::ENOENT) => match create() {
                Ok(()) | Err(Errno::EEXIST) => open(),
                Err(error) => Err(error),
            },
            opened => opened,
        };
        let mut resolved = self.resolved.clone();
        if name == ".." {
            resolved.pop();
        } else {
            resolved.push(name);
        }
        Ok(Self { file: file?.into(), resolved })
    }

    /// A path that leads to this very file while it is open, for calls that take no descriptor.
    pub fn pinned(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.file.as_raw_fd()).into()
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs::{self, Permissions},
        os::unix::fs::{PermissionsExt, symlink},
    };

    use super::*;

    /// A folder with `outside/` and `place/inner/`, both of whose levels have a link to `outside`.
    fn folder(mode: u32) -> tempfile::TempDir {
        let private = Permissions::from_mode(0o700);
        let top = tempfile::Builder::new().permissions(private).tempdir().unwrap();
        for (name, mode) in [("outside", 0o755), ("place", mode), ("place/inner", 0o755)] {
            fs::create_dir(top.path().join(name)).unwrap();
            fs::set_permissions(top.path().join(name), Permissions::from_mode(mode)).unwrap();
        }
        symlink("../outside", top.path().join("place/link")).unwrap();
        symlink(top.path().join("outside"), top.path().join("place/inner/link")).unwrap();
        top
    }

    #[test]
    fn link_is_followed_only_where_no_task_can_have_put_it() {
        for (mode, is_volume, path, is_followed) in [
            (0o755, false, "place/link/new", true),
            (0o755, false, "place/inner/link/new", true),
            (0o755, true, "place/link/new", false),
            (0o755, true, "place/inner/link/new", false),
            (0o775, false, "place/link/new", false),
            (0o757, false, "place/inner/link/new", false),
            (0o1777, false, "place/link/new", false),
            (0o1777, false, "place/inner/link/new", true),
        ] {
            let top = folder(mode);
            let place = Inode::of(&fs::metadata(top.path().join("place")).unwrap());
            let volumes = Vec::from_iter(is_volume.then_some(place));
            let opened = OpenPath::open(&top.path().join(path), MissingPath::CreateFile, &volumes);
            let new = top.path().canonicalize().unwrap().join("outside/new");
            assert_eq!(new.is_file(), is_followed, "{mode:o} {is_volume} {path}");
            assert_eq!(opened.ok().map(|opened| opened.resolved), is_followed.then_some(new));
        }
    }

    #[test]
    fn loop_of_links_ends() {
        let top = folder(0o755);
        symlink("loop", top.path().join("loop")).unwrap();
        let error = OpenPath::open(&top.path().join("loop"), MissingPath::Fail, &[]).err().unwrap();
        assert_eq!(error.raw_os_error(), Some(Errno::ELOOP as i32));
    }
}
