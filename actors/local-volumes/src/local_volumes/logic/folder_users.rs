//! What a move or a restore does about the users of a folder that it does not stop, and about a folder that no task
//! has used yet.
//!
//! A running container keeps the folder of its start, whatever is at that path later. The node lists these containers.

use std::path::Path;

use actors_loops::orchestrator::{replacement::replace, task::is_wanted};
use actors_placement::bindings::pinned::services_pinned_to;
use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    objects::Service,
    swarm::{LocalVolume, MountPlace, ProjectPath},
    wire::Mount,
};
use rand::Rng;
use rollout::NAMESPACE_LABEL;

use super::{refused, transfer::unbound_user};
use crate::control::Error;

/// Fails if a service would go on mounting a path after its move, whether or not it runs now. A mount of more than the
/// project folder does not count, because monitoring tools mount whole disks.
pub(crate) fn check_all_follow(view: &View, path: &ProjectPath) -> Result<(), Error> {
    let place = MountPlace { path: path.path.clone(), ..Default::default() };
    let project_folder = place.project_folder(&path.key).unwrap_or_else(|| path.path.clone());
    let shows_path = |source: &str| {
        let is_around = Path::new(&path.path).starts_with(source)
            && Path::new(source).starts_with(&project_folder);
        is_around || path.provides(source)
    };
    let is_on_node = |service: &Service| {
        service.spec.required_node() == Some(&path.node_id)
            || view.tasks_of_service(&service.id).any(|task| task.node_id.as_str() == path.node_id)
    };

    for service in view.services().filter(|service| service.runs().is_none()) {
        let spec = &service.spec;
        if !spec.node_paths().any(shows_path) || !is_on_node(service) {
            continue;
        }

        let name = service.name();
        if spec.label(NAMESPACE_LABEL) != Some(&path.project) {
            return Err(refused(format!(
                "{name} of another project mounts {}, and would keep its old files: remove that \
                 mount, move the data, and mount the volume {} instead",
                path.path,
                path.name()
            )));
        }
        if spec.folder_volumes().filter_map(Mount::node_path).any(shows_path) {
            return Err(refused(format!(
                "{name} mounts {} through a volume, and would keep its old files: mount that path \
                 directly",
                path.path
            )));
        }
    }
    Ok(())
}

/// Fails if a listed path has a user that a restore can neither stop nor restart.
pub(crate) fn check_restorable(view: &View, listed: &LocalVolume) -> Result<(), Error> {
    let writer = unbound_user(view, listed).filter(|_| listed.is_open);
    let reader = listed.outside_readers.first().map(|name| format!("container {name}"));
    let Some(user) = writer.or(reader) else { return Ok(()) };

    Err(refused(format!(
        "{user} mounts {}, and would keep its present files: stop it first",
        listed.path
    )))
}

/// Replaces the tasks that still read the earlier files of restored paths. Returns a note on each reader.
pub(crate) fn restart_readers(
    tx: &mut Transaction,
    restored: &[LocalVolume],
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<Vec<String>, Error> {
    let mut notes = Vec::new();

    for copy in restored {
        let path = &copy.path;
        for id in &copy.reading_task_ids {
            let task = tx.task(&id.as_str().into()).filter(|task| is_wanted(task)).cloned();
            let Some(task) = task else { continue };
            let name = &task.service_annotations.name;

            // A replacement would run the job a second time.
            if task.job_iteration.is_some() {
                notes.push(format!("job {name} reads the earlier files of {path} until it ends"));
            } else {
                replace(tx, &task, now, random)?;
                notes.push(format!("{name} is restarted, because it reads {path}"));
            }
        }

        // Such a container has started during the restore, or its folder had been deleted.
        for name in &copy.outside_readers {
            notes.push(format!("container {name} reads the earlier files of {path}: restart it"));
        }
    }
    notes.sort();
    notes.dedup();
    Ok(notes)
}

/// Whether a server sees a path. Jobs and runs may never have started, so their folder can be missing without a loss.
pub(crate) fn has_server(view: &View, path: &ProjectPath) -> bool {
    let name = path.name();

    services_pinned_to(view, &path.node_id).iter().any(|pinned| {
        let spec = &pinned.service.spec;
        pinned.sees(&name) && !spec.is_job() && !spec.is_placeholder()
    })
}

/// Returns a request for each written path that its node may create, unless it has recorded a start there.
///
/// The folder of a server is never created. A node with a new state directory has no record of the starts, and the
/// server would take an empty folder for its data.
pub(crate) fn creation_requests(view: &View, paths: &[ProjectPath]) -> Vec<ProjectPath> {
    let mut requests = Vec::new();

    for path in paths.iter().filter(|path| path.is_written) {
        let record = view.project(&path.project).unwrap_or_default();
        let is_checked = record.places.get(&path.key).is_some_and(|place| place.is_checked_by_node);

        if is_checked && !has_server(view, path) {
            requests.push(ProjectPath { is_created_if_unused: true, ..path.clone() });
        }
    }
    requests
}
