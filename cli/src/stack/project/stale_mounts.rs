//! Finds the tasks whose bind mounts no longer show what their paths lead to. A container keeps the folder with which it
//! has started, even if a link changes or the folder is replaced.

use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use protocol::{
    local_volume::is_system_path,
    wire::{Service, ServiceSpec, Task},
};
use rollout::mounts::bind_mounts;
use swarm_client::object::task::{is_running, is_wanted};

use crate::text;

/// Whether a task is older than a link in the path of one of its read-only sources, such as `current`.
pub(super) fn mounts_earlier_release(
    service: &Service,
    tasks: &[Task],
    sources: &[PathBuf],
) -> bool {
    let Some(linked_at) = sources.iter().filter_map(|source| newest_link(source)).max() else {
        return false;
    };

    let own = tasks.iter().filter(|task| task.service_id == service.id && is_wanted(task));
    let mut creations = own.filter_map(|task| task.meta?.created_at);
    creations.any(|created| (created.seconds, i64::from(created.nanos)) < linked_at)
}

/// Returns when the newest symbolic link in a path was made, as seconds and nanoseconds.
fn newest_link(path: &Path) -> Option<(i64, i64)> {
    let parts = path.ancestors().filter_map(|part| part.symlink_metadata().ok());
    parts.filter(|part| part.is_symlink()).map(|link| (link.ctime(), link.ctime_nsec())).max()
}

/// Whether one of these folders was created after a task of the service had started, as by a fresh clone.
pub(super) fn mounts_replaced_folder(
    service: &Service,
    tasks: &[Task],
    sources: &[PathBuf],
) -> bool {
    let folders =
        sources.iter().filter_map(|source| source.metadata().ok()).filter(|found| found.is_dir());
    let Some(created) = folders.filter_map(|folder| folder.created().ok()).max() else {
        return false;
    };

    let running = tasks.iter().filter(|task| task.service_id == service.id && is_running(task));
    let mut starts = running.filter_map(|task| task.status.as_ref()?.timestamp);
    starts.any(|started| SystemTime::try_from(started).is_ok_and(|started| started < created))
}

/// Warns of the writable folders that were replaced. Their tasks stay, because the old folder may have their data.
pub(super) fn warn_of_replaced_folders(service: &Service, tasks: &[Task], wanted: &ServiceSpec) {
    for mount in bind_mounts(wanted).filter(|mount| !is_system_path(&mount.source)) {
        if mounts_replaced_folder(service, tasks, &[mount.source.clone().into()]) {
            text::warn_line(format!(
                "{name}: {} was replaced, and its running tasks still have the old folder: unless \
                 that has data which they need, run `swarmctl restart {name}`",
                mount.source,
                name = wanted.name()
            ));
        }
    }
}
