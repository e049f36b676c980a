//! The project or stack to which an object belongs. Its labels state that, and its name never does.

use crate::{
    compose_container::PROJECT_LABEL,
    facts::labels::NAMESPACE_LABEL,
    wire::{Annotations, ContainerSpec, ServiceSpec, Task},
};

/// Gives an object that was created by hand to a project. Unlike with the label of stacks, `down` does not remove it.
pub const OWNER_LABEL: &str = "swarm.project";

impl Annotations {
    /// Returns the project of a network, a secret or a config.
    pub fn owning_project(&self) -> Option<&str> {
        self.labels
            .get(NAMESPACE_LABEL)
            .or_else(|| self.labels.get(OWNER_LABEL))
            .map(String::as_str)
    }

    /// Returns the project of the service with these annotations. The job of a one-off run is in no stack, so only its
    /// container names the project.
    pub fn owning_project_with<'a>(
        &'a self,
        container: Option<&'a ContainerSpec>,
    ) -> Option<&'a str> {
        let of_container = || container?.project_labels().next();

        self.owning_project().or_else(of_container)
    }
}

impl ContainerSpec {
    /// Gives the container a label with its project, unless it has one.
    pub(crate) fn ensure_project_label(&mut self, project: &str) {
        if self.project_labels().next().is_none() {
            self.labels.insert(NAMESPACE_LABEL.to_owned(), project.to_owned());
        }
    }

    /// Returns the projects that the labels of the container name.
    pub fn project_labels(&self) -> impl Iterator<Item = &str> {
        [PROJECT_LABEL, NAMESPACE_LABEL]
            .into_iter()
            .filter_map(|key| self.labels.get(key))
            .map(String::as_str)
    }
}

impl ServiceSpec {
    /// Returns `service NAME` for a text about the service `subject`. The operators of one project must not learn the names of another.
    pub fn described_to(&self, subject: &Self) -> String {
        let is_foreign =
            subject.owning_project().is_some_and(|project| self.owning_project() != Some(project));

        if is_foreign {
            "a service outside the project".to_owned()
        } else {
            format!("service {}", self.name())
        }
    }

    pub fn owning_project(&self) -> Option<&str> {
        self.annotations.as_ref()?.owning_project_with(self.container())
    }
}

impl Task {
    pub fn owning_project(&self) -> Option<&str> {
        self.service_annotations.as_ref()?.owning_project_with(self.container())
    }
}
