//! How well a node suits a service of a project, as far as the node describes itself.

use crate::{
    constraint::Constraint,
    objects,
    release::NodeProgram,
    wire::{Node, ServiceSpec, node_spec::Availability, node_status::State},
};

/// Each case includes the abilities of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    /// The node lacks `swarmd`, a Docker engine or a required device, or does not match the constraints.
    Unsuited,
    /// It can run the containers, but its `swarmd` is retired and gets no new tasks.
    KeepsTasks,
    /// It gets new tasks once it is up and active again.
    StartsLater,
    StartsNow,
}

impl Node {
    /// Says whether this node can run the containers of a service, and whether it gets new ones.
    pub fn fitness_for(&self, spec: &ServiceSpec) -> Fitness {
        if !self.suits(spec) {
            Fitness::Unsuited
        } else if self.program() == NodeProgram::RETIRED {
            Fitness::KeepsTasks
        } else if self.gets_tasks_now() {
            Fitness::StartsNow
        } else {
            Fitness::StartsLater
        }
    }

    /// Whether this node gets new tasks of the services that it suits.
    pub fn gets_tasks_now(&self) -> bool {
        let is_down = self.status.as_ref().is_some_and(|status| status.state() == State::Down);
        let availability = self.spec.as_ref().map(|spec| spec.availability());
        let is_retired = self.program() == NodeProgram::RETIRED;

        !is_down && !is_retired && availability == Some(Availability::Active)
    }

    fn suits(&self, spec: &ServiceSpec) -> bool {
        let Some(description) = &self.description else { return false };
        let Some(container) = spec.container() else { return false };

        let mut plugins = description.engine.iter().flat_map(|engine| &engine.plugins);
        let has_engine = plugins.any(|plugin| plugin.name == "docker");
        let has_devices = container.required_devices().all(|device| description.has_device(device));

        let constraints = Constraint::parse_all(spec.constraints()).unwrap_or_default();
        let stored = objects::Node::from(self.clone());
        let meets_constraints = constraints.iter().all(|constraint| constraint.matches(&stored));

        description.program().is_swarmd() && has_engine && has_devices && meets_constraints
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        release::Release,
        wire::{NodeDescription, NodeSpec, TaskSpec, task_spec::Runtime},
    };

    #[test]
    fn retired_node_stays_a_home_but_becomes_none() {
        let description = NodeDescription::of_swarmd(Release::of("0.5.0"));
        let spec = Some(NodeSpec::default());
        let node = Node { description: Some(description), spec, ..Default::default() };
        let runtime = Some(Runtime::Container(Default::default()));
        let task = Some(TaskSpec { runtime, ..Default::default() });
        let service = ServiceSpec { task, ..Default::default() };

        assert_eq!(node.fitness_for(&service), Fitness::KeepsTasks);
        assert!(!node.gets_tasks_now());
    }
}
