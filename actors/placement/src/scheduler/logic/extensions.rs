//! What a task needs beyond SwarmKit. Docker's workers would ignore it, and run the task without it.

use std::cell::LazyCell;

use protocol::{
    container_option::{HookPhase, IMAGE_MOUNT},
    settings,
    swarm::RunStreams,
    wire::{ContainerSpec, ServiceSpec, TaskSpec},
};

/// Names the first part of a task that only `swarmd` supports.
pub(super) fn needed_extension(task: &TaskSpec) -> Option<String> {
    // Settings can only be read from the spec of a service.
    let spec = LazyCell::new(|| ServiceSpec { task: Some(task.clone()), ..Default::default() });
    let mut settings = settings::refused_beside_docker(settings::SERVICE);
    let applied_by_node =
        settings.find(|setting| setting.needs_node && setting.get(&spec).is_some());
    if let Some(setting) = applied_by_node {
        return Some(format!("the setting {}", setting.name));
    }

    let container = task.container();
    let has_hooks =
        |container: &ContainerSpec| HookPhase::ALL.iter().any(|phase| container.has_hooks(*phase));

    // Routes are not part of a task spec, so the settings above miss them. The task has only their target ports.
    let needed = if !task.http_targets.is_empty() {
        "HTTP routes"
    } else if container.is_some_and(|container| container.cluster_images().next().is_some()) {
        "the images of the cluster"
    } else if task.instructions().network_owner().is_some() {
        "sharing the network of another service"
    } else if task.instructions().namespace_owner().is_some() {
        "sharing a namespace of another service"
    } else if task.binding_mounts().any(|mount| mount.project_part().is_some()) {
        "mounting a part of a project's folder"
    } else if container.is_some_and(has_hooks) {
        "hooks"
    } else if task.has_option(IMAGE_MOUNT) {
        "mounting an image"
    } else if container.and_then(ContainerSpec::run_streams).is_some_and(RunStreams::needs_swarmd) {
        "runs with input or a terminal"
    } else {
        return None;
    };
    Some(needed.to_owned())
}

#[cfg(test)]
mod tests {
    use protocol::wire::task_spec::Runtime;

    use super::*;

    fn web_service() -> ServiceSpec {
        let container = ContainerSpec { image: "web".into(), ..Default::default() };
        let task = TaskSpec { runtime: Some(Runtime::Container(container)), ..Default::default() };

        ServiceSpec { task: Some(task), ..Default::default() }
    }

    fn needed_with(name: &str, value: &str) -> Option<String> {
        let setting = settings::SERVICE.iter().find(|setting| setting.name == name).unwrap();
        let mut spec = web_service();
        setting.set(&mut spec, value).unwrap();

        needed_extension(&spec.task.unwrap())
    }

    #[test]
    fn only_a_setting_that_the_node_applies_needs_swarmd() {
        assert_eq!(needed_with("unhealthy", "keep").as_deref(), Some("the setting unhealthy"));
        assert_eq!(needed_with("singleton", "true"), None);
    }

    #[test]
    fn only_input_or_a_terminal_keeps_a_run_from_docker() {
        for (input, terminal) in [(false, false), (true, false), (false, true)] {
            let mut task = web_service().task.unwrap();
            task.container_mut().unwrap().set_run_streams(RunStreams { input, terminal });

            assert_eq!(needed_extension(&task).is_some(), input || terminal);
        }
    }
}
