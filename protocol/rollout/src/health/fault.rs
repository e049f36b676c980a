//! Why a service lacks tasks or has a problem. The text of its problem and the node that is blamed for it both follow
//! from this one answer.

use std::fmt::{self, Display, Formatter};

use protocol::swarm::{ServiceCondition, ServiceSummary};

use super::service::ServiceHealth;

/// What is wrong with a service. Each `error` is that of its newest task that has one, and may be empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceFault<'s> {
    /// Containers fail their health checks, and are kept.
    Unhealthy { error: &'s str },
    /// Tasks crash or cannot start, whatever has become of other nodes.
    Failing { error: &'s str },
    /// A node is down, and no task has taken the place of one that it had.
    LostNode { node: &'s str, error: &'s str },
    /// No node suits the tasks that wait.
    Unplaced { error: &'s str },
    /// The last update is paused, blocked or rolled back.
    Update { message: &'s str },
}

impl<'s> ServiceFault<'s> {
    /// Returns `None` if nothing is known. The first case that applies wins.
    pub fn of(service: &'s ServiceSummary) -> Option<Self> {
        let error = service.error.as_str();
        let only_lacks_nodes = service.unplaced > 0 && service.waiting == service.unplaced;
        let has_lost_task = !service.lost_node.is_empty() && service.running < service.desired;
        let has_bad_update =
            ServiceHealth::of_update(service).is_some_and(|update| update.severity.is_problem());

        if service.unhealthy > 0 {
            Some(Self::Unhealthy { error })
        } else if !error.is_empty() && !only_lacks_nodes {
            Some(Self::Failing { error })
        } else if has_lost_task {
            Some(Self::LostNode { node: &service.lost_node, error })
        } else if !error.is_empty() {
            Some(Self::Unplaced { error })
        } else if has_bad_update {
            service.update.as_ref().map(|update| Self::Update { message: &update.message })
        } else if service.condition() == ServiceCondition::Restarting {
            // Between two crashes, no task has an error.
            Some(Self::Failing { error })
        } else {
            None
        }
    }
}

impl Display for ServiceFault<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match *self {
            Self::LostNode { node, error: "" } => write!(f, "node {node} is down"),
            Self::LostNode { node, error } => write!(f, "node {node} is down; {error}"),
            Self::Unhealthy { error } | Self::Failing { error } | Self::Unplaced { error } => {
                f.write_str(error)
            }
            Self::Update { message } => f.write_str(message),
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::wire::{UpdateStatus, update_status::UpdateState};

    use super::*;

    fn with_lost_replica() -> ServiceSummary {
        ServiceSummary { desired: 2, running: 1, lost_node: "n2".into(), ..Default::default() }
    }

    fn text(service: &ServiceSummary) -> String {
        ServiceFault::of(service).unwrap().to_string()
    }

    #[test]
    fn lost_node_is_the_cause_and_not_the_last_update() {
        let state = UpdateState::Completed.into();
        let update =
            UpdateStatus { state, message: "update completed".into(), ..Default::default() };
        let service = ServiceSummary { update: Some(update), ..with_lost_replica() };

        assert_eq!(ServiceHealth::of(&service).label, "degraded");
        assert_eq!(text(&service), "node n2 is down");
    }

    #[test]
    fn lost_node_is_the_cause_while_no_other_node_suits() {
        let error = "no suitable node".into();
        let service = ServiceSummary { waiting: 1, unplaced: 1, error, ..with_lost_replica() };

        assert_eq!(text(&service), "node n2 is down; no suitable node");
    }

    #[test]
    fn crash_is_the_cause_and_not_a_node_that_went_down_earlier() {
        let error = "task: non-zero exit (1)".into();
        let service = ServiceSummary { waiting: 1, error, ..with_lost_replica() };

        assert_eq!(text(&service), "task: non-zero exit (1)");
    }
}
