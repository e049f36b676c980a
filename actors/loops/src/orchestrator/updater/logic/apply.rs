//! Writes a step of an update. Every instance is examined again on the speculative state.

use std::sync::Arc;

use actors_placement::{
    project_specs,
    pull::{PULLING, needs_image, only_pulls},
    spec::history,
};
use actors_state::{
    reconciler::TransactionCapacity,
    store::{Error, Transaction, View},
};
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    http::restriction,
    id::{ServiceId, TaskId},
    objects::{Service, Task, TaskState},
    swarm::{UpdateReason, update_reason::Kind},
    wire::{self, UpdateStatus, update_config::UpdateOrder, update_status::UpdateState},
};
use rand::Rng;
use rollout::isolation;

use super::{
    UpdatePhase, canary, classify,
    drains::apply_drain,
    is_of_update, is_outdated,
    moves::apply_moves,
    policy::{
        UpdateBasis, UpdatePolicy, has_updates, is_in_progress, is_paused, is_rollback,
        next_iteration, update_state,
    },
    service_update::{PlannedStep, UpdateStep},
    stable::{removed_reference, rollback_target, taken_host, with_final_stable_spec},
};
use crate::orchestrator::{
    instance::{Instance, updatable},
    task::{creation_order, is_serving, is_wanted, takes_connections, with_desired_state},
    template::{TaskTemplate, as_successor},
};

/// The number of tasks among which the newest is searched, with which new tasks share their spec.
const TEMPLATES_MAX: usize = 10;

/// The changes of one instance.
struct InstanceReplacement<'i> {
    instance: &'i Instance,
    /// The tasks that stop or go on, with their new desired state.
    changed: Vec<Arc<Task>>,
    /// The task that is created.
    new: Option<NewTask>,
}

/// A task that an update creates.
struct NewTask {
    desired_state: TaskState,
    /// Set if it takes the place of a new task without a node: whether that was a first attempt. The
    /// instance is then in transition already.
    was_first_attempt: Option<bool>,
    /// Whether a running task serves until this one runs.
    succeeds_running: bool,
}

impl NewTask {
    /// Adds what the update knows to a task from the template.
    fn complete(self, task: Task, view: &View, service: &Service, instance: &Instance) -> Task {
        // The restart policy limits the attempts beside the old task.
        let mut attempts = instance.tasks(view, &service.id).into_iter();
        let is_restart = attempts.any(|task| is_of_update(service, task) && !task.is_abandoned());
        let first_attempt = self.was_first_attempt.unwrap_or(task.first_attempt && !is_restart);

        let task = Task { update_iteration: service.update_iteration, first_attempt, ..task };
        if self.succeeds_running { as_successor(task) } else { task }
    }
}

