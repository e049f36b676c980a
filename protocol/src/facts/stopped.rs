//! A stopped service of a project keeps its spec and its ended tasks, but runs none.
//!
//! It has no replicas, and its facts have the number that it had. Its last tasks get a fact of their own, which says
//! that they are only kept for their logs, and no longer fill their slots.

use crate::{
    container_option::PORT_ADDRESS,
    objects::{self, TaskState},
    swarm::StopRecord,
    wire::{self, ServiceSpec, service_spec::Mode},
};

impl ServiceSpec {
    /// Returns the replicas, or the completions of a job. A global service has neither.
    pub(super) fn task_count(&self) -> Option<u64> {
        match self.mode? {
            Mode::Replicated(mode) => Some(mode.replicas),
            Mode::ReplicatedJob(job) => Some(job.total_completions),
            Mode::Global(_) | Mode::GlobalJob(_) => None,
        }
    }

    fn set_task_count(&mut self, count: u64) {
        match &mut self.mode {
            Some(Mode::Replicated(mode)) => mode.replicas = count,
            Some(Mode::ReplicatedJob(job)) => job.total_completions = count,
            Some(Mode::Global(_) | Mode::GlobalJob(_)) | None => {}
        }
    }

    /// Returns the stop of the service, unless it has been scaled up since.
    fn present_stop(&self) -> Option<StopRecord> {
        let has_no_tasks = self.task_count().is_none_or(|count| count == 0);
        if has_no_tasks { self.facts().stop } else { None }
    }

    /// Whether the service was stopped, and has not been scaled up since.
    pub fn is_stopped(&self) -> bool {
        self.present_stop().is_some()
    }

    /// Whether the service exists only as the owner of its runs and their data. Only a deployment can start it.
    pub fn is_placeholder(&self) -> bool {
        self.present_stop().is_some_and(|stop| stop.is_placeholder)
    }

    /// Stops the service.
    pub fn stop(&mut self) {
        if self.is_stopped() {
            return;
        }

        let replicas = match self.task_count() {
            None => 0,
            // A request could wake it.
            Some(0) if self.is_autoscaled() => 1,
            Some(0) => return,
            Some(count) => count,
        };
        self.stop_with(StopRecord { replicas, is_placeholder: false });
    }

    fn stop_with(&mut self, stop: StopRecord) {
        self.edit_facts(|facts| facts.stop = Some(stop));
        self.set_task_count(0);
    }

    /// Gives a stopped service its replicas back. One that was scaled since its stop keeps that number.
    pub fn start(&mut self) {
        if self.facts().stop.is_none() || self.is_placeholder() {
            return;
        }

        if let Some(stop) = self.present_stop() {
            self.set_task_count(stop.replicas);
        }
        self.edit_facts(|facts| facts.stop = None);
    }

    /// Makes an earlier spec stopped if the `present` one is, and only then, so that a rollback changes nothing about that.
    pub fn follow_stop_of(&mut self, present: &Self) {
        match present.present_stop() {
            Some(stop) => self.stop_with(stop),
            None if self.is_stopped() => self.start(),
            None => {}
        }
    }

    /// Turns the service into a placeholder, which claims no port or route, and which nothing starts.
    pub fn make_placeholder(&mut self) {
        self.remove_triggers();
        self.stop_with(StopRecord { replicas: 0, is_placeholder: true });
    }

    /// Removes the ports, and the settings by which requests, the time or a trial start tasks.
    pub fn remove_triggers(&mut self) {
        self.set_http(Vec::new());
        self.schedule.clear();
        self.autoscale.clear();
        self.canary.clear();

        self.endpoint.get_or_insert_default().ports.clear();
        if let Some(container) = self.container_mut() {
            container.remove_option(PORT_ADDRESS);
        }

        // Labels can stand for the settings above.
        let labels = &mut self.annotations.get_or_insert_default().labels;
        labels
            .retain(|key, _| !matches!(key.strip_prefix("swarm."), Some(name) if is_trigger(name)));
    }
}

/// Whether a setting lets requests, the time or a trial start tasks.
fn is_trigger(setting: &str) -> bool {
    ["http", "schedule", "autoscale", "canary"].iter().any(|group| setting.starts_with(group))
}

impl objects::Task {
    /// Whether the task was shut down together with its whole service.
    pub fn is_stopped_with_service(&self) -> bool {
        self.facts().is_task_stopped
    }

    /// Returns the task as the stop of its service leaves it; `None` if that changes nothing.
    pub fn stopped_with_service(&self) -> Option<Self> {
        if self.is_stopped_with_service() || self.desired_state > TaskState::SHUTDOWN {
            return None;
        }

        let mut stopped = Self { desired_state: TaskState::SHUTDOWN, ..self.clone() };
        stopped.edit_facts(|facts| facts.is_task_stopped = true);
        Some(stopped)
    }
}

impl wire::Task {
    /// Whether the task was shut down together with its whole service.
    pub fn is_stopped_with_service(&self) -> bool {
        self.facts().is_task_stopped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn global() -> ServiceSpec {
        ServiceSpec { mode: Some(Mode::Global(Default::default())), ..Default::default() }
    }

    #[test]
    fn earlier_spec_follows_a_stop_and_a_start() {
        let mut stopped = global();
        stopped.stop();
        let mut earlier = global();

        earlier.follow_stop_of(&stopped);
        assert!(earlier.is_stopped());

        earlier.follow_stop_of(&global());
        assert!(!earlier.is_stopped());
    }

    #[test]
    fn placeholder_does_not_start() {
        let mut spec = global();
        spec.make_placeholder();

        spec.stop();
        spec.start();

        assert!(spec.is_placeholder());
    }
}
