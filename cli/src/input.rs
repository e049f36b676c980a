//! Data from a file or from standard input.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};
use swarm_client::{Error, error};

/// How much of the data of a secret, config or resource is read at most.
pub(crate) const READ_BYTES_MAX: u64 = 1_024_000;

/// The maximum size of a file with settings, such as variables or a seccomp profile.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Reads a whole file. A larger one than the maximum is an error, also if it never ends.
pub(crate) fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut data = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut data)?;
    if data.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {} MiB", FILE_BYTES_MAX >> 20)));
    }
    Ok(data)
}

/// Keeps the files that a command needs several times, because a file can change and a pipe can be read only once.
#[derive(Default)]
pub(crate) struct FileCache(RefCell<BTreeMap<PathBuf, io::Result<Vec<u8>>>>);

impl FileCache {
    /// Returns the content or the error of the first call for this path.
    pub(crate) fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        self.read_with(Path::new(path), read_file)
    }

    fn read_with(
        &self,
        path: &Path,
        read: impl FnOnce(&Path) -> io::Result<Vec<u8>>,
    ) -> io::Result<Vec<u8>> {
        let mut files = self.0.borrow_mut();

        match files.entry(path.to_owned()).or_insert_with(|| read(path)) {
            Ok(content) => Ok(content.clone()),
            Err(error) => Err(copy_error(error)),
        }
    }
}

/// Stands in for `Clone`, which `io::Error` lacks.
fn copy_error(error: &io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(code) => io::Error::from_raw_os_error(code),
        None => io::Error::new(error.kind(), error.to_string()),
    }
}

/// Reads a compose file, or a file that it names, at most once for each command.
///
/// A command can load its project several times, for example with different profiles. If the loads saw different
/// files, `down --volumes` could remove the services of one project and the volumes of another.
pub(crate) fn read_project_file(path: &Path) -> io::Result<Vec<u8>> {
    thread_local! {
        /// All commands run on one thread.
        static FILES: FileCache = FileCache::default();
    }

    FILES.with(|files| files.read_with(path, compose::read_file))
}

/// Reads the beginning of a file, or of standard input if there is no file or it is `-`.
pub(crate) fn read(file: Option<&Path>) -> Result<Vec<u8>, Error> {
    let mut data = Vec::new();
    let (outcome, source) = match file.filter(|file| *file != Path::new("-")) {
        Some(path) => {
            let file = File::open(path);
            let outcome = file.and_then(|file| file.take(READ_BYTES_MAX).read_to_end(&mut data));
            let path = path.display();
            (outcome, format!("from file '{path}': open {path}"))
        }
        None => {
            let input = io::stdin().lock();
            (input.take(READ_BYTES_MAX).read_to_end(&mut data), "standard input".to_owned())
        }
    };
    match outcome {
        Ok(_) => Ok(data),
        Err(error) => {
            let reason = error::reason(&error);
            Err(Error::usage(format!("Error reading {source}: {reason}")))
        }
    }
}
