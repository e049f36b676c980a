//! Decides whether the users of some volumes may be paused, or else stopped, while a backup or an export reads them.

use actors_sessions::node_calls::SendMode;
use actors_state::store::View;
use protocol::swarm::LocalVolume;

use super::{group::VolumeGroup, refused, transfer::check_source};
use crate::control::Error;

/// Says why the users of some copies in a group must not be paused, as far as the leader knows.
pub(crate) fn obstacle_to_pause(
    view: &View,
    group: &VolumeGroup,
    copies: &[LocalVolume],
) -> Option<String> {
    if let Err(reason) = view.node_program(&group.node).check_extensions() {
        return Some(format!("node {} cannot pause them: {reason}", view.node_name(&group.node)));
    }

    if let Some(container) = volumes(copies).flat_map(|copy| &copy.outside_containers).next() {
        return Some(format!("the cluster does not manage container {container}"));
    }

    // The node also pauses the tasks that are not bound to the volumes, such as those of a global service.
    let mut tasks = group.live_tasks(view);
    let reported_ids = volumes(copies).flat_map(|copy| &copy.task_ids);
    tasks.extend(reported_ids.filter_map(|id| view.task(&id.as_str().into()).cloned()));

    for task in tasks {
        let Some(service) = view.service(&task.service_id) else { continue };
        let name = service.name();

        // A paused primary loses its lease, and would then go on beside its successor.
        if service.spec.group().is_some() {
            return Some(format!("{name} is a member of a group"));
        }
        if service.spec.compose.as_ref().is_some_and(|compose| compose.stops_for_backup) {
            return Some(format!("{name} has `backup: stop`"));
        }
    }
    None
}

/// Fails if a copy has a user that no hold stops.
pub(crate) fn check_stoppable(view: &View, copies: &[LocalVolume]) -> Result<(), Error> {
    for copy in volumes(copies) {
        // `--live` does not help against what stops every copy.
        check_source(view, copy, SendMode::Live)?;
        check_source(view, copy, SendMode::Exact).map_err(|error| {
            refused(format!("{error}, or use --live for a copy that may be inconsistent"))
        })?;
    }
    Ok(())
}

/// Leaves out the paths of projects, which people and other programs may use during a backup.
fn volumes(copies: &[LocalVolume]) -> impl Iterator<Item = &LocalVolume> {
    copies.iter().filter(|copy| copy.project_path.is_none())
}
