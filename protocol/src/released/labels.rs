//! The labels of services and secrets that carry the facts of a project. A change of labels replaces no task.
//!
//! The constants are public because releases have exported them.

use std::time::Duration;

use crate::wire::{Annotations, ServiceSpec, Task};

/// The label of services whose files were read as Compose does.
pub const COMPOSE_LABEL: &str = "swarm.stack.compose";

/// The label of a secret that carries a sent file. Those of release 0.3 lack it.
pub const SENT_FILE_LABEL: &str = "swarm.sent-file";

/// The label with which a deployment lets a service create a deleted folder again. Each value counts once.
pub const FRESH_START_LABEL: &str = "swarm.stack.fresh-start";

/// The label with the group of a service, whose members form one clustered program.
pub const GROUP_LABEL: &str = "swarm.stack.group";

/// The label with the services that must be healthy before this one starts, separated by commas.
pub const NEEDS_HEALTHY_LABEL: &str = "swarm.stack.needs-healthy";

/// The label with the dependencies that have `restart: true`, separated by commas.
pub const RESTARTS_WITH_LABEL: &str = "swarm.stack.restarts-with";

/// The label of a job that stands for a `pre_start` hook, with the name of the hook's service.
pub const PRE_START_LABEL: &str = "swarm.stack.pre-start-of";

/// The label of a one-off job whose task is removed as soon as it has ended.
pub const REMOVED_RUN_LABEL: &str = "swarm.stack.removed-run";

/// The label of a one-off job that runs the program of a server, with the ID of that service.
pub const RUNS_SERVER_LABEL: &str = "swarm.stack.runs-server";

/// The label with which a rollback has a service restore its folders. Its value is a number, which is higher for each
/// rollback.
pub const RESTORATION_LABEL: &str = "swarm.stack.restores-folders";

/// The label with the progress deadline of a service in seconds. A node sees the labels of a task's service, but not
/// its settings for updates.
const DEADLINE_LABEL: &str = "swarm.stack.progress-deadline-seconds";

/// The beginning of the labels with the names of mounted images. The path in the container follows.
const MOUNTED_IMAGE_PREFIX: &str = "swarm.stack.mounted-image.";

/// The facts of a service.
impl Annotations {
    /// Whether the service is from `swarmctl up`.
    pub fn is_of_project(&self) -> bool {
        self.labels.contains_key(COMPOSE_LABEL)
    }

    pub fn mark_as_of_project(&mut self) {
        self.set_label(COMPOSE_LABEL, true);
    }

    /// Returns the name of the group whose members form one clustered program with the service.
    pub fn group(&self) -> Option<&str> {
        self.label(GROUP_LABEL)
    }

    pub fn set_group(&mut self, name: &str) {
        self.set_label(GROUP_LABEL, name);
    }

    /// Returns the full name of the service whose `pre_start` hook this job is.
    pub fn hook_owner(&self) -> Option<&str> {
        self.label(PRE_START_LABEL)
    }

    /// Returns the full names of the services that must be healthy before this one starts.
    pub fn healthy_dependencies(&self) -> impl Iterator<Item = &str> {
        self.listed_names(NEEDS_HEALTHY_LABEL)
    }

    pub fn set_healthy_dependencies(&mut self, names: &[String]) {
        self.set_listed_names(NEEDS_HEALTHY_LABEL, names);
    }

    /// Returns the full names of the services whose restart also restarts this one.
    pub fn restarting_dependencies(&self) -> impl Iterator<Item = &str> {
        self.listed_names(RESTARTS_WITH_LABEL)
    }

    pub fn set_restarting_dependencies(&mut self, names: &[String]) {
        self.set_listed_names(RESTARTS_WITH_LABEL, names);
    }

    /// Returns the permission to create a deleted folder again. A node honours each permission once.
    pub fn fresh_start_permission(&self) -> Option<&str> {
        self.label(FRESH_START_LABEL)
    }

    pub fn permit_fresh_start(&mut self, permission: &str) {
        self.set_label(FRESH_START_LABEL, permission);
    }

    /// Permits a fresh start on only these folders. The label has the time, and then a line for each folder.
    pub fn permit_fresh_start_on(&mut self, folders: &[&str], time: u128) {
        self.permit_fresh_start(&format!("{time}\n{}", folders.join("\n")));
    }

    /// Returns the time of the deployment that has let the service start without the data of a folder; 0 if none has.
    pub fn fresh_start_time(&self, folder: &str) -> u64 {
        self.fresh_start_permission().map_or(0, |permission| permitted_at(permission, folder))
    }

    /// Returns the number of the last rollback that has asked the service to restore its sent folders.
    pub fn folder_restoration(&self) -> Option<u64> {
        self.label(RESTORATION_LABEL)?.parse().ok()
    }

