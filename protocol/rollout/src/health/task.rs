//! The condition of one task. Its state alone does not tell: a RUNNING task can have a dead container, a node that is
//! down, or a route that does not reach it.

use protocol::{
    objects,
    reason::StatusReason,
    wire::{Task, TaskState},
};

use crate::object::task::is_wanted;

/// How a task is doing, whatever its desired state is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskCondition<'t> {
    /// Something keeps its program from starting.
    Waiting(Obstacle<'t>),
    /// It is on its way, and nothing is known to hold it up.
    Starting,
    /// It runs, has passed its health check, and its routes reach it.
    Serving,
    /// Its program has started, and does not serve.
    Unready(Obstacle<'t>),
    /// It has exited with 0.
    Completed,
    /// It has ended with an error, or was rejected.
    Failed,
    /// The cluster has ended it, or has given it up in favour of another node.
    Stopped,
    /// Its node is down or removed, and has reported no end.
    Lost,
}

/// What keeps a task from serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Obstacle<'t> {
    pub kind: ObstacleKind,
    /// The error in the status of the task.
    pub message: &'t str,
}

/// The kinds of obstacles that waits and updates tell apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObstacleKind {
    /// The task has no node or no address.
    Placement,
    /// Its node cannot prepare or start it yet.
    Preparation,
    /// It has not passed its first health check.
    HealthCheck,
    /// It has not opened any port for its routes yet, or not all ports of its group.
    NoListener,
    /// It has had its start, and a route does not reach it.
    Route,
    /// Its container is dead, and its engine has yet to tell the exit code.
    DeadContainer,
    /// Its container has ended, and its node will start it again.
    BetweenStarts,
    /// Its container runs again, and has yet to pass the checks of a start.
    Restarted,
    /// Its container fails its health checks, and its node lets it run.
    Unhealthy,
    /// Its node is stopping its container, although the task should run.
    Stopping,
}

impl<'t> TaskCondition<'t> {
    /// Returns the condition that the last report of a task shows. See [`Self::on_lost_node`].
    pub fn of(task: &'t Task) -> Self {
        match &task.status {
            Some(_) if task.is_abandoned() => Self::Stopped,
            Some(status) if status.is_being_stopped_by_node() => {
                Self::unready(ObstacleKind::Stopping, &status.err)
            }
            Some(status) if status.is_unhealthy() => {
                Self::unready(ObstacleKind::Unhealthy, &status.err)
            }
            Some(status) => Self::of_status(status.state(), &status.err, status.error_reason()),
            None => Self::Starting,
        }
    }

    /// The same for a task of the store.
    pub fn of_stored(task: &'t objects::Task) -> Self {
        if task.is_abandoned() {
            return Self::Stopped;
        }
        if task.is_being_stopped_by_node() {
            return Self::unready(ObstacleKind::Stopping, &task.status.err);
        }
        if task.is_unhealthy() {
            return Self::unready(ObstacleKind::Unhealthy, &task.status.err);
        }

        let state = TaskState::try_from(task.status.state.number()).unwrap_or_default();
        Self::of_status(state, &task.status.err, task.status.err.reason())
    }

    fn unready(kind: ObstacleKind, message: &'t str) -> Self {
        Self::Unready(Obstacle { kind, message })
    }

    /// Returns the condition of a task from its status alone: its `state`, its error `message` (empty without an
    /// error), and the typed `reason` for that error. For a task that has ended, only the state counts.
    ///
    /// These three do not show that a task is unhealthy or that its node is stopping it. [`Self::of`] checks that
    /// too.
    pub fn of_status(state: TaskState, message: &'t str, reason: StatusReason) -> Self {
        let waiting = |kind| Self::Waiting(Obstacle { kind, message });

        // The state decides, unless the reason names a more exact obstacle below.
        let by_state = match state {
            TaskState::Complete => return Self::Completed,
            TaskState::Failed | TaskState::Rejected => return Self::Failed,
            TaskState::Shutdown | TaskState::Remove | TaskState::Orphaned => return Self::Stopped,

            // A running task serves even if it has an error message, unless the reason below says otherwise.
            TaskState::Running => Self::Serving,
            _ if message.is_empty() => Self::Starting,
            TaskState::New | TaskState::Pending => waiting(ObstacleKind::Placement),
            TaskState::Assigned
            | TaskState::Accepted
            | TaskState::Preparing
            | TaskState::Ready
            | TaskState::Starting => waiting(ObstacleKind::Preparation),
        };

        // A task reaches RUNNING only after it has passed the checks of its start, such as its first health check.
        let has_been_ready = state == TaskState::Running;
        let unready = |kind| Self::unready(kind, message);

        match reason {
            StatusReason::BetweenStarts => waiting(ObstacleKind::BetweenStarts),
            StatusReason::Restarted => unready(ObstacleKind::Restarted),
            StatusReason::DeadContainer => unready(ObstacleKind::DeadContainer),
            StatusReason::WrongTarget => unready(ObstacleKind::Route),
            // A closed port is normal while a program starts. Later it means that a route leads nowhere.
            StatusReason::NoListener if has_been_ready => unready(ObstacleKind::Route),
            StatusReason::NoListener => unready(ObstacleKind::NoListener),
            StatusReason::HealthCheck if !has_been_ready => unready(ObstacleKind::HealthCheck),
            // These reasons add nothing to what the state says.
            StatusReason::HealthCheck
            | StatusReason::Other
            | StatusReason::Pulled
            | StatusReason::Evicted
            | StatusReason::DiskFailed
            | StatusReason::Stalled
            | StatusReason::Abandoned
            | StatusReason::DataLeft
            | StatusReason::DataAwaited
            | StatusReason::Waiting
            | StatusReason::NoAddress
            | StatusReason::Unplaced
            | StatusReason::NoVolume
            | StatusReason::ProgramExit
            | StatusReason::OutOfMemory
            | StatusReason::PreStopFailed => by_state,
        }
    }

