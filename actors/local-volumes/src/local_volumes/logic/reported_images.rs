//! Stores which volumes the images of a service declare. Nodes report that in the statuses of tasks, but the leader
//! must still know it when these tasks are deleted. Also records the data that a slot has left before that report.

use actors_placement::bindings::{key, of_volume, reports};
use actors_state::store::{Error, Transaction, View};
use protocol::{
    id::ServiceId,
    image_volume::VolumeOwner,
    swarm::{ServiceImages, VolumeRecord},
};

/// Returns the images of a service with the newest report from a slot; `None` if there is nothing new to store.
pub(crate) fn updated(view: &View, service: &ServiceId, slot: u64) -> Option<ServiceImages> {
    let known = reports::known(view, view.service(service)?, slot);
    let stored: ServiceImages = view.state(service.as_str()).unwrap_or_default();

    (known != stored).then_some(known)
}

/// Records the other copies of an image's volume as left behind, after the first search for it. The leader learns of
/// such a volume only from a task that has started, and an earlier task may have run elsewhere.
pub(super) fn record_earlier_copies(
    tx: &mut Transaction,
    volume: &str,
    found: &VolumeRecord,
) -> Result<(), Error> {
    let Some(owner) = VolumeOwner::of_volume(volume) else { return Ok(()) };
    let service = ServiceId::from(owner.service_id);
    let was_searched = tx.state_version::<VolumeRecord>(volume).is_some();
    if was_searched || tx.service(&service).is_none() {
        return Ok(());
    }

    let has_run_on = |node: &&String| {
        let mut tasks = tx.tasks_in_slot(&service, owner.slot);
        tasks.any(|task| task.running_since != 0 && task.node_id.as_str() == *node)
    };
    let silent_nodes = found.unasked_node_ids.iter().filter(has_run_on);
    let nodes: Vec<_> = found.found_node_ids.iter().chain(silent_nodes).cloned().collect();

    let bindings: Vec<_> =
        of_volume(tx, volume).map(|(user, binding)| (key(volume, user), binding)).collect();
    for (key, mut binding) in bindings {
        let left: Vec<_> = nodes.iter().filter(|node| **node != binding.node_id).cloned().collect();
        if binding.left_node_ids.is_empty() && !left.is_empty() {
            binding.left_node_ids = left;
            tx.put_state(&key, &binding)?;
        }
    }
    Ok(())
}
