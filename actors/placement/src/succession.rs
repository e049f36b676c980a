//! Keeps a task off a node while its predecessor still writes to the same data there (DATA-6).
//!
//! A *predecessor* is a task whose service has given the data up: the service was removed or scaled
//! down, or no longer mounts it. A service that still wants the data shares it on purpose, and no task
//! waits for it. Agents have a check of their own, for tasks that managers no longer know.

use std::{collections::BTreeSet, fmt};

use actors_state::store::View;
use protocol::{
    id::NodeId,
    objects::{Task, TaskState},
    wire::ClusterSpec,
    writers::{Writer, WrittenData},
};

use crate::{docker::docker_manager, singleton::is_live};

/// A task that must end before another one may write to its data.
#[derive(Debug)]
pub(crate) struct EarlierWriter<'v> {
    task: &'v Task,
    data: WrittenData,
}

impl fmt::Display for EarlierWriter<'_> {
    /// Writes the status of the task that waits.
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { task, data } = self;
        let service = &task.service_annotations.name;
        write!(
            output,
            "waiting for the end of task {} of {service}, which writes to {data}",
            task.id
        )
    }
}

/// Whether the cluster makes `sticky: require` the default of its services.
pub fn is_required_by_default(view: &View) -> bool {
    let has_docker_manager = || docker_manager(view).is_some();

    match view.default_cluster() {
        Some(cluster) => cluster.spec.is_required_by_default(has_docker_manager),
        None => ClusterSpec::default().is_required_by_default(has_docker_manager),
    }
}

/// Returns the predecessor that keeps a pending task from a node.
pub(crate) fn awaited<'v>(view: &'v View, task: &Task, node: &NodeId) -> Option<EarlierWriter<'v>> {
    let mut taken_over = written_by(task);
    if taken_over.is_empty() || injected_bug!(StartsBesideEarlierWriter) {
        return None;
    }

    // The settings are those of the service, because changing them replaces no task.
    let service = view.service(&task.service_id)?;
    if !Writer::of_service(&service.spec)?.is_exclusive(is_required_by_default(view)) {
        return None;
    }

    // A run without a command is the same server, on the same data.
    let runs_server = |other: &Task| other.facts().server_of_run == service.id.as_str();
    if let Some(run) = view.tasks_on_node(node).find(|other| is_live(other) && runs_server(other)) {
        return Some(EarlierWriter { task: run, data: taken_over.pop_first()? });
    }

    // A service that had the data before takes nothing over. It restarts beside the other users.
    // A hook takes the data over from its service each time.
    let last = last_started(view, task, node).filter(|_| service.spec.hook_owner().is_none());
    let had_before = last.map(written_by).unwrap_or_default();
    taken_over.retain(|data| !data.overlaps_any(&had_before));
    if taken_over.is_empty() {
        return None;
    }

    // An old task may run until its replacement has a node. If two services swap volumes, each would
    // therefore wait for the other forever. Such a service waits only for tasks that were told to stop.
    let may_be_awaited = last.is_some_and(|last| is_live(last) && !given_up(view, last).is_empty());
    let is_certain_to_end = |other: &Task| other.desired_state >= TaskState::SHUTDOWN;

    view.tasks_on_node(node)
        .filter(|other| is_live(other) && (!may_be_awaited || is_certain_to_end(other)))
        .find_map(|other| {
            let data =
                given_up(view, other).into_iter().find(|data| data.overlaps_any(&taken_over))?;
            Some(EarlierWriter { task: other, data })
        })
}

fn written_by(task: &Task) -> BTreeSet<WrittenData> {
    Writer::of_task(task).data(task.slot)
}

/// Returns the newest task of the same service that has run on a node, and whose slot still exists.
fn last_started<'v>(view: &'v View, task: &Task, node: &NodeId) -> Option<&'v Task> {
    view.tasks_on_node(node)
        .filter(|other| other.service_id == task.service_id)
        .filter(|other| other.running_since != 0 && other.desired_state != TaskState::REMOVE)
        .filter(|other| !other.is_stopped_with_service())
        .max_by_key(|other| other.created_index)
        .map(|other| &**other)
}

/// Returns the data that a task writes to, and that its service no longer wants for the slot. The
/// service is asked, because the orchestrator tells its tasks to stop only in a later transaction.
fn given_up(view: &View, task: &Task) -> BTreeSet<WrittenData> {
    let Some(service) = view.service(&task.service_id) else { return written_by(task) };
    let wants_no_task = service.spec.replicas() == Some(0) || service.spec.is_stopped();
    if task.desired_state == TaskState::REMOVE || wants_no_task {
        return written_by(task);
    }
    if task.spec_version == service.spec_version {
        return BTreeSet::new();
    }

    let mut data = written_by(task);
    if let Some(writer) = Writer::of_service(&service.spec) {
        let wanted = writer.data(task.slot);
        data.retain(|written| !written.overlaps_any(&wanted));
    }
    data
}
