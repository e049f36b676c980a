//! The directory with the records that the daemon and the shim of one task exchange.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    process,
    time::SystemTime,
};

use nix::{errno::Errno, sys::stat::Mode, unistd::mkfifo};

use super::{
    error::{Error, RecordError},
    record::{self, Claim, Exit, ProcessSpec, Record},
};

const STARTING: &str = "starting";
const OUTPUT: &str = "output";
const DELETED_OUTPUT: &str = "output.deleted";
const TROUBLE: &str = "trouble";
const SWEPT: &str = "swept";
const INTERRUPTED: &str = "interrupted";

/// The maximum size of a record. The largest contains a spec of at most 1.5 MiB with its templates expanded.
const RECORD_BYTES_MAX: u64 = 16 << 20;

/// The maximum size of the shim's errors that are shown.
const TROUBLE_BYTES_MAX: u64 = 4096;

/// The space that is reserved for the exit record, enough for any content.
const EXIT_BYTES_MAX: usize = 4096;

/// The private directory of one task.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TaskDirectory {
    path: PathBuf,
}

/// The size and age of the output of a task.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct OutputSize {
    /// When the output was last written; none without output.
    pub ended: Option<SystemTime>,
    /// The size of the output.
    pub bytes: u64,
}

impl TaskDirectory {
    /// Refers to a directory, which need not exist.
    pub fn new(path: PathBuf) -> Self {
        Self { path }
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether the directory exists.
    pub fn exists(&self) -> bool {
        self.path.is_dir()
    }

    /// Creates the directory if it is missing. Only its owner has access.
    pub fn create(&self) -> Result<(), Error> {
        let made = |path: &Path, result: io::Result<()>| match result {
            Err(source) if source.kind() != io::ErrorKind::AlreadyExists => {
                Err(Error::Failed { verb: "made", path: path.to_owned(), source })
            }
            _ => Ok(()),
        };
        let private =
            |path: &Path| made(path, DirBuilder::new().recursive(true).mode(0o700).create(path));
        private(&self.path)?;
        private(&self.output())?;
        let starting = self.path.join(STARTING);
        made(&starting, mkfifo(&starting, Mode::S_IRUSR | Mode::S_IWUSR).map_err(Errno::into))?;
        let parent = self.path.parent().unwrap_or(&self.path);
        sync_directory(parent)
    }

    /// Removes the directory with its content. A missing directory is no error.
    pub fn remove(&self) -> Result<(), Error> {
        // The claim is removed last: if a crash interrupts the removal, the task must not be started again.
        self.removed(
            self.remove_all_but(&[Claim::FILE]).and_then(|()| fs::remove_dir_all(&self.path)),
        )
    }

    /// Removes the records that are not needed if only control groups of the task remain.
    pub fn remove_unused_records(&self) -> Result<(), Error> {
        self.removed(self.remove_all_but(&[Claim::FILE, ProcessSpec::FILE]))
    }

    fn removed(&self, result: io::Result<()>) -> Result<(), Error> {
        match result {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(Error::Failed { verb: "removed", path: self.path.clone(), source })
            }
            _ => Ok(()),
        }
    }

    fn remove_all_but(&self, kept: &[&str]) -> io::Result<()> {
        for entry in fs::read_dir(&self.path)? {
            let path = entry?.path();
            if path.file_name().is_none_or(|name| kept.iter().all(|kept| name != *kept)) {
                remove_entry(&path)?;
            }
        }
        Ok(())
    }

    /// Reads a record; none if it was never written.
    pub fn read<R: Record>(&self) -> Result<Option<R>, Error> {
        let path = self.path.join(R::FILE);
        match read_file(&path, RECORD_BYTES_MAX + 1) {
            Ok(bytes) if bytes.len() as u64 > RECORD_BYTES_MAX => {
                Err(Error::Damaged { path, source: RecordError::TooLarge })
            }
            Ok(bytes) => match record::open(&bytes) {
                Ok(record) => Ok(Some(record)),
                Err(source) => Err(Error::Damaged { path, source }),
            },
            Err(source) if source.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(Error::Failed { verb: "read", path, source }),
        }
    }

