//! The badges of services, nodes and tasks: a colour and a word.

use protocol::{
    swarm::{NodeSummary, ServiceSummary, TaskSummary},
    wire::TaskState,
};
pub(crate) use swarm_client::health::Severity;
use swarm_client::{
    attention::node_health,
    health::{ServiceHealth, TaskCondition},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Health(pub(crate) Severity, pub(crate) &'static str);

impl Health {
    pub(crate) fn is_problem(self) -> bool {
        self.0.is_problem()
    }

    pub(crate) fn of_service(service: &ServiceSummary) -> Self {
        let health = ServiceHealth::of(service);
        Self(health.severity, health.label)
    }

    /// Names the state of the last update, if the service has had one.
    pub(crate) fn of_update(service: &ServiceSummary) -> Option<Self> {
        ServiceHealth::of_update(service).map(|update| Self(update.severity, update.label))
    }

    pub(crate) fn of_node(node: &NodeSummary) -> Self {
        let (severity, label) = node_health(node);
        Self(severity, label)
    }

    /// Returns the health of a task. The label is the task's state, except for a task that is lost, is unhealthy, is being stopped
    /// ("stopping") or is starting in place of a failed task ("restarting").
    pub(crate) fn of_task(task: &TaskSummary) -> Self {
        let state = task.state();
        let severity = match state {
            TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => Severity::Bad,
            TaskState::Complete | TaskState::Shutdown | TaskState::Remove => Severity::Off,
            _ if task.is_lost => return Self(Severity::Bad, "lost"),
            _ if task.desired_state() >= TaskState::Shutdown => {
                return Self(Severity::Off, "stopping");
            }
            _ if task.is_being_stopped_by_node => return Self(Severity::Bad, "stopping"),
            _ if task.is_unhealthy => return Self(Severity::Bad, "unhealthy"),
            _ if TaskCondition::of_status(state, &task.error, task.error_reason()).is_serving() => {
                Severity::Good
            }
            TaskState::Running => return Self(Severity::Bad, "not serving"),
            _ if task.follows_failure => return Self(Severity::Bad, "restarting"),
            _ if !task.error.is_empty() => Severity::Warning,
            TaskState::New
            | TaskState::Pending
            | TaskState::Assigned
            | TaskState::Accepted
            | TaskState::Preparing
            | TaskState::Ready
            | TaskState::Starting => Severity::Busy,
        };
        Self(severity, state.as_str_name())
    }
}
