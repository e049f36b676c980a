//! Notes where a container of a project writes, so that a deployment finds that data even if the managers have forgotten it.

use std::time::UNIX_EPOCH;

use protocol::swarm::UsedPlace;

use super::TaskContainer;
use crate::mounts::used_places;

impl TaskContainer {
    /// Notes that the container has used its places until now. A failure holds no task.
    pub(crate) fn note_used_places(&self) {
        let has_started = *self.observation.has_started.borrow();
        if !has_started {
            return;
        }

        let declared = self.container_status().and_then(|status| status.image_volumes);
        let mut places = UsedPlace::of_task(&self.task, &declared.unwrap_or_default());
        if places.is_empty() {
            return;
        }

        let now_seconds = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        for place in &mut places {
            place.last_use_unix_seconds = now_seconds.try_into().unwrap_or_default();
        }

        let facts = self.task.facts();
        if let Err(error) = used_places::note(self.node.state_folder(), &facts.project, places) {
            tracing::warn!(task_id = self.task.id, %error, "places of a task not noted");
        }
    }
}
