//! Orders the restarts after a reboot, so that an application does not use up its attempts while its database starts.

use std::time::Duration;

use prost_types::Timestamp;
use protocol::{id::TaskId, restarts::time_between, swarm::container_exit::Cause};

use super::TaskTable;

/// How long a task waits for its dependencies at most.
const DEPENDENCY_TIMEOUT: Duration = Duration::from_secs(120);

impl TaskTable {
    /// Returns a service on this node that a task needs, and that is not ready again after a reboot.
    pub(in crate::agent) fn awaited_dependency(
        &self,
        id: &TaskId,
        now: &Timestamp,
    ) -> Option<&str> {
        let own = self.assignment(id)?;
        let exit = own.status.restarts()?.last_exit.as_ref()?;
        if exit.cause() != Cause::Unobserved || time_between(&exit.at?, now) >= DEPENDENCY_TIMEOUT {
            return None;
        }

        let facts = own.task.facts();
        let restarting = self.unfinished().filter(|other| other.status.is_restarting());
        let mut names = restarting
            .filter_map(|other| Some(other.task.service_annotations.as_ref()?.name.as_str()));
        names.find(|name| facts.healthy_dependencies.iter().any(|dependency| dependency == *name))
    }
}
