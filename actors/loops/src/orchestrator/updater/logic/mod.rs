//! What an update does with one instance of a service. All of it is derived from the store, so that
//! a new leader continues where the previous one stopped.

pub(super) mod apply;
pub(super) mod canary;
pub(super) mod drains;
pub(super) mod events;
pub(super) mod moves;
pub(super) mod policy;
pub(super) mod progress;
pub(super) mod service_update;
pub(super) mod stable;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use actors_placement::{
    pull::{has_image, needs_image, only_pulls},
    scheduler::fits_in_place_of,
    spec::is_dirty,
};
use actors_state::store::View;
use protocol::{
    id::{ServiceId, TaskId},
    objects::{Service, Task, TaskState, Volume, unix_nanos},
    reason::StatusReason,
    wire::{Mount, update_config::UpdateOrder},
};
use rollout::health::{ObstacleKind, TaskCondition};

use self::{
    moves::MOVED,
    policy::{UpdatePolicy, has_updates, is_paused},
};
use super::super::{
    instance::{Instance, updatable},
    restart_policy::{should_restart, stop_grace_period},
    task::{
        accepts_global_tasks, creation_order, is_node_invalid, is_stopping, is_wanted, last_updated,
    },
};
use crate::orchestrator::task::{is_serving, takes_connections};

/// The state of one instance in an update.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InstanceState {
    pub(crate) phase: UpdatePhase,
    /// When an update last created a task here, or when that task ran or ended, in nanoseconds
    /// since 1970.
    pub(crate) moved_at: Option<i64>,
    /// How long after that the instance counts as in transition.
    pub(crate) holds: Duration,
    /// Whether the current update has replaced the instance or still has to.
    pub(crate) is_counted: bool,
    /// The task of the current update that failed last, with the time of its end.
    pub(crate) failure: Option<(i64, TaskId)>,
}

/// How far an instance is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpdatePhase {
    /// All its tasks are outdated.
    Outdated(OutdatedState),
    /// Its new task has not run yet.
    Starting {
        /// Whether no node has room for it.
        lacks_room: bool,
    },
    /// Outdated tasks beside the new one must stop.
    Overlapping {
        /// Whether they stop first because no node has room for the new one.
        lacks_room: bool,
    },
    /// Its new task has run, or has ended.
    Replaced,
}

/// The state of an instance with only outdated tasks. Updates replace them in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OutdatedState {
    /// None of them runs.
    Down,
    /// One of them runs.
    Running,
    /// They wait for room. The new task may wait as well, and must not hold up the others.
    Unplaced,
}

/// The phase, `moved_at` and `holds` of an [`InstanceState`].
type PhaseTimes = (UpdatePhase, Option<i64>, Duration);

/// The state of an instance with these tasks. `None` if it is free, or if no update has to do with
/// it.
pub(crate) fn classify(
    view: &View,
    service: &Service,
    policy: &UpdatePolicy,
    instance: &Instance,
    tasks: &[&Arc<Task>],
) -> Option<InstanceState> {
    let (old, new): (Vec<_>, Vec<_>) =
        updatable(tasks).into_iter().partition(|task| is_outdated(view, service, task));
    let (phase, moved_at, holds) = if old.is_empty() {
        replaced_phase(view, service, policy, tasks, &new)?
    } else if new.is_empty() {
        outdated_phase(view, service, policy, instance, tasks)?
    } else {
        overlapping_phase(view, service, policy, &old, &new)
    };
    let attempts = || tasks.iter().filter(move |task| is_of_update(service, task));
    let failed = attempts().filter(|task| failed_while_monitored(task, policy.monitor));
    Some(InstanceState {
        phase,
        moved_at,
        holds,
        is_counted: !old.is_empty() || attempts().next().is_some(),
        failure: failed.map(|task| (ended_at(task), task.id.clone())).max(),
    })
}

/// An instance without outdated tasks, if an update has created its task.
fn replaced_phase(
    view: &View,
    service: &Service,
    policy: &UpdatePolicy,
    tasks: &[&Arc<Task>],
    new: &[&Arc<Task>],
) -> Option<PhaseTimes> {
    let created = tasks.iter().filter(|task| ![0, MOVED].contains(&task.update_iteration));
    let created = created.max_by_key(|task| creation_order(task))?;
    if new.is_empty() || is_outdated(view, service, created) {
        return None;
    }
    // If a new task loses its node before it runs, the restart supervisor creates another one.
    let since = tasks.iter().filter(|task| creation_order(task) >= creation_order(created));
    // Other managers do not store since when a task runs.
    let has_run = |task: &Task| task.running_since != 0 || takes_connections(task);
    // The update must not go on to the next replica while a route does not reach this one.
    let has_served = |task: &Task| {
        has_run(task) && !TaskCondition::of_stored(task).is_held_by(ObstacleKind::Route)
    };
    let started = since.filter(|task| has_served(task) || has_failed(task));
    let Some(started) = started.min_by_key(|task| creation_order(task)) else {
        return Some(if new.iter().any(|task| is_wanted(task)) {
            let phase = UpdatePhase::Starting { lacks_room: false };
            (phase, created_at(created), Duration::ZERO)
        } else {
            (UpdatePhase::Replaced, Some(ended_at(created)), policy.delay)
        });
    };
    let moved_at = match started.running_since {
        0 => failed_at(started),
        running_since => running_since,
    };
    // A task that still stops has the resources that the next new task may need.
    let stopping = tasks.iter().filter(|task| is_stopping(view, task));
    let stopping = stopping.filter(|_| policy.order == UpdateOrder::StartFirst);
    let grace_period = stopping.map(|task| stop_grace_period(&task.spec)).max().unwrap_or_default();
    Some((UpdatePhase::Replaced, Some(moved_at), policy.delay.max(grace_period)))
}

