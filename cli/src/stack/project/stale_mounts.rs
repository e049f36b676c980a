//! Finds the tasks whose bind mounts no longer show what their paths lead to. A container keeps the folder with which it
//! has started, even if a link changes or the folder is replaced.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use protocol::{
    finding::{Finding, FindingCode},
    local_volume::is_system_path,
    remedy,
    wire::{Mount, Service, Task},
};
use swarm_client::object::task::{is_running, is_wanted};

use super::mounted_files::INIT_SCRIPTS;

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

/// Whether a service should get new tasks because a read-only folder of it was replaced, as by a fresh clone. If a
/// writable one was replaced too, it only gets a warning: the old folder may have its data.
pub(super) fn follows_replaced_folders(
    service: &Service,
    tasks: &[Task],
    findings: &mut Vec<Finding>,
) -> bool {
    let Some(spec) = &service.spec else { return false };
    let running = tasks.iter().filter(|task| task.service_id == service.id && is_running(task));
    let starts = running.filter_map(|task| task.status.as_ref()?.timestamp);
    let Some(first_start) = starts.filter_map(|time| SystemTime::try_from(time).ok()).min() else {
        return false;
    };

    let mounts = spec.bind_mounts().filter(|mount| !is_system_path(&mount.source));
    let replaced = mounts.filter(|mount| is_replaced(mount, first_start));
    let (read_only, writable): (Vec<_>, Vec<_>) = replaced.partition(|mount| mount.readonly);

    let name = spec.name();
    for mount in &writable {
        let statement = format!(
            "{} was replaced or removed, and its running tasks still have the old folder. Every \
             new task mounts the new folder, even a task of this deployment",
            mount.source
        );
        let remedy = format!(
            "if you have moved the old folder, copy its data back, and then run {}",
            remedy::restart(name)
        );
        findings.push(FindingCode::DataAtRisk.of_service(name, statement).with_remedy(remedy));
    }

    // Initialisation scripts run only at the first start, so they are no reason for new tasks.
    writable.is_empty() && read_only.iter().any(|mount| !mount.target.starts_with(INIT_SCRIPTS))
}

/// Whether the source of a mount is gone, or is a folder that was created after a task had started.
fn is_replaced(mount: &Mount, task_start: SystemTime) -> bool {
    match fs::metadata(&mount.source) {
        Ok(found) => found.is_dir() && found.created().is_ok_and(|created| created > task_start),
        Err(error) => error.kind() == io::ErrorKind::NotFound && !mount.readonly,
    }
}
