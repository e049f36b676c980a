//! Stores which volumes the images of a service declare. Nodes report that in the statuses of tasks, but the leader
//! must still know it when these tasks are deleted.

use std::cmp::Reverse;

use actors_placement::bindings::image_volumes::report;
use actors_state::store::View;
use protocol::{
    id::ServiceId,
    objects::Task,
    swarm::{DeclaredVolumes, ReportedImage, ServiceImages},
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
