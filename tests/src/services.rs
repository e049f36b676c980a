//! What services ask of their tasks, as the checkers understand it. This is a second, simpler
//! version of the rules in `actors`, so that a mistake there is noticed here.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use actors::store::View;
use protocol::{
    constraint::Constraint,
    id::{NodeId, ServiceId},
    image::is_host,
    objects::{Node, Service, Task, TaskState, unix_nanos},
    wire::{
        TaskSpec, UpdateConfig,
        node_spec::Availability,
        node_status::State,
        restart_policy::RestartCondition,
        service_spec::Mode,
        task_spec::Runtime,
        update_config::{FailureAction, UpdateOrder},
        update_status::UpdateState,
    },
};

/// How many log entries can follow a change before the control loops know of it: their transactions
/// in flight, and those that they have prepared.
const IN_FLIGHT_MAX: u64 = 100;

/// How long the end of a new task is a failure, if the spec does not say so.
const MONITOR_DEFAULT: i64 = 5_000_000_000;

/// The update iteration of tasks that have replaced others which had to leave their nodes.
pub const MOVED: u32 = u32::MAX;

/// A position that one task after the other fills: a slot of a service, or a node.
pub type Instance = (ServiceId, u64, NodeId);

/// The settings of an update or a rollback. Times are in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct UpdateSettings {
    /// How many instances may be in transition at once.
    pub parallelism: u64,
    /// How long an instance is in transition after its new task runs.
    pub delay: i64,
    /// How long after its start the end of a new task is a failure.
    pub monitor: i64,
    /// Whether the old task stops before the new one starts.
    pub order: UpdateOrder,
    /// The consequence of too many failures.
    pub failure_action: FailureAction,
    /// The tolerated share of failures.
    pub max_failure_ratio: f32,
}

impl UpdateSettings {
    /// The settings that apply to a service now.
    pub fn of(service: &Service) -> Self {
        let spec = &service.spec;
        let config = if is_rollback(service) { spec.rollback } else { spec.update };
        let config = config.unwrap_or(UpdateConfig { parallelism: 1, ..UpdateConfig::default() });
        let delay = nanoseconds(config.delay.as_ref()).unwrap_or_default();
        Self {
            parallelism: if config.parallelism == 0 { u64::MAX } else { config.parallelism },
            delay,
            monitor: nanoseconds(config.monitor.as_ref()).unwrap_or(MONITOR_DEFAULT).max(delay),
            order: config.order(),
            failure_action: config.failure_action(),
            max_failure_ratio: config.max_failure_ratio,
        }
    }
}

/// A stored duration in nanoseconds.
pub fn nanoseconds(duration: Option<&prost_types::Duration>) -> Option<i64> {
    let duration = Duration::try_from(*duration?).ok()?;
    i64::try_from(duration.as_nanos()).ok()
}

/// The state of the update of a service.
pub fn update_state(service: &Service) -> UpdateState {
    service.update_status.as_ref().map_or(UpdateState::Unknown, |status| status.state())
}

/// Whether the last update of a service was a rollback.
pub fn is_rollback(service: &Service) -> bool {
    let rollback =
        [UpdateState::RollbackStarted, UpdateState::RollbackPaused, UpdateState::RollbackCompleted];
    rollback.contains(&update_state(service))
}

/// Whether the tasks of a service complete.
pub fn is_job(service: &Service) -> bool {
    matches!(service.spec.mode, Some(Mode::ReplicatedJob(_) | Mode::GlobalJob(_)))
}

/// Whether a service has one task on each node.
pub fn is_global(service: &Service) -> bool {
    matches!(service.spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)))
}

/// Whether a task should run, complete, or wait for its start.
pub fn is_wanted(task: &Task) -> bool {
    task.desired_state <= TaskState::COMPLETE
}

/// Whether a task should run or complete now.
pub fn is_started(task: &Task) -> bool {
    (TaskState::RUNNING..=TaskState::COMPLETE).contains(&task.desired_state)
}

/// Whether a task may only pull its image, because the one that it replaces still runs.
pub fn only_pulls(task: &Task) -> bool {
    task.desired_state == TaskState::PREPARING
}

/// Whether the tasks of a service have an image.
pub fn has_containers(service: &Service) -> bool {
    service.task_spec().is_some_and(is_container)
}

/// Whether a task with this spec has an image.
pub fn is_container(spec: &TaskSpec) -> bool {
    matches!(&spec.runtime, Some(Runtime::Container(container)) if !is_host(&container.image))
}

/// Whether a task belongs to the current iteration of its job, or to no job.
pub fn is_current(service: &Service, task: &Task) -> bool {
    let iteration = service.job_status.and_then(|status| status.job_iteration);
    let iteration = iteration.map_or(0, |version| version.index);
    !is_job(service) || task.job_iteration.as_deref() == Some(&iteration)
}

/// Whether the current update of a service has created a task.
pub fn is_of_update(service: &Service, task: &Task) -> bool {
    task.update_iteration != 0 && task.update_iteration == service.update_iteration
}