    /// Writes a record atomically and durably: into a temporary file, which is then renamed.
    pub fn write<R: Record>(&self, record: &R) -> Result<(), Error> {
        let beside = self.beside::<R>();
        write_file(&beside, &record::seal(record))?;
        let path = self.path.join(R::FILE);
        fs::rename(&beside, &path).map_err(|source| Error::Failed {
            verb: "written",
            path,
            source,
        })?;
        sync_directory(&self.path)
    }

    /// Claims the task. Returns false if another process has claimed it.
    pub fn claim(&self, claim: &Claim) -> Result<bool, Error> {
        // Unlike a rename, a link does not replace an existing file, so that of two concurrent claims only
        // one succeeds.
        let beside = self.path.join(format!("{}.{}", Claim::FILE, process::id()));
        write_file(&beside, &record::seal(claim))?;
        let path = self.path.join(Claim::FILE);
        let linked = fs::hard_link(&beside, &path);
        fs::remove_file(&beside).ok();
        match linked {
            Ok(()) => sync_directory(&self.path).map(|()| true),
            Err(source) if source.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            Err(source) => Err(Error::Failed { verb: "written", path, source }),
        }
    }

    /// Reserves disk space for the exit record, so that it can be written when the disk is full.
    pub(super) fn reserve_exit(&self) -> Result<(), Error> {
        write_file(&self.beside::<Exit>(), &[0; EXIT_BYTES_MAX])
    }

    /// Records that no process of the task remains. None can follow, because the task is claimed. The mark
    /// need not be durable, because no process survives a reboot.
    pub fn mark_cleaned(&self) {
        // Without the mark, the daemon looks for remaining processes.
        File::create(self.path.join(SWEPT)).ok();
    }

    /// Returns whether it is recorded that no process of the task remains.
    pub fn is_cleaned(&self) -> bool {
        self.path.join(SWEPT).exists()
    }

    /// Records that a shutdown of the machine ends the task. The task then counts as failed even if
    /// it exits with 0.
    pub fn mark_interrupted(&self) {
        File::create(self.path.join(INTERRUPTED)).ok();
    }

    /// Returns whether it is recorded that a shutdown of the machine has ended the task.
    pub fn is_interrupted(&self) -> bool {
        self.path.join(INTERRUPTED).exists()
    }

    /// Opens the pipe that is held open until the start has succeeded or failed. It also closes when the
    /// process that holds it ends.
    pub(super) fn hold_starting(&self) -> Result<File, Error> {
        let path = self.starting();
        // Opening a named pipe for reading and writing does not block.
        OpenOptions::new().read(true).write(true).open(&path).map_err(|source| Error::Failed {
            verb: "opened",
            path,
            source,
        })
    }

    /// Returns the path of the pipe that is held open until the start has succeeded or failed.
    pub fn starting(&self) -> PathBuf {
        self.path.join(STARTING)
    }

    /// Returns the directory with the output of the task.
    pub fn output(&self) -> PathBuf {
        self.path.join(OUTPUT)
    }

    /// Returns the size and age of the output of the task.
    pub fn output_size(&self) -> OutputSize {
        let files = fs::read_dir(self.output()).into_iter().flatten();
        let files: Vec<_> = files.filter_map(|entry| entry.ok()?.metadata().ok()).collect();
        OutputSize {
            ended: files.iter().filter_map(|file| file.modified().ok()).max(),
            bytes: files.iter().map(fs::Metadata::len).sum(),
        }
    }

    /// Deletes the output of the task. Files that cannot be deleted are removed with the task.
    pub fn delete_output(&self) {
        if let Some(ended) = self.output_size().ended {
            File::create(self.path.join(DELETED_OUTPUT))
                .and_then(|mark| mark.set_modified(ended))
                .ok();
        }
        fs::remove_dir_all(self.output()).ok();
    }

