//! Finds the tasks whose bind mounts no longer show what their paths lead to. A container keeps the folder with which it
//! has started, even if a link changes or the folder is replaced.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use compose::lacks_files;
use protocol::{
    finding::{Finding, FindingCode},
    local_volume::is_system_path,
    remedy,
    wire::{Mount, Service, ServiceSpec, Task},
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

/// Returns the bind mounts of a service whose sources were replaced, as by a fresh clone, after its oldest running task
/// had started.
fn replaced_mounts<'s>(service: &'s Service, tasks: &[Task]) -> Vec<&'s Mount> {
    let Some(spec) = &service.spec else { return Vec::new() };
    let running = tasks.iter().filter(|task| task.service_id == service.id && is_running(task));
    let starts = running.filter_map(|task| task.status.as_ref()?.timestamp);
    let Some(first_start) = starts.filter_map(|time| SystemTime::try_from(time).ok()).min() else {
        return Vec::new();
    };

    let mounts = spec.bind_mounts().filter(|mount| !is_system_path(&mount.source));
    mounts.filter(|mount| is_replaced(mount, first_start)).collect()
}

/// The bind mounts of a service whose running tasks still have a folder that was replaced or removed.
#[derive(Default)]
pub(super) struct ReplacedFolders<'s> {
    /// The read-only mounts whose new folders have files.
    renewed: Vec<&'s Mount>,
    /// The mounts whose old folders may have files that the new ones lack.
    at_risk: Vec<&'s Mount>,
}

impl<'s> ReplacedFolders<'s> {
    /// Finds them among the paths that the `wanted` spec still mounts. The leader judges the others, such as those of a
    /// project folder that has moved.
    pub(super) fn of(service: &'s Service, wanted: &ServiceSpec, tasks: &[Task]) -> Self {
        let mut replaced = replaced_mounts(service, tasks);
        replaced.retain(|old| wanted.bind_mounts().any(|new| new.source == old.source));

        let (renewed, at_risk) = replaced
            .into_iter()
            .partition(|mount| mount.readonly && !lacks_files(Path::new(&mount.source)));
        Self { renewed, at_risk }
    }

    /// Whether the service should get new tasks, which mount the new folders. It keeps its tasks if an old folder
    /// may have the only copy of any files.
    pub(super) fn needs_new_tasks(&self) -> bool {
        // Initialisation scripts run only at the first start, so they are no reason for new tasks.
        self.at_risk.is_empty()
            && self.renewed.iter().any(|mount| !mount.target.starts_with(INIT_SCRIPTS))
    }

    /// Returns a warning for each folder whose files are at risk. `name` is that of the service.
    pub(super) fn warnings(&self, name: &str) -> Vec<Finding> {
        let mut findings = Vec::new();
        for mount in &self.at_risk {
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
        findings
    }
}

/// Whether the source of a mount is gone, or is a folder that was created after a task had started.
fn is_replaced(mount: &Mount, task_start: SystemTime) -> bool {
    match fs::metadata(&mount.source) {
        Ok(found) => found.is_dir() && found.created().is_ok_and(|created| created > task_start),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}