    pub fn set_folder_restoration(&mut self, number: u64) {
        self.set_label(RESTORATION_LABEL, number);
    }

    /// Returns what the compose files call the image that is mounted at a path in the container.
    pub fn mounted_image_name(&self, target: &str) -> Option<&str> {
        self.label(&format!("{MOUNTED_IMAGE_PREFIX}{target}"))
    }

    pub fn set_mounted_image_name(&mut self, target: &str, name: &str) {
        self.set_label(&format!("{MOUNTED_IMAGE_PREFIX}{target}"), name);
    }

    pub(crate) fn progress_deadline(&self) -> Option<Duration> {
        let seconds = self.label(DEADLINE_LABEL)?.parse().ok()?;
        Some(Duration::from_secs(seconds))
    }

    pub(crate) fn set_progress_deadline(&mut self, seconds: i64) {
        self.set_label(DEADLINE_LABEL, seconds);
    }
}

/// The facts of a one-off job.
impl Annotations {
    /// Whether the task of the job is removed as soon as it has ended.
    pub fn is_removed_run(&self) -> bool {
        self.labels.contains_key(REMOVED_RUN_LABEL)
    }

    pub(crate) fn mark_as_removed_run(&mut self) {
        self.set_label(REMOVED_RUN_LABEL, true);
    }

    /// Returns the ID of the service whose server the job runs, because it was given no command.
    pub fn server_of_run(&self) -> Option<&str> {
        self.label(RUNS_SERVER_LABEL)
    }

    pub(crate) fn set_server_of_run(&mut self, service_id: &str) {
        self.set_label(RUNS_SERVER_LABEL, service_id);
    }
}

/// Reads the permission for a fresh start. One that release 0.5 has stored names no folder, and covers all.
fn permitted_at(permission: &str, folder: &str) -> u64 {
    let (time, named) = permission.split_once('\n').unwrap_or((permission, "/"));
    let is_covered = named.lines().any(|outer| std::path::Path::new(folder).starts_with(outer));

    if is_covered { time.parse().unwrap_or_default() } else { 0 }
}

impl Task {
    /// Returns the time of the deployment that has let this task start without the data of a lost folder; 0 if none has.
    pub fn fresh_start_time(&self, folder: &str) -> u64 {
        let of_service =
            self.service_annotations.as_ref().and_then(Annotations::fresh_start_permission);
        let of_run = || self.container()?.labels.get(FRESH_START_LABEL).map(String::as_str);

        of_service.or_else(of_run).map_or(0, |permission| permitted_at(permission, folder))
    }
}

/// The facts of a secret.
impl Annotations {
    /// Whether the secret carries a file that a project mounts. Release 0.3 has not recorded that.
    pub fn is_sent_file(&self) -> bool {
        self.labels.contains_key(SENT_FILE_LABEL)
    }

    pub fn set_sent_file(&mut self, is_sent_file: bool) {
        if is_sent_file {
            self.set_label(SENT_FILE_LABEL, true);
        } else {
            self.labels.remove(SENT_FILE_LABEL);
        }
    }
}

impl Annotations {
    fn label(&self, key: &str) -> Option<&str> {
        self.labels.get(key).map(String::as_str)
    }

    fn set_label(&mut self, key: &str, value: impl ToString) {
        self.labels.insert(key.to_owned(), value.to_string());
    }

    fn listed_names(&self, key: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.label(key).into_iter().flat_map(|names| names.split(','))
    }

    fn set_listed_names(&mut self, key: &str, names: &[String]) {
        if !names.is_empty() {
            self.set_label(key, names.join(","));
        }
    }
}

/// Shortcuts to the facts in the annotations.
impl ServiceSpec {
    /// See [`Annotations::is_of_project`].
    pub fn is_of_project(&self) -> bool {
        self.annotations.as_ref().is_some_and(Annotations::is_of_project)
    }

    /// See [`Annotations::group`].
    pub fn group(&self) -> Option<&str> {
        self.annotations.as_ref()?.group()
    }

    /// Returns the permission for a fresh start as a label for the container of a run, which gets no label of its service.
    pub fn fresh_start_label_for_run(&self) -> Option<(String, String)> {
        let permission = self.label(FRESH_START_LABEL)?;
        Some((FRESH_START_LABEL.to_owned(), permission.to_owned()))
    }

    /// See [`Annotations::hook_owner`].
    pub fn hook_owner(&self) -> Option<&str> {
        self.annotations.as_ref()?.hook_owner()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_that_is_no_number_counts_as_absent() {
        for text in ["", "soon", "-1", "99999999999999999999"] {
            let mut service = Annotations::default();
            service.set_label(RESTORATION_LABEL, text);
            service.set_label(DEADLINE_LABEL, text);

            assert_eq!(service.folder_restoration(), None, "{text}");
            assert_eq!(service.progress_deadline(), None, "{text}");
        }
    }
}