    /// Returns the condition of a task whose node is down or removed. Of its last report, only an end still holds.
    #[must_use]
    pub fn on_lost_node(self) -> Self {
        if self.has_ended() { self } else { Self::Lost }
    }

    /// Whether the task does its work.
    pub fn is_serving(self) -> bool {
        self == Self::Serving
    }

    /// Whether the task will never run again.
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Completed | Self::Failed | Self::Stopped)
    }

    /// Whether the task has ended although nothing has stopped it.
    pub fn has_ended_by_itself(self) -> bool {
        matches!(self, Self::Completed | Self::Failed)
    }

    /// Whether this kind of obstacle keeps the task from serving.
    pub fn is_held_by(self, kind: ObstacleKind) -> bool {
        matches!(self, Self::Waiting(obstacle) | Self::Unready(obstacle) if obstacle.kind == kind)
    }

    /// Whether the program of the task is known to run, even if it does not serve.
    pub fn is_alive(self) -> bool {
        let has_started = matches!(self, Self::Serving | Self::Unready(_));
        has_started && !self.is_held_by(ObstacleKind::DeadContainer)
    }
}

/// Whether a task that should run has been ready, and now fails its health checks.
pub fn has_turned_unhealthy(task: &Task) -> bool {
    let Some(status) = &task.status else { return false };
    let was_ready = status.state() == TaskState::Running && !status.is_restarting();

    is_wanted(task) && was_ready && status.is_unhealthy()
}

#[cfg(test)]
mod tests {
    use protocol::{
        http::readiness,
        swarm::{StopReason, container_restarts::Phase},
        wire::{ContainerStatus, TaskStatus, task_status::RuntimeStatus},
    };

    use super::*;

    #[test]
    fn running_task_serves_despite_a_remark() {
        assert!(
            TaskCondition::of_status(TaskState::Running, "its name is taken", StatusReason::Other)
                .is_serving()
        );
    }

    fn running_with(container: ContainerStatus) -> Task {
        let status = TaskStatus {
            state: TaskState::Running.into(),
            runtime_status: Some(RuntimeStatus::Container(container)),
            ..Default::default()
        };
        Task { status: Some(status), ..Default::default() }
    }

    #[test]
    fn unhealthy_task_is_alive_and_does_not_serve() {
        let task = running_with(ContainerStatus { is_unhealthy: true, ..Default::default() });

        assert!(TaskCondition::of(&task).is_held_by(ObstacleKind::Unhealthy));
        assert!(TaskCondition::of(&task).is_alive());
    }

    #[test]
    fn task_does_not_serve_while_its_node_stops_it() {
        let stop_reason = StopReason::Unhealthy.into();
        let task = running_with(ContainerStatus { stop_reason, ..Default::default() });

        assert!(TaskCondition::of(&task).is_held_by(ObstacleKind::Stopping));
    }

    #[test]
    fn running_task_with_a_dead_container_is_not_alive() {
        assert!(
            !TaskCondition::of_status(TaskState::Running, "dead", StatusReason::DeadContainer)
                .is_alive()
        );
    }

    #[test]
    fn closed_port_is_a_slow_start_at_first_and_a_broken_route_later() {
        let error = readiness::explain_refusal(80, &[]);

        let starting = TaskCondition::of_status(TaskState::Starting, &error, error.reason());
        let running = TaskCondition::of_status(TaskState::Running, &error, error.reason());

        assert!(starting.is_held_by(ObstacleKind::NoListener));
        assert!(running.is_held_by(ObstacleKind::Route));
    }

    #[test]
    fn lost_node_leaves_only_an_end_valid() {
        assert_eq!(TaskCondition::Serving.on_lost_node(), TaskCondition::Lost);
        assert_eq!(TaskCondition::Failed.on_lost_node(), TaskCondition::Failed);
    }

    #[test]
    fn restarting_task_does_not_serve_and_is_alive_only_after_its_start() {
        for (phase, is_alive) in [(Phase::Waiting, false), (Phase::Started, true)] {
            let restarts =
                protocol::swarm::ContainerRestarts { phase: phase.into(), ..Default::default() };
            let container =
                ContainerStatus { restarts: Some(restarts.into()), ..Default::default() };
            let mut task = running_with(container);
            task.status = task.status.map(TaskStatus::with_restart_summary);

            let condition = TaskCondition::of(&task);

            assert!(!condition.is_serving());
            assert_eq!(condition.is_alive(), is_alive);
        }
    }
}
