//! The environment variables of a task.

use std::collections::BTreeMap;

use protocol::wire::{self, generic_resource::Resource};

use crate::shim::TASK_ID_VARIABLE;

/// The search path for programs if the task's environment does not set one.
pub(super) const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The prefix of variables for generic resources, the same as in container engines.
const RESOURCE: &str = "DOCKER_RESOURCE";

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

/// Returns one variable per kind, with the names or the number of the assigned resources.
pub(in crate::executor) fn generic_resources(
    resources: &[wire::GenericResource],
) -> impl Iterator<Item = String> {
    let mut kinds: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for resource in resources.iter().filter_map(|resource| resource.resource.as_ref()) {
        let (kind, value) = match resource {
            Resource::NamedResourceSpec(named) => (&named.kind, named.value.clone()),
            Resource::DiscreteResourceSpec(counted) => (&counted.kind, counted.value.to_string()),
        };
        let name = format!("{RESOURCE}_{kind}").to_uppercase();
        kinds.entry(name).or_default().push(value);
    }
    kinds.into_iter().map(|(name, values)| format!("{name}={}", values.join(",")))
}

#[cfg(test)]
mod tests {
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