/// Writes a step if the service is still the one that it was planned for. Returns false if the
/// transaction has no capacity for any of it.
pub(crate) fn apply(
    tx: &mut Transaction,
    id: &ServiceId,
    planned: &PlannedStep,
    capacity: &mut TransactionCapacity,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<bool, Error> {
    let service = tx.service(id).filter(|service| has_updates(service));
    let service = service.filter(|service| UpdateBasis::of(service) == planned.basis);
    let Some(service) = service.cloned() else { return Ok(true) };
    let next = match &planned.step {
        step @ UpdateStep::Replace { .. } => {
            return replace(tx, &service, step, capacity, now, random);
        }
        UpdateStep::Move(instances) => {
            return apply_moves(tx, &service, instances, capacity, now, random);
        }
        UpdateStep::Drain(instances) => {
            return apply_drain(tx, &service, instances, capacity, now, random);
        }
        UpdateStep::Canary(step) => {
            return canary::steps::apply(tx, &service, step, capacity, now, random);
        }
        UpdateStep::Pause(reason) => paused(&service, reason.clone()),
        UpdateStep::RollBack(reason) => rolled_back(tx, &service, reason.clone(), now),
        UpdateStep::Complete => completed(tx, &service, now),
    };
    write_service(tx, next, capacity)
}

/// Stores a changed service. Returns false if the transaction has no capacity for it.
pub(crate) fn write_service(
    tx: &mut Transaction,
    service: Service,
    capacity: &mut TransactionCapacity,
) -> Result<bool, Error> {
    if !capacity.reserve_bytes(wire::Service::from(&service).encoded_len()) {
        return Ok(false);
    }
    tx.update(service)?;
    Ok(true)
}

/// Replaces as many of the instances as fit into the transaction. The first one also starts the
/// update.
fn replace(
    tx: &mut Transaction,
    service: &Arc<Service>,
    step: &UpdateStep,
    capacity: &mut TransactionCapacity,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<bool, Error> {
    let UpdateStep::Replace { instances, created_max, stopped_first } = step else {
        return Ok(true);
    };
    let mut created = 0;
    let policy = UpdatePolicy::in_effect(tx, service);
    let (changes, written_before) = (instances.iter(), tx.len());
    let changes = changes.filter_map(|instance| change(tx, service, &policy, instance));
    let changes: Vec<_> = changes
        .filter(|change| {
            let begins = change.new.as_ref().is_some_and(|new| new.was_first_attempt.is_none());
            created += usize::from(begins);
            !begins || created <= *created_max
        })
        .collect();
    if changes.is_empty() {
        return Ok(true);
    }
    if let Some(started) = started(service, now)
        && !write_service(tx, started, capacity)?
    {
        return Ok(false);
    }
    let Some(service) = tx.service(&service.id).cloned() else { return Ok(true) };
    let template = TaskTemplate::new(tx, &service, newest(tx, &service), now);
    for change in changes {
        let new = change.new.map(|new| {
            let id = TaskId::random(random);
            let task = template.task(id, change.instance, new.desired_state, now);
            Arc::new(new.complete(task, tx, &service, change.instance))
        });
        if !write_tasks(tx, change.changed, new, capacity)? {
            break;
        }
    }
    if let Some(service) = with_stopped_first(&service, *stopped_first) {
        // Without capacity for the message, the tasks still stop.
        write_service(tx, service, capacity)?;
    }
    Ok(tx.len() > written_before)
}

/// Writes the changes of one instance. Returns false if the transaction has no capacity for them.
pub(super) fn write_tasks(
    tx: &mut Transaction,
    changed: Vec<Arc<Task>>,
    new: Option<Arc<Task>>,
    capacity: &mut TransactionCapacity,
) -> Result<bool, Error> {
    if !capacity.reserve(changed.iter().chain(&new).map(AsRef::as_ref)) {
        return Ok(false);
    }
    changed.into_iter().try_for_each(|task| tx.update(task))?;
    new.into_iter().try_for_each(|task| tx.create(task))?;
    Ok(true)
}

/// What an instance needs according to the speculative state.
fn change<'i>(
    view: &View,
    service: &Service,
    policy: &UpdatePolicy,
    instance: &'i Instance,
) -> Option<InstanceReplacement<'i>> {
    let tasks = instance.tasks(view, &service.id);
    let phase = classify(view, service, policy, instance, &tasks)?.phase;
    let (mut old, new): (Vec<_>, Vec<_>) =
        updatable(&tasks).into_iter().partition(|task| is_outdated(view, service, task));

    // The old task that is most worth keeping comes first.
    old.sort_by_key(|task| (!takes_connections(task), only_pulls(task), creation_order(task)));
    let runs = old.first().is_some_and(|task| is_wanted(task) && takes_connections(task));
    let pulls_first = runs && needs_image(service) && !injected_bug!(StopsWithoutImage);
    let with_state = |tasks: &[&Arc<Task>], to| -> Vec<_> {
        tasks.iter().filter_map(|task| with_desired_state(task, to)).collect()
    };

    let (changed, new) = match phase {
        UpdatePhase::Outdated(_) if !is_paused(service) => {
            let starts_first = policy.order == UpdateOrder::StartFirst;
            // One old task stays until the new one runs or has its image, if possible one that runs.
            // A task that only pulls serves nothing, and would later start with its outdated spec.
            let can_serve = old.first().is_some_and(|task| !only_pulls(task));
            let keeps_one =
                (starts_first || pulls_first) && can_serve && !injected_bug!(OldTaskStopsFirst);
            let desired_state =
                if pulls_first && !starts_first { PULLING } else { TaskState::READY };
            let surplus = if keeps_one { &old[1..] } else { &old[..] };
            let stopped = with_state(surplus, TaskState::SHUTDOWN);
            let succeeds_running = starts_first && runs && is_serving(old[0]);
            (stopped, Some(NewTask { desired_state, was_first_attempt: None, succeeds_running }))
        }
        // The new task would start as soon as it had room, so one that only pulls takes its place.
        UpdatePhase::Overlapping { lacks_room: true } if pulls_first => {
            let was_first_attempt = new.first().map(|task| task.first_attempt);
            let pulling =
                NewTask { desired_state: PULLING, was_first_attempt, succeeds_running: false };
            (with_state(&new, TaskState::REMOVE), Some(pulling))
        }
        UpdatePhase::Overlapping { .. } => {
            let pulling: Vec<_> = new.into_iter().filter(|task| only_pulls(task)).collect();
            (
                [with_state(&old, TaskState::SHUTDOWN), with_state(&pulling, TaskState::READY)]
                    .concat(),
                None,
            )
        }
        UpdatePhase::Outdated(_) | UpdatePhase::Starting { .. } | UpdatePhase::Replaced => {
            return None;
        }
    };
    Some(InstanceReplacement { instance, changed, new })
}

