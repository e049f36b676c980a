//! The state of a task in the words that Docker has for containers.

use clap::ValueEnum;
use prost_types::Timestamp;
use protocol::{
    reason::StatusReason,
    swarm::StopReason,
    wire::{Task, TaskState, TaskStatus},
};
use rollout::health::{ObstacleKind, TaskCondition};
use swarm_client::object::task::state;

use crate::text::human;

/// The states of containers under Compose.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ContainerState {
    Created,
    Running,
    Restarting,
    Exited,
}

impl ContainerState {
    pub(crate) fn of(task: &Task) -> Self {
        let condition = TaskCondition::of(task);
        if condition.has_ended() || task.is_stopped_outside() {
            Self::Exited
        } else if condition.is_held_by(ObstacleKind::BetweenStarts) {
            Self::Restarting
        } else if state(task) < TaskState::Starting || awaits_its_turn(task) {
            Self::Created
        } else {
            Self::Running
        }
    }
}

fn awaits_its_turn(task: &Task) -> bool {
    let is_waiting = task.message_reason() == StatusReason::Waiting;

    state(task) == TaskState::Starting && is_waiting && !task.has_process()
}

/// The fields that `docker compose ps --format` has for a container.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ContainerFields {
    pub(super) state: &'static str,
    /// Empty without a health check.
    pub(super) health: &'static str,
    pub(super) status: String,
    pub(super) exit_code: i32,
}

impl ContainerFields {
    pub(super) fn of(task: &Task, now: &Timestamp) -> Self {
        let exit_code = last_exit_code(task);
        let changed_at = task.status.as_ref().and_then(|status| status.timestamp).unwrap_or(*now);
        let age = age(&changed_at, now);
        let without_health = |state, status| Self { state, health: "", status, exit_code };

        match ContainerState::of(task) {
            ContainerState::Created => without_health("created", "Created".to_owned()),
            ContainerState::Restarting => {
                without_health("restarting", format!("Restarting ({exit_code}) {age} ago"))
            }
            ContainerState::Exited => {
                without_health("exited", format!("Exited ({exit_code}) {age} ago"))
            }
            ContainerState::Running => {
                let health = health(task);
                let status = match health {
                    "" => format!("Up {age}"),
                    "starting" => format!("Up {age} (health: starting)"),
                    verdict => format!("Up {age} ({verdict})"),
                };
                Self { state: "running", health, status, exit_code: 0 }
            }
        }
    }

    /// Returns the fields of a task whose node is down, so that no script takes its last report for true.
    pub(super) fn unknown() -> Self {
        Self { state: "unknown", health: "", status: "Unknown".to_owned(), exit_code: 0 }
    }
}

fn health(task: &Task) -> &'static str {
    let condition = TaskCondition::of(task);
    let container = task.status.as_ref().and_then(TaskStatus::container);
    let is_stopped_for_health = condition.is_held_by(ObstacleKind::Stopping)
        && container.is_some_and(|own| own.stop_reason() == StopReason::Unhealthy);
    let has_failed = condition.is_held_by(ObstacleKind::Unhealthy)
        || condition.is_held_by(ObstacleKind::HealthCheck)
        || is_stopped_for_health;
    let is_starting =
        state(task) < TaskState::Running || condition.is_held_by(ObstacleKind::Restarted);

    if has_failed {
        "unhealthy"
    } else if !task.has_health_check() {
        ""
    } else if is_starting {
        "starting"
    } else {
        "healthy"
    }
}

fn last_exit_code(task: &Task) -> i32 {
    let restarts = task.restarts().filter(|restarts| restarts.is_in_progress());
    if let Some(exit) = restarts.and_then(|restarts| restarts.last_exit.as_ref()) {
        return exit.code;
    }

    let container = task.status.as_ref().and_then(TaskStatus::container);
    container.map_or(0, |container| container.exit_code)
}

/// Returns a span such as `3 minutes`.
fn age(time: &Timestamp, now: &Timestamp) -> String {
    match human::relative(time, now).strip_suffix(" ago") {
        Some(span) => span.to_owned(),
        None => "Less than a second".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use protocol::{
        reason::{TURN_AWAITED, describe},
        wire::{self, task_status::RuntimeStatus},
    };

    use super::*;

    fn fields(state: TaskState, error: &str, container: wire::ContainerStatus) -> String {
        let status = TaskStatus {
            state: state.into(),
            err: error.to_owned(),
            timestamp: Some(Timestamp::default()),
            runtime_status: Some(RuntimeStatus::Container(container)),
            ..Default::default()
        };
        let task = Task { status: Some(status), ..Default::default() };

        let fields = ContainerFields::of(&task, &Timestamp { seconds: 5, nanos: 0 });
        format!("{}|{}|{}", fields.state, fields.health, fields.status)
    }

    #[test]
    fn only_a_container_with_a_check_has_a_health() {
        let checked = wire::ContainerStatus { has_health_check: true, ..Default::default() };
        let failure = describe(StatusReason::HealthCheck, "no peer");

        for (state, error, expected) in [
            (TaskState::Running, "", "running|healthy|Up 5 seconds (healthy)"),
            (TaskState::Starting, "", "running|starting|Up 5 seconds (health: starting)"),
            (TaskState::Starting, &failure, "running|unhealthy|Up 5 seconds (unhealthy)"),
        ] {
            assert_eq!(fields(state, error, checked.clone()), expected);
        }

        let stopping =
            wire::ContainerStatus { stop_reason: StopReason::Unhealthy.into(), ..checked };
        assert!(fields(TaskState::Running, "", stopping).starts_with("running|unhealthy"));
        assert_eq!(fields(TaskState::Running, "", Default::default()), "running||Up 5 seconds");
    }

    #[test]
    fn container_that_awaits_its_turn_does_not_run() {
        let status = TaskStatus {
            state: TaskState::Starting.into(),
            message: TURN_AWAITED.to_owned(),
            ..Default::default()
        };
        let task = Task { status: Some(status), ..Default::default() };

        assert_eq!(ContainerFields::of(&task, &Timestamp::default()).state, "created");
    }

    #[test]
    fn ended_container_has_its_exit_code() {
        let failed = wire::ContainerStatus { exit_code: 3, ..Default::default() };

        assert_eq!(fields(TaskState::Failed, "", failed), "exited||Exited (3) 5 seconds ago");
    }
}
