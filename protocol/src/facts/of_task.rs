//! Reads and changes the facts that a task has copied from the spec of its service. A later change of the service does
//! not reach them.

use std::{borrow::Cow, sync::Arc};

use super::{NO_FACTS, labels, read, read_hook_owner, to_record};
use crate::{
    objects::Task,
    swarm::ComposeService,
    wire::{self, ServiceSpec},
};

impl ServiceSpec {
    /// Returns a task that has only the name, the labels and the facts of this service.
    pub fn blank_task(&self) -> Task {
        let mut facts = self.facts().into_owned();
        // Each assignment has the present settings of the service instead.
        facts.copy_settings_from(&NO_FACTS);

        Task {
            service_annotations: Arc::new(self.annotations.clone().unwrap_or_default()),
            service_facts: to_record(facts).map(Arc::new),
            ..Task::default()
        }
    }
}

impl Task {
    /// Returns the facts of the task.
    pub fn facts(&self) -> Cow<'_, ComposeService> {
        read(self.service_facts.as_deref(), Some(&*self.service_annotations))
    }

    /// Changes the facts of this task alone, and their labels with them.
    pub fn edit_facts(&mut self, edit: impl FnOnce(&mut ComposeService)) {
        let mut facts = self.facts().into_owned();
        edit(&mut facts);

        labels::write(&facts, Arc::make_mut(&mut self.service_annotations));
        self.service_facts = to_record(facts).map(Arc::new);
    }

    /// Whether its service is from `swarmctl up`.
    pub fn is_of_project(&self) -> bool {
        self.facts().is_of_project()
    }

    /// For the task of a `pre_start` hook, returns the full name of the hook's service.
    pub fn hook_owner(&self) -> Option<&str> {
        read_hook_owner(self.service_facts.as_deref(), Some(&*self.service_annotations))
    }
}

impl wire::Task {
    /// Returns the facts of the task.
    pub fn facts(&self) -> Cow<'_, ComposeService> {
        read(self.compose_service.as_deref(), self.service_annotations.as_ref())
    }

    /// Whether its service is from `swarmctl up`.
    pub fn is_of_project(&self) -> bool {
        self.facts().is_of_project()
    }

    /// For the task of a `pre_start` hook, returns the full name of the hook's service.
    pub fn hook_owner(&self) -> Option<&str> {
        read_hook_owner(self.compose_service.as_deref(), self.service_annotations.as_ref())
    }

    /// Returns the facts for the store, which lifts them once instead of for each decision.
    pub(crate) fn facts_to_store(&self) -> Option<ComposeService> {
        match self.facts() {
            Cow::Owned(lifted) => to_record(lifted),
            Cow::Borrowed(_) => self.compose_service.as_deref().cloned(),
        }
    }
}
