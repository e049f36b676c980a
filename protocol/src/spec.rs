//! The parts of specs that most code reads.

use crate::wire::{
    ContainerSpec, PortConfig, ServiceSpec, Task, TaskSpec, service_spec::Mode, task_spec::Runtime,
};

impl TaskSpec {
    /// What the task runs, unless it has another runtime. Processes have such a spec, too.
    pub fn container(&self) -> Option<&ContainerSpec> {
        if let Some(Runtime::Container(container)) = &self.runtime { Some(container) } else { None }
    }

    /// Returns the container for a change, unless the task has another runtime.
    pub fn container_mut(&mut self) -> Option<&mut ContainerSpec> {
        if let Some(Runtime::Container(container)) = &mut self.runtime {
            Some(container)
        } else {
            None
        }
    }
}

impl Task {
    /// Returns the container or process that the task runs, unless it has another runtime.
    pub fn container(&self) -> Option<&ContainerSpec> {
        self.spec.as_ref()?.container()
    }
}

impl ServiceSpec {
    /// Returns the container or process of the service's tasks, unless they have another runtime.
    pub fn container(&self) -> Option<&ContainerSpec> {
        self.task.as_ref()?.container()
    }

    /// Returns the container of the service's tasks for a change, unless they have another runtime.
    pub fn container_mut(&mut self) -> Option<&mut ContainerSpec> {
        self.task.as_mut()?.container_mut()
    }

    /// The name of the service.
    pub fn name(&self) -> &str {
        self.annotations.as_ref().map_or("", |annotations| &annotations.name)
    }

    /// The value of a label of the service.
    pub fn label(&self, key: &str) -> Option<&str> {
        self.annotations.as_ref()?.labels.get(key).map(String::as_str)
    }

    /// The ports that the service asks for.
    pub fn ports(&self) -> &[PortConfig] {
        self.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.ports)
    }

    /// The placement constraints of the service.
    pub fn constraints(&self) -> &[String] {
        let placement = self.task.as_ref().and_then(|task| task.placement.as_ref());
        placement.map_or(&[], |placement| &placement.constraints)
    }

    /// Whether the tasks of the service run until they complete.
    pub fn is_job(&self) -> bool {
        matches!(self.mode, Some(Mode::ReplicatedJob(_) | Mode::GlobalJob(_)))
    }
}
