//! Keeps the identity of a local volume in a file beside its data, where no task sees it.
//!
//! An engine has a folder for each volume, and deletes the file with that folder. The file also says which directory it
//! was written for, so a directory that takes the place of the data has no identity. That covers deleted folders of
//! processes, and received archives.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use actors_agent::agent::traits::StorageError;
use nix::fcntl::{Flock, FlockArg};
use node_os::{
    atomic_file::{MODE_PRIVATE, sync_folder, write_durable},
    blocking::spawn_blocking,
};
use prost::Message;
use protocol::{
    local_volume::{DOCKER, PROCESS, is_name},
    project_path::FILE_NAME,
    swarm::{CopyIdentity, CopyReport, LocalVolume, MarkCopyRequest},
};

use super::{NodeVolumes, sent_image};

const FILE: &str = "swarm-identity";

/// The folder among the volumes of processes that has a folder with the [`FILE`] of each volume.
const PROCESS_IDENTITIES: &str = ".identities";

/// The content of a [`FILE`].
#[derive(Message)]
struct StoredIdentity {
    #[prost(message, optional, tag = "1")]
    identity: Option<CopyIdentity>,
    /// The [`fingerprint`] of the directory with the data.
    #[prost(string, tag = "2")]
    data: String,
    /// The [`fingerprint`] of the folder with the file.
    #[prost(string, tag = "3")]
    folder: String,
}

/// Where the identity of one volume is.
struct IdentityFile {
    folder: PathBuf,
    /// `None` for a volume with driver options, whose directory is covered by a mount while it is in use.
    data: Option<PathBuf>,
}

impl IdentityFile {
    /// Returns `None` if a plugin owns the volume, or this daemon cannot reach the directory of its engine.
    fn of(volume: &LocalVolume) -> Option<Self> {
        let data = Path::new(&volume.path);
        let parent = data.parent().filter(|parent| volume.driver == "local" && parent.is_dir())?;

        let folder = if volume.executor == PROCESS {
            parent.join(PROCESS_IDENTITIES).join(&volume.name)
        } else {
            parent.to_owned()
        };
        Some(Self { folder, data: volume.options.is_empty().then(|| data.to_owned()) })
    }