/// An instance with only outdated tasks. `None` for a node that may not get another task.
fn outdated_phase(
    view: &View,
    service: &Service,
    policy: &UpdatePolicy,
    instance: &Instance,
    tasks: &[&Arc<Task>],
) -> Option<PhaseTimes> {
    if let Instance::Node(id) = instance
        && !view.node(id).is_some_and(|node| accepts_global_tasks(service, node))
    {
        return None;
    }
    let has_wanted =
        |is_meant: fn(&Task) -> bool| tasks.iter().any(|task| is_wanted(task) && is_meant(task));
    let phase = UpdatePhase::Outdated(if has_wanted(is_serving) {
        OutdatedState::Running
    } else if has_wanted(is_unplaced) {
        OutdatedState::Unplaced
    } else {
        OutdatedState::Down
    });
    let attempts = tasks.iter().filter(|task| is_of_update(service, task));
    let Some(last) = attempts.max_by_key(|task| creation_order(task)) else {
        return Some((phase, None, Duration::ZERO));
    };
    // A new task has ended beside the old one. Without another attempt the old one stays.
    let is_tried_again = !has_failed(last) || should_restart(last, tasks.iter().copied());
    let phase = if is_tried_again { phase } else { UpdatePhase::Replaced };
    Some((phase, Some(ended_at(last)), policy.delay))
}

/// An instance with outdated and new tasks.
fn overlapping_phase(
    view: &View,
    service: &Service,
    policy: &UpdatePolicy,
    old: &[&Arc<Task>],
    new: &[&Arc<Task>],
) -> PhaseTimes {
    let runs = new.iter().any(|task| takes_connections(task) && !has_failed(task));
    let unplaced = new.iter().find(|task| is_unplaced(task));
    let fits_instead = |task: &Task| old.iter().any(|old| fits_in_place_of(view, task, old));
    let awaits_image =
        !runs && needs_image(service) && old.iter().any(|task| takes_connections(task));
    let pulling = new.iter().find(|task| awaits_image && only_pulls(task));
    let phase = if let Some(task) = pulling {
        let is_pulled = has_image(task) && !is_node_invalid(view, &task.node_id);
        match (is_pulled || old.iter().any(|old| holds_up(view, old, task))) && !is_paused(service)
        {
            true => UpdatePhase::Overlapping { lacks_room: false },
            false => UpdatePhase::Starting { lacks_room: unplaced.is_some() },
        }
    } else if runs || (policy.order == UpdateOrder::StopFirst && !awaits_image) {
        UpdatePhase::Overlapping { lacks_room: false }
    } else if unplaced.is_some_and(|task| fits_instead(task)) {
        UpdatePhase::Overlapping { lacks_room: true }
    } else {
        UpdatePhase::Starting { lacks_room: unplaced.is_some() }
    };
    let moved_at = new.iter().filter_map(|task| created_at(task)).max();
    (phase, moved_at, Duration::ZERO)
}

/// Whether a task cannot get a node, and so cannot pull, before the old one has released its
/// address or its cluster volume.
fn holds_up(view: &View, old: &Task, new: &Task) -> bool {
    holds_address_in_full_network(old, new)
        || holds_fixed_address(old, new)
        || holds_needed_volume(view, old, new)
}

/// Whether the new task waits for a free address in a network to which the old one is attached.
fn holds_address_in_full_network(old: &Task, new: &Task) -> bool {
    let mut networks = old.networks.iter().filter_map(|attachment| attachment.network.as_ref());
    networks.any(|network| new.status.err.names_full_network(&network.id))
}

/// Whether the spec of the new task asks for an address that the old task has.
fn holds_fixed_address(old: &Task, new: &Task) -> bool {
    let is_requested = |held: &str| {
        let mut requested = new.spec.networks.iter().flat_map(|network| &network.addresses);
        requested.any(|address| without_prefix_length(address) == without_prefix_length(held))
    };

    let mut held = old.networks.iter().flat_map(|attachment| &attachment.addresses);
    held.any(|address| is_requested(address))
}

/// Returns `10.0.0.2` for `10.0.0.2/24`, so that both notations compare as equal.
fn without_prefix_length(address: &str) -> &str {
    address.split_once('/').map_or(address, |(ip, _length)| ip)
}

