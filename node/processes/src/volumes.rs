//! The local volumes of processes: one directory each, which the first task that mounts it creates.
//! This file has the only code that deletes one.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use actors_agent::agent::traits::StorageError;
use node_os::{
    blocking::spawn_blocking,
    mount_table::{MOUNT_TABLE, mounts_below},
};
use node_shim::{Claim, ProcessSpec, TaskDirectory};
use protocol::random::os_random;
use protocol::{id::Id, local_volume::is_name, swarm::LocalVolume};

/// The beginning of the name of a directory while it is deleted. No volume has such a name.
const REMOVED: &str = ".removed-";

/// Lists and removes the volumes of processes.
#[derive(Clone)]
pub struct ProcessVolumes {
    pub(super) folder: PathBuf,
    /// The folder with the directories of tasks.
    pub(super) tasks: PathBuf,
}

impl ProcessVolumes {
    /// Returns all volumes of processes, each with the tasks that use it.
    pub fn list(&self) -> Result<Vec<LocalVolume>, StorageError> {
        let mut names = entry_names(&self.folder)?;
        names.retain(|name| is_name(name));
        let mut users = if names.is_empty() { BTreeMap::new() } else { self.users()? };
        let volumes = names.into_iter().map(|name| {
            let path = self.folder.join(&name);
            LocalVolume {
                name,
                driver: "local".to_owned(),
                is_open: users.contains_key(&path),
                task_ids: users.remove(&path).unwrap_or_default(),
                path: path.to_string_lossy().into_owned(),
                ..LocalVolume::default()
            }
        });
        Ok(volumes.collect())
    }

    /// Returns one volume without its users. The caller has checked the name.
    pub fn locate(&self, name: &str) -> Result<Option<LocalVolume>, StorageError> {
        let path = self.folder.join(name);
        let exists = path.try_exists().map_err(|error| failed(&path, &error))?;

        Ok(exists.then(|| LocalVolume {
            name: name.to_owned(),
            driver: "local".to_owned(),
            path: path.to_string_lossy().into_owned(),
            ..LocalVolume::default()
        }))
    }

    /// Creates a volume unless it exists, and returns its directory. The caller has checked the
    /// name.
    pub fn create(&self, name: &str) -> Result<PathBuf, StorageError> {
        let path = self.folder.join(name);
        fs::create_dir_all(&path).map_err(|error| failed(&path, &error))?;
        Ok(path)
    }

    /// Returns the tasks that run or may start, by the directories that they mount.
    fn users(&self) -> Result<BTreeMap<PathBuf, Vec<String>>, StorageError> {
        let mut users: BTreeMap<PathBuf, Vec<String>> = BTreeMap::new();
        for name in entry_names(&self.tasks)? {
            let directory = TaskDirectory::new(self.tasks.join(&name));
            let has_ended = match directory.read::<Claim>() {
                Ok(Some(Claim { shim })) => shim.is_none_or(|shim| !shim.is_running()),
                Ok(None) | Err(_) => false,
            };
            if has_ended || !directory.path().is_dir() {
                continue;
            }
            let unknown = |_| StorageError(format!("cannot read which volumes task {name} uses"));
            let spec = directory.read::<ProcessSpec>().map_err(unknown)?;
            for mount in spec.into_iter().flat_map(|spec| spec.mounts) {
                users.entry(mount.source.into()).or_default().push(name.clone());
            }
        }
        Ok(users)
    }

    /// Deletes a volume that `list` has returned. No task starts between the check and the renaming,
    /// because both run on the agent's thread without a pause. A later task gets a new volume.
    pub async fn remove(&self, name: &str) -> Result<(), StorageError> {
        let path = self.folder.join(name);
        if let Some(tasks) = self.users()?.get(&path) {
            return Err(StorageError::in_use(name, tasks));
        }
        check_unmounted(&path)?;
        let removed = self.folder.join(format!("{REMOVED}{}", Id::random(&mut os_random())));
        fs::rename(&path, &removed).map_err(|error| failed(&path, &error))?;
        let folder = self.folder.clone();
        let deleted = spawn_blocking(move || {
            let deleted = delete(&removed);
            delete_leftovers(&folder, &removed);
            deleted
        });
        deleted.await.unwrap_or_else(|error| Err(StorageError(error.to_string())))
    }
}