/// The task with which new ones share their spec, if possible one that the update has already
/// created.
pub(super) fn newest<'v>(view: &'v View, service: &Service) -> Option<&'v Arc<Task>> {
    let tasks = view.tasks_of_service(&service.id).filter(|task| is_wanted(task));
    tasks.take(TEMPLATES_MAX).max_by_key(|task| creation_order(task))
}

/// The service at the start of an update; `None` if one is in progress or paused. A task can become
/// outdated after an update has completed, for example when its paused node becomes active. Another
/// update of the same kind then replaces it, and counts its own failures.
fn started(service: &Service, now: Timestamp) -> Option<Service> {
    let is_numbered = service.update_iteration != 0;
    if is_paused(service) || is_in_progress(service) && is_numbered {
        return None;
    }
    let (state, kind) = if is_rollback(service) {
        (UpdateState::RollbackStarted, Kind::RollingBack)
    } else {
        (UpdateState::Updating, Kind::Updating)
    };
    let is_first = update_state(service) == UpdateState::Unknown && is_numbered;
    let update_iteration =
        if is_first { service.update_iteration } else { next_iteration(service) };
    let status = UpdateStatus::new(state, kind.into(), Some(now));
    Some(Service { update_status: Some(status), update_iteration, ..service.clone() })
}

/// The service with another state and reason of its update, which keeps its start time.
pub(super) fn with_status(service: &Service, state: UpdateState, reason: UpdateReason) -> Service {
    let started_at = service.update_status.as_ref().and_then(|status| status.started_at);
    let status = UpdateStatus::new(state, reason, started_at);
    Service { update_status: Some(status), ..service.clone() }
}

fn paused(service: &Service, reason: UpdateReason) -> Service {
    let is_rollback = is_rollback(service);
    let state = if is_rollback { UpdateState::RollbackPaused } else { UpdateState::Paused };
    with_status(service, state, reason)
}

/// The service at the end of its update or rollback.
fn completed(view: &View, service: &Service, now: Timestamp) -> Service {
    let service = &with_final_stable_spec(view, service, now);

    let mut service = if is_rollback(service) {
        with_status(service, UpdateState::RollbackCompleted, Kind::RollbackCompleted.into())
    } else {
        with_status(service, UpdateState::Completed, Kind::UpdateCompleted.into())
    };
    if let Some(status) = &mut service.update_status {
        status.completed_at = Some(now);
    }
    service
}

/// Returns the service as it begins to roll back to its stable spec, the last one known to work. Pauses the
/// update instead if that spec is missing, needs a removed object, or claims the HTTP host of another
/// service.
pub(super) fn rolled_back(
    view: &View,
    service: &Service,
    mut reason: UpdateReason,
    now: Timestamp,
) -> Service {
    let Some((version, mut spec)) = rollback_target(service) else {
        return paused(service, reason);
    };
    if let Some(removed) = removed_reference(view, &spec) {
        reason.remarks.push(format!("no rollback, because its spec needs the removed {removed}"));
        return paused(service, reason);
    }
    if let Some(taken) = taken_host(view, service, &spec) {
        reason.remarks.push(format!("no rollback, because {taken}"));
        return paused(service, reason);
    }

    project_specs::restore(view, Some(service), &mut spec);

    if let Some(kept) = restriction::keep(&service.spec.http, &mut [&mut spec]).first() {
        reason.remarks.push(kept.message.clone());
    }
    if let Some(kept) = isolation::keep(&service.spec, &mut spec) {
        reason.remarks.push(kept.message);
    }

    let spec = if injected_bug!(RollbackKeepsSpec) { service.spec.clone() } else { spec.into() };
    let mut restored = Service {
        spec,
        spec_version: Some(version),
        previous_spec: None,
        previous_spec_version: None,
        update_iteration: next_iteration(service),
        ..with_status(service, UpdateState::RollbackStarted, reason)
    };
    restored.mark_current_stable();
    Service { history: history(service, &restored, now), ..restored }
}

