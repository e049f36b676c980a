//! Stores which volumes the images of a service declare. Nodes report that in the statuses of tasks, but the leader
//! must still know it when these tasks are deleted. Also records the data that a slot has left before that report.

use std::cmp::Reverse;

use actors_placement::bindings::{image_volumes::report, key, of_volume};
use actors_state::store::{Error, Transaction, View};
use protocol::{
    id::ServiceId,
    image_volume::VolumeOwner,
    objects::Task,
    swarm::{DeclaredVolumes, ReportedImage, ServiceImages, VolumeRecord},
};

/// How many images of a service are remembered, for rollbacks.
const IMAGES_MAX: usize = 8;

/// Returns the images of a service with the newest report from a slot; `None` if there is nothing new to store.
pub(crate) fn updated(view: &View, service: &ServiceId, slot: u64) -> Option<ServiceImages> {
    let reports = view.tasks_in_slot(service, slot).filter_map(|task| reported_image(task));
    let reported = reports.max_by_key(|image| image.task_index)?;
    let stored: ServiceImages = view.state(service.as_str()).unwrap_or_default();

    let never_had_volumes = stored.images.is_empty() && reported.paths.is_empty();
    if never_had_volumes || view.service(service).is_none() || is_known(&stored, &reported) {
        return None;
    }

    let mut images = stored.images.clone();
    images.retain(|image| image.name != reported.name);
    images.push(reported);
    images.sort_by_key(|image| Reverse(image.task_index));
    images.truncate(IMAGES_MAX);

    (images != stored.images).then_some(ServiceImages { images })
}

/// Whether a report repeats the newest stored one, or is outdated. A tag can stand for other content in a later task.
fn is_known(stored: &ServiceImages, reported: &ReportedImage) -> bool {
    let repeats =
        |image: &ReportedImage| image.name == reported.name && image.paths == reported.paths;
    let outdates = |image: &ReportedImage| {
        image.name == reported.name && image.task_index >= reported.task_index
    };

    stored.images.first().is_some_and(repeats) || stored.images.iter().any(outdates)
}

/// Returns what a task says about its image, if the volumes have names to which a slot can be bound.
fn reported_image(task: &Task) -> Option<ReportedImage> {
    let declared = report(task)?;
    if !task.spec.instructions().keeps_image_volumes() || !declared.anonymous_paths.is_empty() {
        return None;
    }

    Some(ReportedImage {
        name: task.spec.container()?.image.clone(),
        // The limits are applied again, so that a faulty node cannot fill the store.
        paths: DeclaredVolumes::new(&declared.paths).paths,
        task_index: task.created_index,
    })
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
