//! Stores the facts of pins and mounts that are all that a deployment changes in a service.
//!
//! That is no update of the service, which would run a job again and displace the target of its rollback.

use std::sync::Arc;

use actors_state::store::{Error, Transaction};
use prost::Message;
use protocol::{
    objects::Service,
    swarm::{RevisionAuthor, RolloutStep},
    wire,
};
use rollout::planner::{Planner, is_change};

use super::{observe, rights::AuthorRights};

/// How many services one deployment writes in this way. The others keep their facts until the next deployment.
const SERVICES_MAX: usize = 64;

/// How large these services can be together. They share a transaction with the revision.
const BYTES_MAX: usize = 128 << 10;

/// Updates the "places" in the specs of the services that a rollout otherwise leaves unchanged. Places are notes on
/// where the node constraint and the mounts of a spec come from, such as "the volume at `/data` stands for `./data`".
/// They do not affect tasks, so they are written directly, without an update of the service.
///
/// Does nothing until all managers are upgraded. Skips a service that the author may not change, or that exceeds
/// `SERVICES_MAX` or `BYTES_MAX`; the next deployment tries again.
pub(super) fn store(
    tx: &mut Transaction,
    planner: &Planner,
    steps: &[RolloutStep],
    author: &RevisionAuthor,
) -> Result<(), Error> {
    if !tx.is_upgraded() {
        return Ok(());
    }

    let rights = AuthorRights::new(tx, author);
    let mut changed = Vec::new();
    let mut free_bytes = BYTES_MAX;

    for step in steps.iter().filter(|step| !is_change(step)) {
        let Some(places) = planner.spec(&step.name).and_then(|spec| spec.places()) else {
            continue;
        };
        let Some(stored) = observe::service(tx, step) else { continue };
        let is_up_to_date = stored.spec.places() == Some(places);
        if is_up_to_date || rights.check(planner, step).is_err() {
            continue;
        }

        let mut service = Service::clone(stored);
        Arc::make_mut(&mut service.spec).set_places(places.clone());

        let bytes = wire::Service::from(&service).encoded_len();
        if bytes <= free_bytes && changed.len() < SERVICES_MAX {
            free_bytes -= bytes;
            changed.push(service);
        }
    }

    changed.into_iter().try_for_each(|service| tx.update(service))
}