/// Whether the new task gets no node until the old task releases a cluster volume. False if the
/// scheduler's filters accept the new task on the old task's node once the old task is left out: the
/// new task can then take over there.
fn holds_needed_volume(view: &View, old: &Task, new: &Task) -> bool {
    let lacks_volume = is_unplaced(new) && new.status.err.names_missing_volume();
    let mut mounts = new.spec.container().into_iter().flat_map(|container| &container.mounts);

    lacks_volume
        && mounts.any(|mount| has_volume_for(view, old, mount))
        && !fits_in_place_of(view, new, old)
}

/// Whether a task has a cluster volume that could serve a mount of another task.
fn has_volume_for(view: &View, task: &Task, mount: &Mount) -> bool {
    task.volumes.iter().any(|attachment| {
        if attachment.source == mount.source {
            return true;
        }
        let volume = view.volume(&attachment.id.as_str().into());
        volume.is_some_and(|volume| is_named_by(volume, mount))
    })
}

/// Whether a mount asks for a volume, by its name or by its group.
fn is_named_by(volume: &Volume, mount: &Mount) -> bool {
    match mount.source.strip_prefix("group:") {
        Some(group) => volume.body.spec.as_ref().is_some_and(|spec| spec.group == group),
        None => volume.name() == mount.source,
    }
}

/// The instances whose tasks are all outdated, in the order of slots or node IDs.
pub fn outdated<'v>(view: &'v View, id: &ServiceId) -> impl Iterator<Item = Instance> + use<'v> {
    let service = view.service(id).filter(|service| has_updates(service));
    let tasks = service.into_iter().flat_map(|service| {
        view.tasks_of_service(&service.id).map(move |task| Instance::of(service, task))
    });
    let instances: BTreeSet<_> = tasks.collect();
    instances.into_iter().filter(move |instance| {
        service.is_some_and(|service| outdated_state(view, service, instance).is_some())
    })
}

/// The state of an instance that the update has yet to replace.
pub fn outdated_state(
    view: &View,
    service: &Service,
    instance: &Instance,
) -> Option<OutdatedState> {
    let tasks = instance.tasks(view, &service.id);
    match classify(view, service, &UpdatePolicy::in_effect(view, service), instance, &tasks)?.phase
    {
        UpdatePhase::Outdated(state) => Some(state),
        UpdatePhase::Starting { .. } | UpdatePhase::Overlapping { .. } | UpdatePhase::Replaced => {
            None
        }
    }
}

fn is_outdated(view: &View, service: &Service, task: &Task) -> bool {
    is_dirty(task, service, view.node(&task.node_id))
}

/// Whether no node can run a task at the moment.
fn is_unplaced(task: &Task) -> bool {
    task.status.state == TaskState::PENDING && !task.status.err.is_empty()
}

/// Whether the current update of the service has created a task. The spec is compared, too, because a
/// Docker manager drops the iteration of the service, which then begins again.
fn is_of_update(service: &Service, task: &Task) -> bool {
    task.update_iteration != 0
        && task.update_iteration == service.update_iteration
        && (task.spec_version == service.spec_version || service.task_spec() == Some(&task.spec))
}

/// Whether a task has ended although nothing has stopped it. It has not if its node was lost or no
/// longer fits it.
fn has_ended_itself(task: &Task) -> bool {
    TaskCondition::of_stored(task).has_ended_by_itself() && !is_rejected_for_node(task)
}

/// Whether a task has ended by itself, its container has and was restarted, or its container is unhealthy and kept.
fn has_failed(task: &Task) -> bool {
    has_ended_itself(task) || task.first_crash().is_some() || task.is_unhealthy()
}

/// Whether the constraint enforcer has rejected a task, before or after its start, or a node
/// whose disk is full or that makes no progress. Tasks that a node rejects for their own sake have other messages.
fn is_rejected_for_node(task: &Task) -> bool {
    matches!(task.status.message.reason(), StatusReason::Evicted | StatusReason::DiskFailed)
        || task.is_abandoned()
}

/// Whether a task has failed before it ran, or within `monitor` after that. Both times are those of
/// leaders. If another one with a clock that is behind has stored the end, it can be the earlier
/// time. It is unknown then how long the task ran, and a large difference is no failure.
fn failed_while_monitored(task: &Task, monitor: Duration) -> bool {
    if let Some(crash) = task.first_crash() {
        return crash.ready_time() <= monitor;
    }

    let ran = Duration::from_nanos(ended_at(task).abs_diff(task.running_since));
    has_failed(task) && (task.running_since == 0 || ran <= monitor)
}

/// When the status of a task was last written, in nanoseconds since 1970.
fn ended_at(task: &Task) -> i64 {
    i64::try_from(last_updated(task)).unwrap_or(i64::MIN)
}

/// When a task first failed. The status of one that its node restarts goes on changing.
fn failed_at(task: &Task) -> i64 {
    task.first_crash()
        .and_then(|crash| crash.at.as_ref())
        .map_or_else(|| ended_at(task), unix_nanos)
}

fn created_at(task: &Task) -> Option<i64> {
    task.meta.created_at.as_ref().map(unix_nanos)
}

fn nanoseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}
