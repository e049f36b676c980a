//! Remembers which absolute paths the services of projects have written to. If such a folder is moved or deleted, a task that
//! merely restarts must not create it again, or a database would start empty without any command. The folders within a project
//! have the stricter check of [`super::folder_places`].

use std::{collections::BTreeMap, fs, io, path::Path};

use node_os::atomic_file::{MODE_PRIVATE, write_durable};
use protocol::{swarm::FreshStart, wire::Task};

/// The name of the record in its folder.
const FILE: &str = "used-folders.json";

/// How many mounts are remembered. Further ones are not protected.
const MOUNTS_MAX: usize = 10_000;

/// The stamp and the permission of the last task, by the name of the service and the source of its mount.
#[derive(Default)]
pub(crate) struct UsedFolders(BTreeMap<String, String>);

impl UsedFolders {
    /// Reads the record in a folder. A damaged one counts as empty.
    pub(crate) fn load(folder: &Path) -> Self {
        let text = fs::read(folder.join(FILE)).unwrap_or_default();
        Self(serde_json::from_slice(&text).unwrap_or_default())
    }

    /// Whether an earlier task of the same service has had a source, and no deployment has allowed a fresh start since.
    pub(crate) fn contains(&self, task: &Task, source: &str) -> bool {
        let recorded = self.0.get(&key(task, source)).and_then(|entry| entry.split_once(' '));
        let Some((last_stamp, used_permission)) = recorded else { return false };

        last_stamp == stamp(task, source)
            && permission(task).is_none_or(|own| own == used_permission)
    }

    pub(crate) fn add(mut self, task: &Task, source: &str, folder: &Path) -> io::Result<()> {
        let entry = format!("{} {}", stamp(task, source), permission(task).unwrap_or_default());
        self.0.insert(key(task, source), entry);
        if self.0.len() > MOUNTS_MAX {
            return Ok(());
        }
        write_durable(folder, FILE, &serde_json::to_vec(&self.0)?, MODE_PRIVATE)
    }

    pub(crate) fn forget(mut self, task: &Task, source: &str, folder: &Path) -> io::Result<()> {
        if self.0.remove(&key(task, source)).is_none() {
            return Ok(());
        }
        write_durable(folder, FILE, &serde_json::to_vec(&self.0)?, MODE_PRIVATE)
    }
}

fn key(task: &Task, source: &str) -> String {
    let service = task.service_annotations.as_ref().map_or("", |service| &service.name);
    format!("{service}:{source}")
}

/// Identifies the service of a task. For a path that a reboot may delete, it also identifies the boot.
fn stamp(task: &Task, source: &str) -> String {
    let boot = boot_of_temporary_path(Path::new(source));
    format!("{}-{}", task.service_id, boot.unwrap_or_default())
}

/// Returns the ID of this boot for a path that a reboot may delete, and `None` for any other path.
pub(super) fn boot_of_temporary_path(path: &Path) -> Option<String> {
    if !path.starts_with("/tmp") {
        return None;
    }
    fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()
}

fn permission(task: &Task) -> Option<String> {
    task.facts().fresh_start.as_ref().map(FreshStart::to_label)
}
