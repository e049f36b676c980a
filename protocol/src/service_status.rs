//! The counts of a service's tasks, as people should see them.

use crate::wire::list_service_statuses_response::ServiceStatus;

impl ServiceStatus {
    /// Leaves the tasks of lost nodes out of `running_tasks`, if the manager has told them apart.
    #[must_use]
    pub fn without_lost(self) -> Self {
        if !self.has_reachable_count {
            return self;
        }
        Self { running_tasks: self.reachable_tasks, ..self }
    }
}