    /// Returns the identity of the present data.
    fn read(&self) -> io::Result<Option<CopyIdentity>> {
        match self.lock() {
            Ok(_lock) => self.read_locked(),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Stores an identity, unless the data has a later one.
    fn mark(&self, identity: CopyIdentity) -> io::Result<()> {
        if !self.folder.exists() {
            fs::create_dir_all(&self.folder)?;
            // Both the folder and `PROCESS_IDENTITIES` may be new entries of their parents.
            self.folder.ancestors().skip(1).take(2).try_for_each(sync_folder)?;
        }

        let _lock = self.lock()?;
        if identity.can_replace(self.read_locked()?.as_ref()) {
            self.write(Some(identity))?;
        }
        Ok(())
    }

    /// Keeps the leader and a starting task from marking the volume at the same time.
    fn lock(&self) -> io::Result<Flock<File>> {
        let folder = File::open(&self.folder)?;
        Flock::lock(folder, FlockArg::LockExclusive).map_err(|(_, errno)| errno.into())
    }

    /// Reads the file. A damaged one gives no identity, so that `volume use` can replace it.
    fn read_locked(&self) -> io::Result<Option<CopyIdentity>> {
        let bytes = match fs::read(self.folder.join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            bytes => bytes?,
        };
        let Ok(stored) = StoredIdentity::decode(&*bytes) else { return Ok(None) };
        if stored.data == self.data_fingerprint() {
            return Ok(stored.identity);
        }

        // If both directories are new, an operator has copied the file with the data, for example to a larger disk.
        let was_copied_along = stored.folder != fingerprint(&self.folder);
        if !was_copied_along {
            return Ok(None);
        }
        // After a failure, the next read tries again.
        self.write(stored.identity.clone()).ok();
        Ok(stored.identity)
    }

    fn write(&self, identity: Option<CopyIdentity>) -> io::Result<()> {
        let stored = StoredIdentity {
            identity,
            data: self.data_fingerprint(),
            folder: fingerprint(&self.folder),
        };
        write_durable(&self.folder, FILE, &stored.encode_to_vec(), MODE_PRIVATE)
    }

    fn data_fingerprint(&self) -> String {
        self.data.as_deref().map(fingerprint).unwrap_or_default()
    }
}

/// Tells a directory from a later one with the same path. The inode alone would not, because file systems reuse it at
/// once. The fingerprint of a missing directory is empty.
pub(super) fn fingerprint(directory: &Path) -> String {
    let Ok(metadata) = fs::metadata(directory) else { return String::new() };
    let birth = metadata.created().unwrap_or(UNIX_EPOCH).duration_since(UNIX_EPOCH);

    format!("{}-{}", metadata.ino(), birth.unwrap_or_default().as_nanos())
}

/// Adds its identity to a volume. If this daemon may not read the file, the volume counts as one that cannot be marked,
/// so that its tasks still start.
fn add_identity(volume: &mut LocalVolume) -> io::Result<()> {
    let Some(file) = IdentityFile::of(volume) else { return Ok(()) };

    volume.identity = match file.read() {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => return Ok(()),
        identity => identity?,
    };
    volume.can_be_marked = true;
    volume.sent_image = sent_image::read(volume);
    volume.has_single_file = Path::new(&volume.path).join(FILE_NAME).is_file();
    Ok(())
}

/// Adds the identities to listed volumes, on another thread, so that a slow disk does not delay the agent.
pub(super) async fn add_identities(volumes: &mut Vec<LocalVolume>) -> Result<(), StorageError> {
    let mut listed = volumes.clone();
    let identified = spawn_blocking(|| {
        for volume in &mut listed {
            add_identity(volume).map_err(|error| {
                StorageError(format!(
                    "cannot read the file {FILE} of volume {}: {error}",
                    volume.name
                ))
            })?;
        }
        Ok(listed)
    });

    *volumes = identified.await.unwrap_or_else(|panic| Err(StorageError(panic.to_string())))?;
    Ok(())
}

/// Deletes the identity of a removed volume of processes. A file that remains is harmless, because it fits no other
/// directory.
pub(super) fn forget(volume: &LocalVolume) {
    if volume.executor == PROCESS
        && let Some(file) = IdentityFile::of(volume)
    {
        fs::remove_dir_all(file.folder).ok();
    }
}

impl NodeVolumes {
    /// Says what this node has under the name of a volume.
    pub(super) async fn report(
        &self,
        name: &str,
        executor: &str,
    ) -> Result<CopyReport, StorageError> {
        let mut found = Vec::from_iter(self.locate(name, executor).await?);
        add_identities(&mut found).await?;
        Ok(found.first().map(LocalVolume::report).unwrap_or_default())
    }

    /// Marks an existing volume, and returns when the mark is on the disk.
    pub(super) async fn mark(&self, request: MarkCopyRequest) -> Result<(), StorageError> {
        let MarkCopyRequest { volume: name, executor, identity, .. } = request;
        let found = self.locate(&name, &executor).await?;

        let marked = spawn_blocking(move || {
            let file = found.as_ref().and_then(IdentityFile::of).ok_or(ErrorKind::NotFound)?;
            file.mark(identity.unwrap_or_default())
        });
        let marked = marked.await.unwrap_or_else(|panic| Err(panic.into()));
        marked.map_err(|error| StorageError(format!("cannot mark volume {name}: {error}")))
    }

    /// Finds one volume without its users. A listing would read all tasks, which is too slow for each start of one.
    async fn locate(
        &self,
        name: &str,
        executor: &str,
    ) -> Result<Option<LocalVolume>, StorageError> {
        if !is_name(name) {
            return Err(StorageError(format!("a volume cannot have the name {name:?}")));
        }

        let found = match (executor, &self.containers) {
            (DOCKER, Some(containers)) => containers.locate(name).await?,
            (PROCESS, _) => self.processes.locate(name)?,
            _ => return Err(StorageError(format!("it has no executor {executor}"))),
        };
        Ok(found.map(|volume| LocalVolume { executor: executor.to_owned(), ..volume }))
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use tempfile::{TempDir, tempdir};

    use super::*;

    fn generation(generation: u64) -> CopyIdentity {
        CopyIdentity { id: "x".into(), generation, is_superseded: false }
    }

    /// Returns the file for the volume `data` in a folder with volumes of processes.
    fn file_in(volumes: &Path) -> IdentityFile {
        let volume = LocalVolume {
            name: "data".into(),
            executor: PROCESS.into(),
            driver: "local".into(),
            path: volumes.join("data").display().to_string(),
            ..Default::default()
        };
        IdentityFile::of(&volume).unwrap()
    }

    /// Returns a folder whose volume `data` has generation 2.
    fn marked_volume() -> TempDir {
        let volumes = tempdir().unwrap();
        fs::create_dir(volumes.path().join("data")).unwrap();
        file_in(volumes.path()).mark(generation(2)).unwrap();
        volumes
    }

    #[test]
    fn earlier_mark_is_ignored() {
        let volumes = marked_volume();
        let file = file_in(volumes.path());

        file.mark(generation(1)).unwrap();

        assert_eq!(file.read().unwrap(), Some(generation(2)));
    }

    #[test]
    fn directory_that_replaces_the_data_has_no_identity() {
        let volumes = marked_volume();

        fs::create_dir(volumes.path().join("received")).unwrap();
        fs::rename(volumes.path().join("received"), volumes.path().join("data")).unwrap();

        assert_eq!(file_in(volumes.path()).read().unwrap(), None);
    }

    #[test]
    fn identity_survives_a_copy_of_all_volumes() {
        let volumes = marked_volume();
        let disk = tempdir().unwrap();
        let copied = disk.path().join("volumes");

        Command::new("cp").arg("-a").arg(volumes.path()).arg(&copied).status().unwrap();

        assert_eq!(file_in(&copied).read().unwrap(), Some(generation(2)));
    }

    #[test]
    fn damaged_file_gives_no_identity() {
        let volumes = marked_volume();
        let file = file_in(volumes.path());

        fs::write(file.folder.join(FILE), [0xff; 9]).unwrap();

        assert_eq!(file.read().unwrap(), None);
    }
}
