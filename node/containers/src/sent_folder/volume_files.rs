//! Reads and writes the files of a volume. Running tasks can put links anywhere in it, so no step follows one.

use std::{
    cell::{OnceCell, RefCell},
    ffi::OsStr,
    fs::{self, DirEntry, File, Metadata, Permissions},
    io,
    os::{
        fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
        unix::{
            ffi::OsStrExt,
            fs::{MetadataExt, PermissionsExt, fchown},
        },
    },
    path::{Path, PathBuf},
    rc::Rc,
};

use bytes::Bytes;
use protocol::swarm::ListedEntry;
use rustix::{
    fs::{
        AtFlags, CWD, FileType, Gid, Mode, OFlags, RenameFlags, Uid, XattrFlags, chownat,
        fgetxattr, fsetxattr, linkat, mkdirat, openat, readlinkat, renameat, renameat_with, statat,
        symlinkat, syncfs, unlinkat,
    },
    io::Errno,
};
use walkdir::WalkDir;

use super::{
    layer::hash_of,
    merge::{FoundEntry, NodeFiles, as_path, has_journal_ending, to_bytes},
    open_files::OpenFiles,
};
use crate::{OPEN_FOLDERS_MAX, engine::confinement::HostOwner};

/// The name of a file until it is complete. It is in the folder of the file, to get that folder's SELinux label.
const UNFINISHED_NAME: &str = ".swarm-unfinished";

const FOLDER_FLAGS: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// The permissions that sent files can have. The set-ID bits are not among them.
pub(super) const PERMISSIONS: u32 = 0o1777;

/// The extended attributes of a folder that its new files get, each with the name that it has there.
const INHERITED_ATTRIBUTES: [(&str, &str); 2] = [
    ("security.selinux", "security.selinux"),
    ("system.posix_acl_default", "system.posix_acl_access"),
];
const ATTRIBUTE_BYTES_MAX: usize = 4096;

/// How many names of a folder are searched for journals. In a larger folder, looking for those of single files is quicker.
const SEARCHED_NAMES_MAX: usize = 20_000;

/// The directory of a volume.
pub(super) struct VolumeFiles {
    directory: OwnedFd,
    open_files: OnceCell<OpenFiles>,
    /// The folder of the last entry, with its path. Most entries follow one of the same folder.
    last_folder: RefCell<Option<(PathBuf, Rc<OpenFolder>)>>,
}

/// A folder of a volume.
struct OpenFolder {
    handle: OwnedFd,
    /// The extended attributes that its new files get, with their values. Most folders have none.
    inherited: OnceCell<Vec<(&'static str, Vec<u8>)>>,
}

/// A name in an open folder of a volume.
struct NamedEntry<'p> {
    folder: Rc<OpenFolder>,
    name: &'p OsStr,
}

/// The owner and the permissions of something new.
#[derive(Clone, Copy)]
pub(super) struct NewAccess {
    pub(super) owner: HostOwner,
    pub(super) mode: u32,
}

impl VolumeFiles {
    pub(super) fn open(directory: &Path) -> io::Result<Self> {
        let directory = openat(CWD, directory, FOLDER_FLAGS, Mode::empty())?;
        Ok(Self { directory, open_files: OnceCell::new(), last_folder: RefCell::default() })
    }

    /// Replaces or creates a file in one step, with a `staged` one that is complete on the disk. It keeps the owner of the
    /// file that it replaces, which the entry point of an image may have chosen. That file may be at `staged` afterwards.
    pub(super) fn move_in(&self, staged: &Path, path: &[u8], access: NewAccess) -> io::Result<()> {
        let entry = self.entry(path)?;
        let replaced = statat(&entry.folder, entry.name, AtFlags::SYMLINK_NOFOLLOW).ok();
        let owner =
            replaced.map_or(access.owner, |old| HostOwner { uid: old.st_uid, gid: old.st_gid });
        let access = NewAccess { owner, ..access };

        let inherited = entry.folder.inherited_attributes();
        if !inherited.is_empty() || !access.is_that_of(&staged.metadata()?) {
            let file = File::open(staged)?;
            for (name, value) in inherited {
                fsetxattr(&file, *name, value, XattrFlags::empty()).ok();
            }
            access.give_to(&file)?;
        }

        let replaces_file =
            replaced.is_some_and(|old| FileType::from_raw_mode(old.st_mode).is_file());
        if replaces_file && entry.exchange_with(staged).is_ok() {
            return entry.undo_exchange_of_folder(staged);
        }

        match renameat(CWD, staged, &entry.folder, entry.name) {
            // The volume is a disk of its own.
            Err(Errno::XDEV) => entry.replace_by_copy(&mut File::open(staged)?, access),
            moved => Ok(moved?),
        }
    }

