//! A stopped service of a project keeps its spec and its ended tasks, but runs none.
//!
//! It has no replicas, and a label with the number that it had. Its last tasks get another label, which says that they
//! are only kept for their logs, and no longer fill their slots.

use std::sync::Arc;

use crate::{
    container_option::PORT_ADDRESS,
    objects::{self, TaskState},
    wire::{self, ServiceSpec, service_spec::Mode},
};

const STOPPED_LABEL: &str = "swarm.stack.stopped-replicas";

/// The value of that label for a global service.
const ON_EACH_NODE: &str = "global";

/// The value of that label for a service that only `run` has deployed.
const PLACEHOLDER: &str = "0";

/// The label of the kept tasks, among those of their service.
const STOPPED_TASK_LABEL: &str = "swarm.stack.stopped-task";

impl ServiceSpec {
    /// Returns the replicas, or the completions of a job. A global service has neither.
    fn task_count(&self) -> Option<u64> {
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

    /// Whether the service was stopped, and has not been scaled up since.
    pub fn is_stopped(&self) -> bool {
        self.label(STOPPED_LABEL).is_some() && self.task_count().is_none_or(|count| count == 0)
    }

    /// Whether the service exists only as the owner of its runs and their data. Only a deployment can start it.
    pub fn is_placeholder(&self) -> bool {
        self.is_stopped() && self.label(STOPPED_LABEL) == Some(PLACEHOLDER)
    }

    /// Stops the service.
    pub fn stop(&mut self) {
        if self.is_stopped() {
            return;
        }

        match self.task_count() {
            None => self.stop_with(ON_EACH_NODE),
            // A request could wake it.
            Some(0) if self.is_autoscaled() => self.stop_with("1"),
            Some(0) => {}
            Some(count) => self.stop_with(&count.to_string()),
        }
    }

    fn stop_with(&mut self, value: &str) {
        self.annotations
            .get_or_insert_default()
            .labels
            .insert(STOPPED_LABEL.to_owned(), value.to_owned());
        self.set_task_count(0);
    }

    /// Gives a stopped service its replicas back. One that was scaled since its stop keeps that number.
    pub fn start(&mut self) {
        if self.is_placeholder() {
            return;
        }

        let was_stopped = self.is_stopped();
        let value = self.annotations.get_or_insert_default().labels.remove(STOPPED_LABEL);
        if was_stopped && let Some(count) = value.and_then(|text| text.parse().ok()) {
            self.set_task_count(count);
        }
    }

    /// Makes an earlier spec stopped if the `present` one is, and only then, so that a rollback changes nothing about that.
    pub fn follow_stop_of(&mut self, present: &Self) {
        match present.label(STOPPED_LABEL).filter(|_| present.is_stopped()) {
            Some(value) => self.stop_with(value),
            None if self.is_stopped() => self.start(),
            None => {}
        }
    }

    /// Turns the service into a placeholder, which claims no port or route, and which nothing starts.
    pub fn make_placeholder(&mut self) {
        self.remove_triggers();
        self.stop_with(PLACEHOLDER);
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
        self.service_annotations.labels.contains_key(STOPPED_TASK_LABEL)
    }

    /// Returns the task as the stop of its service leaves it; `None` if that changes nothing.
    pub fn stopped_with_service(&self) -> Option<Self> {
        if self.is_stopped_with_service() || self.desired_state > TaskState::SHUTDOWN {
            return None;
        }

        let mut stopped = Self { desired_state: TaskState::SHUTDOWN, ..self.clone() };
        Arc::make_mut(&mut stopped.service_annotations)
            .labels
            .insert(STOPPED_TASK_LABEL.to_owned(), true.to_string());
        Some(stopped)
    }
}

impl wire::Task {
    /// Whether the task was shut down together with its whole service.
    pub fn is_stopped_with_service(&self) -> bool {
        self.service_annotations
            .as_ref()
            .is_some_and(|service| service.labels.contains_key(STOPPED_TASK_LABEL))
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
