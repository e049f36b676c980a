//! Starts what has ended or failed in a service, and leaves its other tasks.

use std::sync::Arc;

use actors_loops::orchestrator::replacement;
use actors_state::store::{CHANGES_PER_TRANSACTION, TRANSACTION_BYTES_MAX, Transaction, View};
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    objects::{Service, Task, unix_nanos},
    swarm::{ReplaceCause, RolloutStep, StackRevision},
};
use rand::Rng;
use rollout::health::{ReplicaCondition, has_failed_update, replica_conditions};

use super::observe;
use crate::control::{
    Error,
    logic::{service, updates},
};

/// How many tasks one transaction replaces. Each replacement writes two tasks, and the service and the stack need room.
const REPLACEMENTS_MAX: usize = CHANGES_PER_TRANSACTION / 2 - 2;

/// The size of the specs of the new tasks in one transaction. The old tasks need as much.
const SPEC_BYTES_MAX: usize = TRANSACTION_BYTES_MAX / 6;

/// Whether a step needs a further transaction.
#[derive(PartialEq, Eq)]
pub(super) enum Revival {
    Finished,
    Unfinished,
}

/// Resumes the update or replaces the ended replicas of a service, if that is the cause of its step.
pub(super) fn revive(
    tx: &mut Transaction,
    step: &RolloutStep,
    revision: &StackRevision,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<Revival, Error> {
    let Some(service) = observe::service(tx, step).cloned() else { return Ok(Revival::Finished) };

    if step.cause() == ReplaceCause::ResumedUpdate
        && has_failed_update(&service::to_response(&service))
    {
        updates::resume(tx, &step.service_id, now)?;
    }
    if step.cause() != ReplaceCause::EndedReplicas {
        return Ok(Revival::Finished);
    }

    let fitting = (SPEC_BYTES_MAX / service.spec.encoded_len()).clamp(1, REPLACEMENTS_MAX);
    let mut ended = ended_replicas(tx, &service).into_iter();
    for task in ended.by_ref().take(fitting) {
        replacement::replace(tx, &task, now, random)?;
    }

    // Replacements that fail at once must not keep the step going for ever.
    let began = unix_nanos(&revision.created_at.unwrap_or_default());
    let has_older_task = ended.any(|task| created(&task) < began);
    Ok(if has_older_task { Revival::Unfinished } else { Revival::Finished })
}

/// Returns the last task of each replica that has ended, the oldest first.
fn ended_replicas(view: &View, service: &Service) -> Vec<Arc<Task>> {
    let seen = observe::snapshot(view, service);

    let mut ended = Vec::new();
    for replica in replica_conditions(&seen.service, &seen.tasks) {
        if let ReplicaCondition::Ended(id) = replica {
            ended.extend(view.task(&id.into()).cloned());
        }
    }

    ended.sort_by_key(|task| created(task));
    ended
}

fn created(task: &Task) -> i64 {
    unix_nanos(&task.meta.created_at.unwrap_or_default())
}