    /// Replaces or creates a symbolic link in one step.
    pub(super) fn write_link(
        &self,
        path: &[u8],
        target: &[u8],
        owner: HostOwner,
    ) -> io::Result<()> {
        let entry = self.entry(path)?;
        let unfinished = entry.unfinished()?;

        symlinkat(target, &entry.folder, UNFINISHED_NAME)?;
        unfinished.set_owner(owner);
        unfinished.rename_to(&entry)
    }

    pub(super) fn create_folder(&self, path: &[u8], access: NewAccess) -> io::Result<()> {
        let entry = self.entry(path)?;
        mkdirat(&entry.folder, entry.name, Mode::RWXU)?;
        entry.set_owner(access.owner);
        self.set_mode(path, access.mode)
    }

    /// Sets the permissions of a file or folder.
    pub(super) fn set_mode(&self, path: &[u8], mode: u32) -> io::Result<()> {
        let handle = self.entry(path)?.handle()?;
        if handle.metadata()?.is_symlink() {
            return Ok(());
        }
        fs::set_permissions(path_of(&handle), Permissions::from_mode(mode & PERMISSIONS))
    }

    /// Removes a file or a link.
    pub(super) fn remove_file(&self, path: &[u8]) -> io::Result<()> {
        let entry = self.entry(path)?;
        Ok(unlinkat(&entry.folder, entry.name, AtFlags::empty())?)
    }

    /// Removes a folder unless it has content.
    pub(super) fn remove_empty_folder(&self, path: &[u8]) -> io::Result<()> {
        let entry = self.entry(path)?;
        match unlinkat(&entry.folder, entry.name, AtFlags::REMOVEDIR) {
            Err(Errno::NOTEMPTY | Errno::BUSY) => Ok(()),
            removed => Ok(removed?),
        }
    }

    /// Moves something out of the volume, to the same path below `folder`.
    pub(super) fn set_aside(&self, path: &[u8], folder: &Path) -> io::Result<()> {
        let target = folder.join(OsStr::from_bytes(path));
        fs::create_dir_all(target.parent().unwrap_or(folder))?;

        let entry = self.entry(path)?;
        Ok(renameat(&entry.folder, entry.name, CWD, target)?)
    }

    /// Gives a file a second name below `folder`, so that it can be replaced in one step and still be kept.
    pub(super) fn link_aside(&self, path: &[u8], folder: &Path) -> io::Result<()> {
        let target = folder.join(as_path(path));
        fs::create_dir_all(target.parent().unwrap_or(folder))?;

        self.link(path, &target)
    }

    /// Gives a file a second name outside the volume. A link is not followed, so the caller checks what it has got.
    pub(super) fn link(&self, path: &[u8], target: &Path) -> io::Result<()> {
        let entry = self.entry(path)?;
        Ok(linkat(&entry.folder, entry.name, CWD, target, AtFlags::empty())?)
    }

    /// Creates a folder and its parents. Returns the open folder if it is new.
    pub(super) fn create_missing(&self, path: &Path, mode: u32) -> io::Result<Option<File>> {
        let mut created = None;
        for folder in Vec::from_iter(path.ancestors()).into_iter().rev().skip(1) {
            let entry = self.entry(folder.as_os_str().as_bytes())?;
            match mkdirat(&entry.folder, entry.name, Mode::RWXU) {
                Err(Errno::EXIST) => continue,
                outcome => outcome?,
            }

            let opened =
                File::from(openat(&entry.folder, entry.name, FOLDER_FLAGS, Mode::empty())?);
            opened.set_permissions(Permissions::from_mode(mode))?;
            created = Some(opened);
        }
        Ok(created)
    }