/// Whether a task certainly does not match the spec of its service. Another placement alone does
/// not count: it depends on the node whether such a task may stay.
pub fn is_outdated(service: &Service, task: &Task) -> bool {
    let without_placement = |spec: &TaskSpec| TaskSpec { placement: None, ..spec.clone() };
    let asked = service.task_spec().map(without_placement).unwrap_or_default();
    without_placement(&task.spec) != asked
}

/// The position that a task fills.
pub fn instance(view: &View, task: &Task) -> Instance {
    let service = view.service(&task.service_id);
    let is_on_node = service.is_some_and(|service| is_global(service));
    let node = if is_on_node { task.node_id.clone() } else { NodeId::default() };
    (task.service_id.clone(), task.slot, node)
}

/// The other tasks of an instance.
pub fn others<'v>(view: &'v View, task: &Task) -> Vec<&'v Arc<Task>> {
    let place = instance(view, task);
    let tasks = view.tasks_in_slot(&task.service_id, task.slot);
    tasks.filter(|other| other.id != task.id && instance(view, other) == place).collect()
}

/// The instances of a service without a task that should run, because the restart policy allows no
/// other.
pub fn ended_for_good(view: &View, service: &Service) -> BTreeSet<Instance> {
    let tasks = view.tasks_of_service(&service.id).filter(|task| is_current(service, task));
    let (wanted, ended): (Vec<_>, Vec<_>) = tasks.partition(|task| is_wanted(task));
    let wanted: BTreeSet<_> = wanted.into_iter().map(|task| instance(view, task)).collect();
    let ended = ended.into_iter().filter(|task| {
        task.desired_state == TaskState::SHUTDOWN && has_limited_restarts(&task.spec)
    });
    let ended = ended.map(|task| instance(view, task));
    ended.filter(|instance| !wanted.contains(instance)).collect()
}

/// Whether a restart policy can leave an instance without a task.
pub fn has_limited_restarts(spec: &TaskSpec) -> bool {
    spec.restart.as_ref().is_some_and(|restart| {
        restart.condition() != RestartCondition::Any || restart.max_attempts > 0
    })
}

/// Whether a node satisfies the constraints of a spec.
pub fn satisfies(spec: Option<&TaskSpec>, node: &Node) -> bool {
    let placement = spec.and_then(|spec| spec.placement.as_ref());
    let constraints = placement.map_or(&[][..], |placement| &placement.constraints);
    let constraints = Constraint::parse_all(constraints).expect("the control API checks them");
    constraints.iter().all(|constraint| constraint.matches(node))
}

/// Whether a node can keep the tasks of a service.
pub fn may_run(service: &Service, node: &Node) -> bool {
    node.status.state() != State::Down
        && node.spec.availability() != Availability::Drain
        && satisfies(service.task_spec(), node)
}

/// Whether a running task of a replicated service has to move to another node: its node is drained,
/// or the operator has asked for it.
pub fn must_leave(view: &View, service: &Service, task: &Task) -> bool {
    let node = view.node(&task.node_id).filter(|node| node.status.state() != State::Down);
    matches!(service.spec.mode, Some(Mode::Replicated(_)))
        && is_wanted(task)
        && task.status.state == TaskState::RUNNING
        && node
            .is_some_and(|node| task.must_move || node.spec.availability() == Availability::Drain)
}

/// Whether a running task on a drained node stops only in its turn, although its service has the
/// order STOP_FIRST.
pub fn stops_in_turn(service: &Service, task: &Task, node: &Node) -> bool {
    let has_pace = service
        .spec
        .update
        .is_some_and(|update| update.order() == UpdateOrder::StopFirst && update.parallelism > 0);
    let condition = task.spec.restart.map(|restart| restart.condition());
    has_pace
        && node.spec.paced_drain
        && node.spec.availability() == Availability::Drain
        && condition != Some(RestartCondition::None)
}

/// Whether a node responds and accepts new tasks.
pub fn is_healthy(node: &Node) -> bool {
    node.status.state() == State::Ready && node.spec.availability() == Availability::Active
}

/// Whether a node may get a new task of a global service.
pub fn accepts(service: &Service, node: &Node) -> bool {
    may_run(service, node) && node.spec.availability() == Availability::Active
}

/// Whether a node has changed so recently that a control loop may have decided without knowing it.
pub fn has_just_changed(view: &View, node: &Node) -> bool {
    view.index() < node.meta.version + IN_FLIGHT_MAX
}

/// When a task was created, in nanoseconds since 1970.
pub fn created_at(task: &Task) -> i64 {
    task.meta.created_at.as_ref().map_or(0, unix_nanos)
}

/// When the status of a task was last written, in nanoseconds since 1970.
pub fn ended_at(task: &Task) -> i64 {
    let time = task.status.applied_at.as_ref().or(task.status.timestamp.as_ref());
    time.map_or(i64::MIN, unix_nanos)
}
