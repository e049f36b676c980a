//! Settles the order of updates at the end of a rollout, for services whose images were unknown before.

use actors_loops::orchestrator::task::is_wanted;
use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    container_option::KEEP_IMAGE_VOLUMES,
    objects::Service,
    swarm::{DeferredOrder, Stack},
    wire::ServiceSpec,
};

use super::{observe, rights::AuthorRights, service_write::rewrite_service};
use crate::control::{Error, logic::service::UpdateKind, validate::ValidService};

/// Takes the next deferred order from a stack, and applies it if the image has turned out to have no volumes.
///
/// A task that starts first has anonymous volumes, which cannot be kept afterwards. So a service with an unknown image
/// begins as stop-first. The later change replaces no task that has reported its image.
pub(super) fn settle_order(tx: &mut Transaction, stack: &mut Stack, now: Timestamp) {
    let Some(order) = stack.chores.as_mut().and_then(|open| open.deferred_orders.pop()) else {
        return;
    };

    // The service works with either order, and the next deployment reports a mistake in these settings.
    if let Err(error) = apply_order(tx, stack, &order, now) {
        tracing::warn!(service = order.service, %error, "service keeps the order stop-first");
    }
}

fn apply_order(
    tx: &mut Transaction,
    stack: &mut Stack,
    order: &DeferredOrder,
    now: Timestamp,
) -> Result<(), Error> {
    let Some(step) = stack.steps.iter_mut().find(|step| step.name == order.service) else {
        return Ok(());
    };
    let Some(service) = observe::service(tx, step) else { return Ok(()) };

    let is_as_deployed = service.spec_version.unwrap_or_default() == step.spec_version;
    if !is_as_deployed || !has_no_image_volumes(tx, service) {
        return Ok(());
    }

    let mut spec =
        ServiceSpec { update: order.update, rollback: order.rollback, ..(*service.spec).clone() };
    if let Some(container) = spec.container_mut() {
        container.remove_option(KEEP_IMAGE_VOLUMES);
    }

    let author = stack.revisions[0].author.clone().unwrap_or_default();
    AuthorRights::new(tx, &author).check_spec(&step.name, Some(&spec))?;
    rewrite_service(tx, step, &ValidService::try_from(Some(spec))?, UpdateKind::Completion, now)
}

/// Whether a task has reported that the image of a service declares no volume apart from its mounts.
fn has_no_image_volumes(view: &View, service: &Service) -> bool {
    let mut tasks = view.tasks_of_service(&service.id).filter(|task| is_wanted(task));
    tasks.any(|task| actors_placement::spec::has_no_image_volumes(task))
}