/// Deletes the volumes other than `own` whose deletion has failed or was interrupted.
fn delete_leftovers(folder: &Path, own: &Path) {
    let names = entry_names(folder).into_iter().flatten().filter(|name| name.starts_with(REMOVED));
    for path in names.map(|name| folder.join(name)).filter(|path| path != own) {
        if let Err(error) = delete(&path) {
            tracing::warn!(path = %path.display(), %error, "rest of a removed volume is kept");
        }
    }
}

fn delete(path: &Path) -> Result<(), StorageError> {
    check_unmounted(path)?;
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(path, &error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Fails if a file system is mounted in a directory, because its data is not part of the volume.
fn check_unmounted(path: &Path) -> Result<(), StorageError> {
    let table = Path::new(MOUNT_TABLE);
    let mounts = fs::read(table).map_err(|error| failed(table, &error))?;
    match mounts_below(&String::from_utf8_lossy(&mounts), path).first() {
        Some(point) => {
            Err(StorageError(format!("{} is a mount point: unmount it first", point.display())))
        }
        None => Ok(()),
    }
}

/// Returns the names in a folder, which need not exist.
fn entry_names(folder: &Path) -> Result<Vec<String>, StorageError> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.and_then(Iterator::collect::<io::Result<Vec<_>>>),
    };
    let entries = entries.map_err(|error| failed(folder, &error))?;
    Ok(entries.iter().filter_map(|entry| entry.file_name().into_string().ok()).collect())
}

fn failed(path: &Path, error: &io::Error) -> StorageError {
    StorageError(format!("cannot use {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;
    use node_shim::VolumeMount;

    #[test]
    fn mount_points_in_a_volume_are_found() {
        let table = "a / ext4 rw 0 0\nb /my\\040state/data2 nfs rw 0 0\nc /v/data/x nfs rw\n\nd";
        let found = |path| mounts_below(table, Path::new(path));
        assert_eq!(found("/my state/data2"), [Path::new("/my state/data2")]);
        assert_eq!(found("/v/data"), [Path::new("/v/data/x")]);
        assert!(found("/my state/data").is_empty());
    }

    #[tokio::test]
    async fn volume_of_a_prepared_task_is_kept_and_links_are_not_followed() {
        let top = tempfile::tempdir().unwrap();
        let [folder, tasks, outside] =
            ["volumes", "tasks", "outside"].map(|at| top.path().join(at));
        let data = folder.join("data");
        for path in [&data, &folder.join(".removed-earlier"), &tasks, &outside.join("kept")] {
            fs::create_dir_all(path).unwrap();
        }
        // It is no directory, so its deletion fails.
        fs::write(folder.join(".removed-stuck"), "").unwrap();
        symlink(&outside, data.join("link")).unwrap();
        let task = TaskDirectory::new(tasks.join("t1"));
        let mount = VolumeMount { source: data.to_str().unwrap().into(), ..Default::default() };
        task.create().unwrap();
        task.write(&ProcessSpec { mounts: vec![mount], ..Default::default() }).unwrap();
        let volumes = ProcessVolumes { folder: folder.clone(), tasks };
        let listed = volumes.list().unwrap();
        assert_eq!((listed.len(), &listed[0].task_ids[..]), (1, &["t1".to_owned()][..]));
        assert_eq!(volumes.remove("data").await, Err(StorageError::in_use("data", &["t1".into()])));
        task.claim(&Claim { shim: None }).unwrap();
        assert_eq!(volumes.remove("data").await, Ok(()));
        assert_eq!(entry_names(&folder).unwrap(), [".removed-stuck"]);
        assert!(outside.join("kept").exists());
    }
}
