//! What the leader does at the end of a rollout, so that it needs no client: it settles the order of updates, and finds
//! old versions of sent files.

use std::collections::BTreeSet;

use actors_loops::orchestrator::task::is_wanted;
use actors_state::store::{CHANGES_PER_TRANSACTION, Transaction, View};
use prost_types::Timestamp;
use protocol::{
    compose_project::SENT_FILE_LABEL,
    container_option::KEEP_IMAGE_VOLUMES,
    defaults::SHARED_NAME_LABEL,
    objects::Service,
    swarm::{DeferredOrder, Stack},
    wire::{Annotations, ServiceSpec},
};
use rollout::NAMESPACE_LABEL;

use super::{advance::rewrite_service, observe, read, rights::AuthorRights};
use crate::control::{Error, validate::ValidService};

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
    rewrite_service(tx, step, &ValidService::try_from(Some(spec))?, now)
}

/// Whether a task has reported that the image of a service declares no volume apart from its mounts.
fn has_no_image_volumes(view: &View, service: &Service) -> bool {
    let mut tasks = view.tasks_of_service(&service.id).filter(|task| is_wanted(task));
    tasks.any(|task| actors_placement::spec::has_no_image_volumes(task))
}

/// Returns the IDs of the secrets that have carried files of a project, and that nothing needs any more. The secrets
/// that compose files declare belong to the user, who may have no other copy, so only `--prune-secrets` removes those.
pub(super) fn unused_sent_files(view: &View, stack: &str) -> Vec<String> {
    let annotated = view
        .secrets()
        .filter_map(|secret| Some((&secret.id, secret.body.spec.as_ref()?.annotations.as_ref()?)));
    let is_own =
        |secret: &Annotations| secret.labels.get(NAMESPACE_LABEL).is_some_and(|own| own == stack);
    let own = Vec::from_iter(annotated.filter(|(_, secret)| is_own(secret)));

    // The versions from release 0.3 lack the label, and are known by the name that they share with later ones.
    let labelled = own.iter().filter(|(_, secret)| secret.labels.contains_key(SENT_FILE_LABEL));
    let sent_names = BTreeSet::from_iter(labelled.map(|(_, secret)| shared_name(secret)));
    if sent_names.is_empty() {
        return Vec::new();
    }

    let unused = read::unused(view, stack).unwrap_or_default().secrets;
    let sent = own.iter().filter(|(_, secret)| sent_names.contains(shared_name(secret)));
    let ids = sent.map(|(id, _)| id.to_string()).filter(|id| unused.contains_key(id));

    // The last change of the transaction is the stack. The next rollout removes the rest.
    ids.take(CHANGES_PER_TRANSACTION - 1).collect()
}

fn shared_name(secret: &Annotations) -> &str {
    secret.labels.get(SHARED_NAME_LABEL).unwrap_or(&secret.name)
}