    /// Waits until all changes are on the disk.
    pub(super) fn sync(&self) -> io::Result<()> {
        Ok(syncfs(&self.directory)?)
    }

    /// Opens the folder of a path that only descends, one name at a time.
    fn entry<'p>(&self, path: &'p [u8]) -> Result<NamedEntry<'p>, Errno> {
        let mut names = Path::new(OsStr::from_bytes(path)).iter();
        let name = names.next_back().ok_or(Errno::INVAL)?;

        let parent = names.as_path();
        if let Some((known, folder)) = &*self.last_folder.borrow()
            && known == parent
        {
            return Ok(NamedEntry { folder: folder.clone(), name });
        }

        let mut folder = openat(&self.directory, ".", FOLDER_FLAGS, Mode::empty())?;
        for inner in parent {
            folder = openat(&folder, inner, FOLDER_FLAGS, Mode::empty())?;
        }
        let folder = Rc::new(OpenFolder { handle: folder, inherited: OnceCell::new() });
        self.last_folder.replace(Some((parent.to_owned(), folder.clone())));
        Ok(NamedEntry { folder, name })
    }

    /// Opens a folder of the volume. The empty path is the volume itself.
    fn open_folder(&self, path: &[u8]) -> Result<File, Errno> {
        if path.is_empty() {
            return openat(&self.directory, ".", FOLDER_FLAGS, Mode::empty()).map(File::from);
        }

        let entry = self.entry(path)?;
        openat(&entry.folder, entry.name, FOLDER_FLAGS, Mode::empty()).map(File::from)
    }
}

impl NodeFiles for VolumeFiles {
    fn find(&self, path: &[u8]) -> io::Result<FoundEntry> {
        let handle = match self.entry(path).and_then(|entry| entry.handle()) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::NAMETOOLONG) => {
                return Ok(FoundEntry::Absent);
            }
            handle => handle?,
        };

        let metadata = handle.metadata()?;
        let listed = if metadata.is_file() {
            let hash = hash_of(File::open(path_of(&handle))?)?;
            ListedEntry::file(path, hash.as_ref(), metadata.mode())
        } else if metadata.is_dir() {
            ListedEntry::folder(path, metadata.mode())
        } else if metadata.is_symlink() {
            ListedEntry::link(path, readlinkat(&handle, "", Vec::new())?.as_bytes())
        } else {
            return Ok(FoundEntry::Special);
        };
        Ok(FoundEntry::Listed(listed))
    }

    fn is_open_for_writing(&self, path: &[u8]) -> bool {
        let Ok(entry) = self.entry(path) else { return false };
        let open_files = self.open_files.get_or_init(OpenFiles::list);
        if !open_files.has_name(entry.name) {
            return false;
        }

        let Ok(Ok(file)) = entry.handle().map(|handle| handle.metadata()) else { return false };
        open_files.contains(entry.name, &file)
    }

    fn may_have_journal_in(&self, folder: &[u8]) -> bool {
        let Ok(handle) = self.open_folder(folder) else { return true };
        let Ok(mut entries) = fs::read_dir(path_of(&handle)) else { return true };

        let may_be_journal = |entry: io::Result<DirEntry>| {
            entry.map_or(true, |entry| has_journal_ending(entry.file_name().as_bytes()))
        };
        let has_found_one = entries.by_ref().take(SEARCHED_NAMES_MAX).any(may_be_journal);
        has_found_one || entries.next().is_some()
    }

    fn has_file_directly_in(
        &self,
        folder: &[u8],
        counts: &dyn Fn(&Path) -> bool,
    ) -> io::Result<bool> {
        let handle = match self.open_folder(folder) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::NAMETOOLONG) => {
                return Ok(false);
            }
            handle => handle?,
        };

        for entry in fs::read_dir(path_of(&handle))? {
            let entry = entry?;
            let is_file = entry.file_type().is_ok_and(|kind| kind.is_file());
            if is_file && counts(&as_path(folder).join(entry.file_name())) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn paths_below(&self, folder: &[u8]) -> io::Result<Vec<Bytes>> {
        let handle = self.open_folder(folder)?;
        let top = path_of(&handle);

        let mut paths = Vec::new();
        for inner in WalkDir::new(&top).min_depth(1).max_open(OPEN_FOLDERS_MAX) {
            let inner = inner?.into_path();
            paths.push(to_bytes(&as_path(folder).join(inner.strip_prefix(&top).unwrap_or(&inner))));
        }
        Ok(paths)
    }
}