/// Adds to the status how many old tasks stop before the new ones start although the order is
/// START_FIRST. `None` until the number has doubled, because each write contains both specs and the
/// history of the service.
fn with_stopped_first(service: &Service, count: usize) -> Option<Service> {
    let stored = service.update_status.as_ref().map(UpdateStatus::reason).unwrap_or_default();
    let stopped_first = count as u64;
    if stopped_first < stored.stopped_first.saturating_mul(2).max(1) {
        return None;
    }

    // The number takes the place of the remarks: release 0.6 looks for it in the second clause.
    let reason = UpdateReason { stopped_first, remarks: Vec::new(), ..stored };
    Some(with_status(service, update_state(service), reason))
}

#[cfg(test)]
mod tests {
    use protocol::{swarm::Sticky, wire::task_spec::Runtime};

    use super::*;

    /// Returns the spec of the only writer of a volume.
    fn database(rollback_order: UpdateOrder) -> wire::ServiceSpec {
        let mut mount = wire::Mount { source: "data".into(), ..Default::default() };
        mount.set_type(wire::mount::Type::Volume);
        let container = wire::ContainerSpec { mounts: vec![mount], ..Default::default() };
        let runtime = Some(Runtime::Container(container));
        let mut task = wire::TaskSpec { runtime, ..Default::default() };
        task.placement.get_or_insert_default().set_sticky(Sticky::Require);

        wire::ServiceSpec {
            annotations: Some(wire::Annotations::default()),
            task: Some(task),
            rollback: Some(wire::UpdateConfig {
                order: rollback_order.into(),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    #[test]
    fn automatic_rollback_keeps_a_single_writer_stop_first() {
        let spec = Some(database(UpdateOrder::StopFirst));
        let mut service = Service::from(wire::Service { spec, ..Default::default() });
        service.spec_version = Some(2);
        service.set_stable(1, Some(database(UpdateOrder::StartFirst)));

        let restored =
            rolled_back(&View::default(), &service, Kind::RolledBack.into(), Timestamp::default());

        assert_eq!(restored.spec_version, Some(1));
        assert!(!restored.spec.has_start_first_order());
    }

    #[test]
    fn automatic_rollback_does_not_return_to_the_node_that_the_volume_has_left() {
        let mut present = database(UpdateOrder::StopFirst);
        present.mode =
            Some(wire::service_spec::Mode::Replicated(wire::ReplicatedService { replicas: 1 }));
        let annotations = present.annotations.get_or_insert_default();
        annotations.name = "shop_db".into();
        annotations.labels.insert(rollout::NAMESPACE_LABEL.into(), "shop".into());
        let volume = present.container().unwrap().mounts[0].source.clone();

        let mut earlier = present.clone();
        earlier.add_pin("n1");
        let mut service =
            Service::from(wire::Service { spec: Some(present), ..Default::default() });
        service.spec_version = Some(2);
        service.set_stable(1, Some(earlier));

        let mut record = protocol::swarm::ProjectRecord::default();
        record.former_homes.insert("shop_db".into(), "n1".into());
        let binding = protocol::swarm::VolumeBinding { node_id: "n2".into(), ..Default::default() };
        let mut tx = Transaction::begin(&View::default());
        tx.put_project("shop", &record).unwrap();
        tx.put_state(&actors_placement::bindings::key(&volume, "shop_db.1"), &binding).unwrap();

        let restored = rolled_back(&tx, &service, Kind::RolledBack.into(), Timestamp::default());

        assert_eq!(restored.spec.pins().count(), 0);
    }
}
