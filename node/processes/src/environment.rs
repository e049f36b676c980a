//! The environment variables of a task.

use node_shim::TASK_ID_VARIABLE;
use node_task_inputs::values::generic_resources;
use protocol::wire;

/// The search path for programs if the task's environment does not set one.
pub(super) const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns the environment of a task: its own variables that have a value, the assigned generic
/// resources, and the variables of every task. Of equal names the last one counts.
///
/// A process shares the hostname of its machine, so the hostname in the spec only sets a variable,
/// as a shell would.
pub(super) fn environment(task: &wire::Task, container: &wire::ContainerSpec) -> Vec<String> {
    let named = |entry: &&String| entry.split_once('=').is_some_and(|(key, _)| !key.is_empty());
    let mut environment: Vec<_> = container.env.iter().filter(named).cloned().collect();
    for (name, value) in [("PATH", PATH), ("HOSTNAME", &container.hostname)] {
        let is_set = |entry: &String| entry.split_once('=').is_some_and(|(key, _)| key == name);
        if !value.is_empty() && !environment.iter().any(is_set) {
            environment.push(format!("{name}={value}"));
        }
    }
    environment.extend(generic_resources(&task.assigned_generic_resources));
    environment.push(format!("{TASK_ID_VARIABLE}={}", task.id));
    environment
}

#[cfg(test)]
mod tests {
    use protocol::wire::generic_resource::Resource;

    use super::*;

    #[test]
    fn generic_resources_are_variables() {
        let named = |kind: &str, value: &str| {
            Resource::NamedResourceSpec(wire::NamedGenericResource {
                kind: kind.into(),
                value: value.into(),
            })
        };
        let counted = |kind: &str, value| {
            Resource::DiscreteResourceSpec(wire::DiscreteGenericResource {
                kind: kind.into(),
                value,
            })
        };
        let given = [named("gpu", "b"), counted("ssd-fast", 3), named("gpu", "a")];
        let given = given.map(|resource| wire::GenericResource { resource: Some(resource) });
        let mut task = wire::Task { id: "t".into(), ..Default::default() };
        task.assigned_generic_resources = given.to_vec();
        task.assigned_generic_resources.push(wire::GenericResource::default());
        let env = vec!["DOCKER_RESOURCE_GPU=mine".to_owned()];
        let container = wire::ContainerSpec { env, ..Default::default() };
        let expected = [
            "DOCKER_RESOURCE_GPU=mine",
            &format!("PATH={PATH}"),
            // The last of equal names counts, so a task cannot claim resources that are not assigned to it.
            "DOCKER_RESOURCE_GPU=b,a",
            "DOCKER_RESOURCE_SSD-FAST=3",
            "SWARM_TASK_ID=t",
        ];
        assert_eq!(environment(&task, &container), expected);
    }
}