    /// Returns the time of the last output, if `delete_output` has deleted any.
    pub fn deleted_output_end(&self) -> Option<SystemTime> {
        fs::metadata(self.path.join(DELETED_OUTPUT)).ok()?.modified().ok()
    }

    /// Opens the file for the errors of the shim.
    pub fn open_error_log(&self) -> Result<File, Error> {
        let path = self.path.join(TROUBLE);
        OpenOptions::new()
            .append(true)
            .create(true)
            .mode(0o600)
            .open(&path)
            .map_err(|source| Error::Failed { verb: "opened", path, source })
    }

    /// Returns the errors of the shim on one line; none if there are none.
    pub fn error_log(&self) -> Option<String> {
        let text = read_file(&self.path.join(TROUBLE), TROUBLE_BYTES_MAX).ok()?;
        let text = String::from_utf8_lossy(&text).split_whitespace().collect::<Vec<_>>().join(" ");
        (!text.is_empty()).then_some(text)
    }

    fn beside<R: Record>(&self) -> PathBuf {
        self.path.join(format!("{}.next", R::FILE))
    }
}

/// Reads at most `bytes_max` bytes of a file.
fn read_file(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(bytes_max).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Removes a file, or a directory with its content. A missing one is no error: the shim may still be running,
/// and renames and removes its own files.
fn remove_entry(path: &Path) -> io::Result<()> {
    let removed = fs::symlink_metadata(path).and_then(|found| {
        if found.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
    });
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Overwrites a file in place, so that its reserved space is used, and syncs it.
fn write_file(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    let write = || {
        let mut file =
            OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
        file.write_all(bytes)?;
        file.set_len(bytes.len() as u64)?;
        file.sync_all()
    };
    write().map_err(|source| Error::Failed { verb: "written", path: path.to_owned(), source })
}

fn sync_directory(path: &Path) -> Result<(), Error> {
    File::open(path).and_then(|directory| directory.sync_all()).map_err(|source| Error::Failed {
        verb: "synced",
        path: path.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_files_do_not_fail_a_removal() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name| folder.path().join(name);
        fs::create_dir_all(path("folder/below")).unwrap();
        fs::write(path("file"), "").unwrap();
        for name in ["gone", "file", "folder"] {
            remove_entry(&path(name)).unwrap();
        }
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
        fs::write(path("file"), "").unwrap();
        remove_entry(&path("file/below")).unwrap_err();
    }

    #[test]
    fn what_a_shim_had_to_say_is_one_line() {
        let folder = tempfile::tempdir().unwrap();
        let directory = TaskDirectory::new(folder.path().to_owned());
        assert_eq!(directory.error_log(), None);
        for (written, shown) in [
            (&b""[..], None),
            (b" \n\n", None),
            (b"no\n  room\n", Some("no room")),
            (b"\xff\xfe\n", Some("\u{fffd}\u{fffd}")),
        ] {
            fs::write(folder.path().join(TROUBLE), written).unwrap();
            assert_eq!(directory.error_log().as_deref(), shown, "{written:?}");
        }
    }

    #[test]
    fn no_file_is_read_without_an_end() {
        let folder = tempfile::tempdir().unwrap();
        let directory = TaskDirectory::new(folder.path().to_owned());
        let endless = |name| File::create(folder.path().join(name)).unwrap().set_len(1 << 40);
        endless(TROUBLE).unwrap();
        assert!(directory.error_log().unwrap().len() as u64 <= TROUBLE_BYTES_MAX);
        endless(Claim::FILE).unwrap();
        let refused = directory.read::<Claim>().unwrap_err();
        assert!(
            matches!(refused, Error::Damaged { source: RecordError::TooLarge, .. }),
            "{refused:?}"
        );
    }
}