impl NamedEntry<'_> {
    /// Returns a handle that names the entry without opening it, which could block or have effects for a device.
    fn handle(&self) -> Result<File, Errno> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        openat(&self.folder, self.name, flags, Mode::empty()).map(File::from)
    }

    /// Returns the free name beside this one for something unfinished.
    fn unfinished(&self) -> io::Result<NamedEntry<'static>> {
        match unlinkat(&self.folder, UNFINISHED_NAME, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(NamedEntry { folder: self.folder.clone(), name: UNFINISHED_NAME.as_ref() })
    }

    /// Unlike a rename, this does not free the space of the old file, which takes longest. Some file systems refuse it.
    fn exchange_with(&self, other: &Path) -> io::Result<()> {
        Ok(renameat_with(CWD, other, &self.folder, self.name, RenameFlags::EXCHANGE)?)
    }

    /// Fails, as a rename would have, if a running task has turned the file into a folder just before the exchange.
    fn undo_exchange_of_folder(&self, other: &Path) -> io::Result<()> {
        if !other.symlink_metadata()?.is_dir() {
            return Ok(());
        }

        self.exchange_with(other)?;
        Err(io::ErrorKind::IsADirectory.into())
    }

    fn replace_by_copy(&self, source: &mut File, access: NewAccess) -> io::Result<()> {
        let unfinished = self.unfinished()?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let mut file = File::from(openat(&self.folder, UNFINISHED_NAME, flags, Mode::RUSR)?);

        io::copy(source, &mut file)?;
        access.give_to(&file)?;
        file.sync_data()?;
        unfinished.rename_to(self)
    }

    /// Only root can give a file away. For the daemon of a rootless engine, its own files are those of root.
    fn set_owner(&self, owner: HostOwner) {
        let uid = Some(Uid::from_raw(owner.uid));
        let gid = Some(Gid::from_raw(owner.gid));
        chownat(&self.folder, self.name, uid, gid, AtFlags::SYMLINK_NOFOLLOW).ok();
    }

    fn rename_to(&self, target: &NamedEntry<'_>) -> io::Result<()> {
        Ok(renameat(&self.folder, self.name, &target.folder, target.name)?)
    }
}

impl NewAccess {
    fn is_that_of(self, file: &Metadata) -> bool {
        let has_owner = file.uid() == self.owner.uid && file.gid() == self.owner.gid;
        has_owner && file.mode() & PERMISSIONS == self.mode & PERMISSIONS
    }

    /// As in [`NamedEntry::set_owner`], a change of the owner may fail.
    fn give_to(self, file: &File) -> io::Result<()> {
        fchown(file, Some(self.owner.uid), Some(self.owner.gid)).ok();
        file.set_permissions(Permissions::from_mode(self.mode & PERMISSIONS))
    }
}

impl OpenFolder {
    /// Returns the SELinux label and the access list that a file would have if it had been created here.
    fn inherited_attributes(&self) -> &[(&'static str, Vec<u8>)] {
        let read = |(of_folder, of_file): (&str, &'static str)| {
            let mut value = [0; ATTRIBUTE_BYTES_MAX];
            let length = fgetxattr(&self.handle, of_folder, &mut value[..]).ok()?;
            Some((of_file, value[..length].to_vec()))
        };

        self.inherited.get_or_init(|| INHERITED_ATTRIBUTES.into_iter().filter_map(read).collect())
    }
}

impl AsFd for OpenFolder {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.handle.as_fd()
    }
}

/// Returns a path that leads to what a handle names, whatever happens to its name.
fn path_of(handle: &File) -> PathBuf {
    format!("/proc/self/fd/{}", handle.as_raw_fd()).into()
}
